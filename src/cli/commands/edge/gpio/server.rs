//! The requests that the `gpio` commands send to a server's `/devices` API.
//!
//! Version 0.1 has no `/devices`. With such a server, each request falls back to `compat`.

use std::time::Duration;

use serde_json::Value;
use solder_base::input;
use solder_client::client::ClientError;
use solder_control::device::{Action, Overview};

use super::{compat, tell};
use crate::{Failure, Session};

/// The timeout of a device command. It is long because a device can be an external program.
const PATIENCE: Duration = Duration::from_secs(90);

pub(super) struct Devices<'a> {
    pub(super) session: &'a Session,
}

/// Whether the server responded with 404, which means that it runs version 0.1, without `/devices`.
fn is_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { message, .. } if message.starts_with("the server answered 404"))
}

/// Whether the server is too old for timed commands and pulses. Version 0.2.0 has `/devices`, but rejects them as
/// invalid levels.
fn is_older_server(error: &ClientError) -> bool {
    is_missing(error)
        || matches!(error, ClientError::Refused { message, .. } if message.contains("is no level"))
}

impl Devices<'_> {
    pub(super) async fn overview(&self) -> Result<Overview, Failure> {
        let time = self.session.client.options().command_timeout;
        match self.session.client.page_of_led("GET", "/devices", time).await {
            Ok(text) => serde_json::from_str(&text)
                .map_err(|error| Failure::error(format!("the server's answer is not understood: {error}"))),
            Err(error) if is_missing(&error) => compat::overview(self.session).await,
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a command to a device. Returns a sentence that describes the result.
    pub(super) async fn order(&self, given: &str, command: &str, when_back: bool) -> Result<String, Failure> {
        let when = if when_back { "back" } else { "now" };
        let query = format!("?command={}&when={when}&as=solder%20gpio", input::percent_encode(command, b"/"));
        let action = Action::parse(command).ok();
        match self.ask("PUT", given, &query, PATIENCE).await {
            Ok(answer) => {
                let (device, state) = (text(&answer, "device"), text(&answer, "state"));
                let result = match action {
                    _ if answer["pulsed"] == true => format!("{device} was pulsed"),
                    Some(action @ Action::Timed(..)) if !state.contains(" once ") => {
                        format!("{device} is {action}")
                    }
                    _ => format!("{device} is {state}"),
                };
                let problem = match (answer["shared"].as_bool(), answer["quorum"].as_bool()) {
                    (Some(false), Some(false)) => {
                        "this board is cut off from the cluster, and will sync when it is back"
                    }
                    (Some(false), _) => "the cluster has not confirmed it yet",
                    _ => return Ok(result),
                };
                Ok(format!("{result}. Applied locally: {problem}"))
            }
            Err(error)
                if matches!(action, Some(Action::Timed(..) | Action::Pulse)) && is_older_server(&error) =>
            {
                Err(Failure::error(
                    "the server runs an older version of Solder, which has no timed commands or pulses. Upgrade it first",
                ))
            }
            Err(error) if is_missing(&error) => compat::set(given, command, self.session).await,
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn press(&self, given: &str, held: Duration) -> Result<String, Failure> {
        let query = format!("?command=press%20{}ms&as=solder%20gpio", held.as_millis());
        match self.ask("PUT", given, &query, held + PATIENCE).await {
            Ok(answer) => Ok(text(&answer, "device").to_owned()),
            Err(error) if is_missing(&error) => compat::press(given, held, self.session).await,
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn cancel(&self, given: &str) -> Result<String, Failure> {
        match self.ask("DELETE", given, "", PATIENCE).await {
            Ok(answer) => Ok(text(&answer, "device").to_owned()),
            Err(error) if is_missing(&error) => {
                Err(Failure::error("the server's version of Solder cannot withdraw commands"))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a request for the device name `given`, which the server resolves. Prints any notes in the response.
    async fn ask(
        &self,
        method: &str,
        given: &str,
        query: &str,
        time: Duration,
    ) -> Result<Value, ClientError> {
        let path = format!("/devices/{}{query}", input::percent_encode(input::bare(given), b"/"));
        let answer = self.session.client.page_of_led(method, &path, time).await?;
        let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
        tell(answer["notes"].as_array().into_iter().flatten().filter_map(Value::as_str));
        Ok(answer)
    }
}

fn text<'a>(answer: &'a Value, name: &str) -> &'a str {
    answer[name].as_str().unwrap_or_default()
}
