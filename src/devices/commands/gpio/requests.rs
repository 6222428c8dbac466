//! The requests that the `gpio` commands send to a server's `/devices` API.
//!
//! The client sends them. The commands decode the responses themselves, because they show more
//! details than the client's types have.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use solder_base::input;
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_client::client::ClientError;
use solder_client::internal::{ErrorClass, ErrorKind, Fault};
use solder_device_logic::{Action, Command, DeviceName, DeviceState, Overview};
use solder_device_runtime::parse_device_name;

use super::response::CommandResponse;

/// The name under which commands appear in a device's history.
const SENDER: &str = "solder gpio";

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

fn command_error(Fault { error, class, .. }: Fault) -> CliError {
    let error = request_error(error);
    match (class, error.code()) {
        (ErrorClass::BoardOffline, _) => error.with_code(ErrorCode::BoardOffline),
        (ErrorClass::BlockedByLimit, _) => error.with_code(ErrorCode::BlockedByLimit),
        (ErrorClass::Unavailable, ErrorCode::OutcomeUnknown) => {
            error.with_code(ErrorCode::Unavailable)
        }
        _ => error,
    }
}

pub(super) async fn overview(session: &Session) -> CliResult<Overview> {
    match session.client.get_devices().await {
        Ok(body) => parse_overview(&body),
        Err(error) => Err(request_error(error).of_read()),
    }
}

pub(super) fn parse_overview(body: &str) -> CliResult<Overview> {
    serde_json::from_str(body)
        .map_err(|error| CliError::other(format!("the server's response is invalid: {error}")))
}

/// Returns the full name and the state of the device that the server resolves `name` to.
pub(super) async fn find_device(
    session: &Session,
    name: &str,
) -> CliResult<(DeviceName, DeviceState)> {
    #[derive(Deserialize)]
    struct Response {
        device: Option<String>,
        #[serde(flatten)]
        state: DeviceState,
    }

    let typed = parse_device_name(name).map_err(CliError::usage)?;
    let body = session.client.device(name).get().await;
    let body = body.map_err(|error| request_error(error).of_read())?;

    let Response { device, state } = serde_json::from_str(&body)?;
    Ok((device.as_deref().and_then(DeviceName::parse).unwrap_or(typed), state))
}

pub(super) async fn device_state(session: &Session, device: &DeviceName) -> CliResult<DeviceState> {
    let body = session.client.device(device.to_string()).get().await?;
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
    let parameters = [("command", command.text.as_str()), ("when", when), ("as", SENDER)];
    request(session, "PUT", name, &parameters, Duration::ZERO).await
}

/// Presses a simulated button for `held`. Returns its full name.
pub(super) async fn press(session: &Session, name: &str, held: Duration) -> CliResult<String> {
    let command = format!("press {}ms", held.as_millis());
    let parameters = [("command", command.as_str()), ("as", SENDER)];
    Ok(request(session, "PUT", name, &parameters, held).await?.device)
}

/// Cancels the device's pending command. Returns the device's full name.
pub(super) async fn cancel(session: &Session, name: &str) -> CliResult<String> {
    Ok(request(session, "DELETE", name, &[], Duration::ZERO).await?.device)
}

/// Sends a request for the device name `name`, which the server resolves. Prints any notes in the
/// response.
async fn request(
    session: &Session,
    method: &str,
    name: &str,
    parameters: &[(&str, &str)],
    extra_time: Duration,
) -> CliResult<CommandResponse> {
    let device = session.client.device(name);
    let response = device.request(method, parameters, extra_time).await.map_err(command_error)?;

    let response: Value = serde_json::from_str(&response).unwrap_or_default();
    for note in response["notes"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        errln!("Note: {note}");
    }
    Ok(CommandResponse::decode(&response))
}
