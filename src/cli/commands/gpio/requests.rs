//! The requests that the `gpio` commands send to a server's `/devices` API.
//!
//! `page_of_led` sends an HTTP request, and fails over to another endpoint after errors such as a
//! missing leader. It repeats a command only if the server has rejected it as unavailable.

use std::time::Duration;

use serde_json::Value;
use solder_base::input;
use solder_client::client::{ClientError, ErrorKind};
use solder_device_logic::{Action, Command, DeviceName, DeviceState, Overview};

use super::response::CommandResponse;
use crate::{CliError, CliResult, ErrorCode, Session};

/// The timeout of a device command. It is long because a device can be an external program.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// A device command from the command line.
pub(super) struct UserCommand {
    /// What is sent. The server decides whether it is valid, because it may run another version.
    pub(super) text: String,
    /// `None` if this version does not know the command.
    pub(super) parsed: Option<Command>,
}

impl UserCommand {
    /// Parses the value, `--for` and `--keep` of `gpio set`.
    pub(super) fn parse(
        value: &str,
        duration: Option<Duration>,
        keep: bool,
    ) -> CliResult<UserCommand> {
        let mut text = input::unquote(value).to_ascii_lowercase();
        if let Some(duration) = duration {
            text = format!("{text} for {}", input::write_duration(duration));
        } else if keep {
            text = format!("{text} keep");
        }

        let parsed = Command::parse(&text).ok();
        if (duration.is_some() || keep) && !matches!(parsed, Some(Command::Action(_))) {
            let flag = if keep { "--keep" } else { "--for" };
            return Err(CliError::usage(format!("{flag} needs on, off or a level such as 40%")));
        }
        Ok(UserCommand { text, parsed })
    }

    pub(super) fn pulse() -> UserCommand {
        let command = Command::Action(Action::Pulse);
        UserCommand { text: command.to_string(), parsed: Some(command) }
    }
}

pub(super) fn request_error(error: ClientError) -> CliError {
    if error.kind() == ErrorKind::HttpStatus(404) {
        return CliError::other("the server does not support devices. Use another board")
            .with_code(ErrorCode::Unsupported);
    }
    error.into()
}

pub(super) async fn overview(session: &Session) -> CliResult<Overview> {
    let timeout = session.client.options().command_timeout;
    match session.client.page_of_led("GET", "/devices", timeout).await {
        Ok(body) => parse_overview(&body),
        Err(error) => Err(request_error(error).of_read()),
    }
}

pub(super) fn parse_overview(body: &str) -> CliResult<Overview> {
    serde_json::from_str(body)
        .map_err(|error| CliError::other(format!("the server's response is invalid: {error}")))
}

pub(super) async fn device_state(session: &Session, device: &DeviceName) -> CliResult<DeviceState> {
    let timeout = session.client.options().command_timeout;
    let path = format!("/devices/{}", input::percent_encode(&device.to_string(), b"/"));
    let body = session.client.page_of_led("GET", &path, timeout).await?;
    Ok(serde_json::from_str(&body)?)
}

/// Sends a command to a device. With `when_back`, a command for an offline board is stored until
/// that board is back.
pub(super) async fn send_command(
    session: &Session,
    name: &str,
    command: &UserCommand,
    when_back: bool,
) -> CliResult<CommandResponse> {
    let when = if when_back { "back" } else { "now" };
    let text = input::percent_encode(&command.text, b"/");
    let query = format!("?command={text}&when={when}&as=solder%20gpio");

    request(session, "PUT", name, &query, COMMAND_TIMEOUT).await
}

/// Presses a simulated button for `held`. Returns its full name.
pub(super) async fn press(session: &Session, name: &str, held: Duration) -> CliResult<String> {
    let query = format!("?command=press%20{}ms&as=solder%20gpio", held.as_millis());
    Ok(request(session, "PUT", name, &query, held + COMMAND_TIMEOUT).await?.device)
}

/// Cancels the device's pending command. Returns the device's full name.
pub(super) async fn cancel(session: &Session, name: &str) -> CliResult<String> {
    Ok(request(session, "DELETE", name, "", COMMAND_TIMEOUT).await?.device)
}

/// Sends a request for the device name `name`, which the server resolves. Prints any notes in the
/// response.
async fn request(
    session: &Session,
    method: &str,
    name: &str,
    query: &str,
    timeout: Duration,
) -> CliResult<CommandResponse> {
    let path = format!("/devices/{}{query}", input::percent_encode(input::unquote(name), b"/"));
    let response =
        session.client.page_of_led(method, &path, timeout).await.map_err(request_error)?;

    let response: Value = serde_json::from_str(&response).unwrap_or_default();
    for note in response["notes"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        errln!("Note: {note}");
    }
    Ok(CommandResponse::decode(&response))
}
