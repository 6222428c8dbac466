//! Runs a program either in a separate systemd unit or as a child process.
//!
//! The Solder service has few privileges, and its children have no more. So the package has systemd
//! start programs in a separate unit, to which an operator can grant other privileges:
//!
//! ```text
//!   solder serve --"blinds on"--> systemd socket --> solder run-device - --> the program
//!                <----"ok"-------
//! ```
//!
//! The socket carries only a device's name and level, `service/ID` for a service's health check,
//! or an alert as JSON. If there is no socket, programs run as children of this process.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_io::Async;
use futures_lite::{AsyncWriteExt as _, io};
use solder_base::signal::within;

use super::alert::{self, Alert};
use super::output::Output;
use super::run::{run, run_check};
use super::{Program, ProgramError};

/// The extra time that the systemd unit gets on top of the program's time limit.
pub const UNIT_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Where programs run: behind the systemd socket at this path, or as child processes if there is no
/// path.
#[derive(Clone, Debug, Default)]
pub struct ProgramRunner(pub Option<PathBuf>);

impl ProgramRunner {
    /// Runs the program of a device and returns its output. Only an output device has a `level`.
    pub async fn run(
        self,
        device: String,
        program: Program,
        level: Option<String>,
    ) -> Result<String, ProgramError> {
        match &self.0 {
            Some(socket) => run_in_unit(socket, &program, &device, level.as_deref()).await,
            None => run(&program, level.as_deref()).await,
        }
    }

    /// Runs the health check program of a service.
    pub async fn check_service(
        &self,
        service: &str,
        program: &Program,
    ) -> Result<(), ProgramError> {
        match &self.0 {
            Some(socket) => {
                run_in_unit(socket, program, &format!("service/{service}"), None).await?
            }
            None => run_check(program).await?,
        };
        Ok(())
    }

    /// Runs the `on-alert` program.
    pub async fn send_alert(&self, program: &Program, alert: &Alert) -> Result<(), ProgramError> {
        match &self.0 {
            Some(socket) => {
                let json = serde_json::to_string(alert).expect("an alert always serializes");
                run_in_unit(socket, program, alert::NAME, Some(&json)).await?
            }
            None => alert::send(program, alert).await?,
        };
        Ok(())
    }
}

/// Asks the systemd unit to run the program that the configuration has for `name`.
async fn run_in_unit(
    socket: &Path,
    program: &Program,
    name: &str,
    argument: Option<&str>,
) -> Result<String, ProgramError> {
    let request = format!("{name} {}\n", argument.unwrap_or_default());
    let timeout = program.time_limit + UNIT_GRACE_PERIOD;

    match within(timeout, call_unit(socket, &request)).await {
        Some(Ok(response)) => decode_response(&response),
        Some(Err(source)) => Err(ProgramError::UnitUnreachable { socket: socket.into(), source }),
        None => Err(ProgramError::UnitTimedOut),
    }
}

async fn call_unit(socket: &Path, request: &str) -> io::Result<String> {
    let mut stream = Async::<UnixStream>::connect(socket).await?;
    stream.write_all(request.as_bytes()).await?;

    let mut response = Output::new(stream);
    response.read_to_end().await;
    response.into_text()
}

/// Encodes a program's result as the unit's response on the socket.
pub fn encode_response(result: &Result<String, ProgramError>) -> String {
    match result {
        Ok(text) => format!("ok {text}\n"),
        Err(error) if error.is_start_failure() => format!("not-started {error}\n"),
        Err(error) => format!("failed {error}\n"),
    }
}

fn decode_response(response: &str) -> Result<String, ProgramError> {
    let response = response.trim_end();
    match response.split_once(' ').unwrap_or((response, "")) {
        ("ok", text) => Ok(text.to_owned()),
        ("failed", message) => Err(ProgramError::UnitFailed { message: message.to_owned() }),
        ("not-started", message) => {
            Err(ProgramError::UnitCannotStart { message: message.to_owned() })
        }
        _ => Err(ProgramError::UnitExited),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_responses_round_trip() {
        for response in ["ok 21.5\n", "ok \n", "failed x failed: no\n", "not-started x\n"] {
            assert_eq!(encode_response(&decode_response(response)), response);
        }
        assert!(matches!(decode_response(""), Err(ProgramError::UnitExited)));
    }
}
