//! The requests that the `gpio` commands send to a server's `/devices` API.
//!
//! Version 0.1 has no `/devices`. With such a server, each request falls back to `compat`.

use std::time::Duration;

use serde_json::Value;
use solder_base::input;
use solder_client::client::ClientError;
use solder_control::device::{Action, Overview};

use super::{compat, print_notes};
use crate::{CliError, CliResult, Session};

/// The timeout of a device command. It is long because a device can be an external program.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// Whether the server responded with 404, which means that it runs version 0.1, without `/devices`.
fn lacks_device_api(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { message, .. } if message.starts_with("the server answered 404"))
}

/// Whether the server is too old for timed commands and pulses. Early 0.2.0 has `/devices`, but
/// rejects them as invalid levels.
fn lacks_timed_commands(error: &ClientError) -> bool {
    lacks_device_api(error)
        || matches!(error, ClientError::Refused { message, .. } if message.contains("is no level"))
}

pub(super) async fn overview(session: &Session) -> CliResult<Overview> {
    let timeout = session.client.options().command_timeout;
    match session.client.page_of_led("GET", "/devices", timeout).await {
        Ok(body) => serde_json::from_str(&body)
            .map_err(|error| CliError::other(format!("the server's response is invalid: {error}"))),
        Err(error) if lacks_device_api(&error) => compat::overview(session).await,
        Err(error) => Err(error.into()),
    }
}

/// Sends a command to a device. Returns a sentence that describes the result.
pub(super) async fn send_command(
    session: &Session,
    name: &str,
    command: &str,
    when_back: bool,
) -> CliResult<String> {
    let when = if when_back { "back" } else { "now" };
    let query =
        format!("?command={}&when={when}&as=solder%20gpio", input::percent_encode(command, b"/"));
    let action = Action::parse(command).ok();
    let is_timed = matches!(action, Some(Action::Timed(..) | Action::Pulse));
    match request(session, "PUT", name, &query, COMMAND_TIMEOUT).await {
        Ok(response) => {
            let (device, state) =
                (string_field(&response, "device"), string_field(&response, "state"));
            let result = match action {
                _ if response["pulsed"] == true => format!("{device} was pulsed"),
                Some(action @ Action::Timed(..)) if !state.contains(" once ") => {
                    format!("{device} is {action}")
                }
                _ => format!("{device} is {state}"),
            };
            let problem = match (response["shared"].as_bool(), response["quorum"].as_bool()) {
                (Some(false), Some(false)) => {
                    "this board is cut off from the cluster, and will sync when it is back"
                }
                (Some(false), _) => "the cluster has not confirmed it yet",
                _ => return Ok(result),
            };
            Ok(format!("{result}. Applied locally: {problem}"))
        }
        Err(error) if is_timed && lacks_timed_commands(&error) => Err(CliError::other(
            "the server runs an older version of Solder, which has no timed commands or pulses. Upgrade it first",
        )),
        Err(error) if lacks_device_api(&error) => compat::set(name, command, session).await,
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn press(session: &Session, name: &str, held: Duration) -> CliResult<String> {
    let query = format!("?command=press%20{}ms&as=solder%20gpio", held.as_millis());
    match request(session, "PUT", name, &query, held + COMMAND_TIMEOUT).await {
        Ok(response) => Ok(string_field(&response, "device").to_owned()),
        Err(error) if lacks_device_api(&error) => compat::press(name, held, session).await,
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn cancel(session: &Session, name: &str) -> CliResult<String> {
    match request(session, "DELETE", name, "", COMMAND_TIMEOUT).await {
        Ok(response) => Ok(string_field(&response, "device").to_owned()),
        Err(error) if lacks_device_api(&error) => {
            Err(CliError::other("the server's version of Solder cannot cancel commands"))
        }
        Err(error) => Err(error.into()),
    }
}

/// Sends a request for the device name `name`, which the server resolves. Prints any notes in the
/// response.
async fn request(
    session: &Session,
    method: &str,
    name: &str,
    query: &str,
    timeout: Duration,
) -> Result<Value, ClientError> {
    let path = format!("/devices/{}{query}", input::percent_encode(input::unquote(name), b"/"));
    let response = session.client.page_of_led(method, &path, timeout).await?;
    let response: Value = serde_json::from_str(&response).unwrap_or_default();
    print_notes(response["notes"].as_array().into_iter().flatten().filter_map(Value::as_str));
    Ok(response)
}

fn string_field<'a>(response: &'a Value, name: &str) -> &'a str {
    response[name].as_str().unwrap_or_default()
}
