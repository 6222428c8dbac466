//! The requests that the `gpio` commands send to a server's `/devices` API.
//!
//! Version 0.1 has no `/devices`. With such a server, listing, setting and pressing fall back to
//! `compat`, which uses the device keys directly.
//!
//! `page_of_led` sends an HTTP request, and fails over to another endpoint after errors such as a
//! missing leader. It repeats a command only if the server has rejected it as unavailable.

use std::time::Duration;

use serde_json::Value;
use solder_base::input;
use solder_client::client::{ClientError, ErrorKind};
use solder_device_logic::{Action, Command, DeviceKind, DeviceName, DeviceState, Overview};
use solder_devices::parse_device_name;

use super::response::CommandResponse;
use super::{compat, require_current_server};
use crate::{CliError, CliResult, ErrorCode, Session, store};

/// The timeout of a device command. It is long because a device can be an external program.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// The gRPC status code with which a server rejects a command that it cannot parse.
const INVALID_ARGUMENT: u32 = 3;

/// The gRPC status code of a command that its device has rejected.
const FAILED_PRECONDITION: u32 = 9;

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

    fn is_keep_or_auto(&self) -> bool {
        matches!(self.parsed, Some(Command::Action(Action::Keep(_) | Action::Auto)))
    }

    fn is_timed(&self) -> bool {
        matches!(self.parsed, Some(Command::Action(Action::Timed(..) | Action::Pulse)))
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

/// Whether the server has rejected a command without understanding it.
pub(super) fn is_not_understood(error: &ClientError) -> bool {
    lacks_device_api(error) || store::has_code(error, INVALID_ARGUMENT)
}

fn is_rejected(error: &ClientError) -> bool {
    is_not_understood(error) || store::has_code(error, FAILED_PRECONDITION)
}

/// Whether the command has a value for a virtual number, which an older server takes for a sensor.
async fn lacks_numbers(session: &Session, name: &str, command: &UserCommand) -> bool {
    let is_numeric = command.text.starts_with(|first: char| !first.is_alphabetic());
    let Some(device) = parse_device_name(name).ok().filter(|_| is_numeric) else { return false };
    let Ok(state) = device_state(session, &device).await else { return false };
    state.kind == DeviceKind::Sensor && state.is_virtual && state.number.is_none()
}

pub(super) async fn overview(session: &Session) -> CliResult<Overview> {
    let timeout = session.client.options().command_timeout;
    match session.client.page_of_led("GET", "/devices", timeout).await {
        Ok(body) => parse_overview(&body),
        Err(error) if lacks_device_api(&error) => compat::overview(session).await,
        Err(error) => Err(CliError::from(error).of_read()),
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

    match request(session, "PUT", name, &query, COMMAND_TIMEOUT).await {
        Ok(response) => Ok(response),
        Err(error) if command.is_timed() && lacks_timed_commands(&error) => Err(CliError::other(
            "the server runs an older version of Solder, which has no timed commands or pulses. \
             Upgrade it first",
        )
        .with_code(ErrorCode::Unsupported)),
        Err(error) if command.is_keep_or_auto() && is_not_understood(&error) => {
            require_current_server(&overview(session).await?, "--keep or auto")?;
            Err(error.into())
        }
        Err(error) if lacks_device_api(&error) => compat::set(name, command, session).await,
        Err(error) if is_rejected(&error) && lacks_numbers(session, name, command).await => {
            Err(CliError::other(
                "the server runs an older version of Solder, which cannot set virtual numbers. \
                 Upgrade it, or use another board",
            )
            .with_code(ErrorCode::Unsupported))
        }
        Err(error) => Err(error.into()),
    }
}

/// Presses a simulated button for `held`. Returns its full name.
pub(super) async fn press(session: &Session, name: &str, held: Duration) -> CliResult<String> {
    let query = format!("?command=press%20{}ms&as=solder%20gpio", held.as_millis());
    match request(session, "PUT", name, &query, held + COMMAND_TIMEOUT).await {
        Ok(response) => Ok(response.device),
        Err(error) if lacks_device_api(&error) => compat::press(name, held, session).await,
        Err(error) => Err(error.into()),
    }
}

/// Cancels the device's pending command. Returns the device's full name.
pub(super) async fn cancel(session: &Session, name: &str) -> CliResult<String> {
    match request(session, "DELETE", name, "", COMMAND_TIMEOUT).await {
        Ok(response) => Ok(response.device),
        Err(error) if lacks_device_api(&error) => {
            Err(CliError::other("the server's version of Solder cannot cancel commands")
                .with_code(ErrorCode::Unsupported))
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
    for note in response["notes"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        errln!("Note: {note}");
    }
    Ok(CommandResponse::decode(&response))
}
