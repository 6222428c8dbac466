//! The requests that the `gpio` commands send to a server's `/devices` API.
//!
//! Version 0.1 has no `/devices`. With such a server, each request falls back to `compat`.

use std::time::Duration;

use serde_json::Value;
use solder_base::input;
use solder_client::client::{ClientError, ErrorKind};
use solder_control::device::{Action, Command, Overview};

use super::{compat, print_notes};
use crate::{CliError, CliResult, Session};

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
    /// Parses the value and the `--for` of `gpio set`.
    pub(super) fn parse(value: &str, duration: Option<Duration>) -> CliResult<UserCommand> {
        let mut text = input::unquote(value).to_ascii_lowercase();
        if let Some(duration) = duration {
            text = format!("{text} for {}", input::write_duration(duration));
        }

        let parsed = Command::parse(&text).ok();
        if duration.is_some() && !matches!(parsed, Some(Command::Action(_))) {
            return Err(CliError::usage("--for needs on, off or a level such as 40%"));
        }
        Ok(UserCommand { text, parsed })
    }

    pub(super) fn pulse() -> UserCommand {
        let command = Command::Action(Action::Pulse);
        UserCommand { text: command.to_string(), parsed: Some(command) }
    }

    fn is_timed(&self) -> bool {
        matches!(self.parsed, Some(Command::Action(Action::Timed(..) | Action::Pulse)))
    }
}

/// The server's response to a device command.
struct CommandResponse {
    device: String,
    state: String,
    outcome: Outcome,
    replication: Replication,
}

enum Outcome {
    Applied,
    Pulsed,
    /// The command applies when the board is back online.
    Waiting,
}

/// Whether the rest of the cluster knows about a command.
enum Replication {
    Confirmed,
    Unconfirmed,
    NoQuorum,
}

impl CommandResponse {
    fn decode(json: &Value) -> CommandResponse {
        let device = json["device"].as_str().unwrap_or_default().to_owned();
        let state = json["state"].as_str().unwrap_or_default().to_owned();

        let outcome = if json["pulsed"] == true {
            Outcome::Pulsed
        } else if state.contains(" once ") {
            // Released servers have no field for a waiting command, and say so only in the state.
            Outcome::Waiting
        } else {
            Outcome::Applied
        };
        let replication = match (json["shared"].as_bool(), json["quorum"].as_bool()) {
            (Some(false), Some(false)) => Replication::NoQuorum,
            (Some(false), _) => Replication::Unconfirmed,
            _ => Replication::Confirmed,
        };
        CommandResponse { device, state, outcome, replication }
    }

    fn describe(&self, command: &UserCommand) -> String {
        let CommandResponse { device, state, outcome, replication } = self;
        let result = match (outcome, command.parsed) {
            (Outcome::Pulsed, _) => format!("{device} was pulsed"),
            (Outcome::Applied, Some(Command::Action(action @ Action::Timed(..)))) => {
                format!("{device} is {action}")
            }
            _ => format!("{device} is {state}"),
        };

        let problem = match replication {
            Replication::Confirmed => return result,
            Replication::Unconfirmed => "the cluster has not confirmed it yet",
            Replication::NoQuorum => {
                "this board is cut off from the cluster, and will sync when it is back"
            }
        };
        format!("{result}. Applied locally: {problem}")
    }
}

/// Whether the server responded with 404, which means that it runs version 0.1, without `/devices`.
fn lacks_device_api(error: &ClientError) -> bool {
    error.kind() == ErrorKind::HttpStatus(404)
}

/// Whether the server is too old for timed commands and pulses. Early 0.2.0 has `/devices`, but
/// rejects them as invalid levels.
fn lacks_timed_commands(error: &ClientError) -> bool {
    lacks_device_api(error) || error.kind() == ErrorKind::UnknownLevel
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
    command: &UserCommand,
    when_back: bool,
) -> CliResult<String> {
    let when = if when_back { "back" } else { "now" };
    let text = input::percent_encode(&command.text, b"/");
    let query = format!("?command={text}&when={when}&as=solder%20gpio");

    match request(session, "PUT", name, &query, COMMAND_TIMEOUT).await {
        Ok(response) => Ok(response.describe(command)),
        Err(error) if command.is_timed() && lacks_timed_commands(&error) => Err(CliError::other(
            "the server runs an older version of Solder, which has no timed commands or pulses. \
             Upgrade it first",
        )),
        Err(error) if lacks_device_api(&error) => compat::set(name, command, session).await,
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn press(session: &Session, name: &str, held: Duration) -> CliResult<String> {
    let query = format!("?command=press%20{}ms&as=solder%20gpio", held.as_millis());
    match request(session, "PUT", name, &query, held + COMMAND_TIMEOUT).await {
        Ok(response) => Ok(response.device),
        Err(error) if lacks_device_api(&error) => compat::press(name, held, session).await,
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn cancel(session: &Session, name: &str) -> CliResult<String> {
    match request(session, "DELETE", name, "", COMMAND_TIMEOUT).await {
        Ok(response) => Ok(response.device),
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
) -> Result<CommandResponse, ClientError> {
    let path = format!("/devices/{}{query}", input::percent_encode(input::unquote(name), b"/"));
    let response = session.client.page_of_led(method, &path, timeout).await?;

    let response: Value = serde_json::from_str(&response).unwrap_or_default();
    print_notes(response["notes"].as_array().into_iter().flatten().filter_map(Value::as_str));
    Ok(CommandResponse::decode(&response))
}
