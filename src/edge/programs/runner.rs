//! Runs a program either in a separate systemd unit or as a child process.
//!
//! The Solder service has few privileges, and its children have no more. So the package has systemd
//! start programs in a separate unit, to which an operator can grant other privileges:
//!
//! ```text
//!   solder serve --"blinds on"--> systemd socket --> solder run-device - --> the configured program
//!                <----"ok"-------
//! ```
//!
//! The socket carries only a device's name and level, `service/NAME` for a service's health check,
//! or an alert as JSON. If there is no socket, programs run as children of this process.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_io::Async;
use futures_lite::{AsyncWriteExt as _, io};
use solder_base::signal::within;

use super::run::{read_output, run};
use super::{Program, alert};

/// The extra time that the systemd unit gets on top of the program's time limit.
pub const UNIT_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Where programs run: behind the systemd socket at this path, or as child processes if there is no
/// path.
#[derive(Clone, Debug, Default)]
pub struct ProgramRunner(pub Option<PathBuf>);

impl ProgramRunner {
    /// Runs the program for `name` and returns its output. `arg` is the level for an output
    /// device's program, or the JSON for the alert program.
    pub async fn run(
        self,
        name: String,
        program: Program,
        arg: Option<String>,
    ) -> Result<String, String> {
        let socket = match (&self.0, arg.as_deref()) {
            (Some(socket), _) => socket,
            (None, Some(json)) if name == alert::NAME => return alert::run(&program, json).await,
            (None, arg) => return run(&program, arg).await,
        };
        let request = format!("{name} {}\n", arg.unwrap_or_default());
        let response =
            within(program.time_limit + UNIT_GRACE_PERIOD, call_unit(socket, &request)).await;
        let response = response.ok_or(
            "solder-command@.service did not respond in time. See `journalctl -u 'solder-command@*'`",
        )?;
        let fix = "Try `systemctl enable --now solder-command.socket`";
        let describe =
            |error: io::Error| format!("cannot reach {}: {error}. {fix}", socket.display());
        decode_response(&response.map_err(describe)?)
    }
}

async fn call_unit(socket: &Path, request: &str) -> io::Result<String> {
    let mut stream = Async::<UnixStream>::connect(socket).await?;
    stream.write_all(request.as_bytes()).await?;
    read_output(&mut stream).await
}

/// Encodes a program's result as the unit's response on the socket.
pub fn encode_response(result: &Result<String, String>) -> String {
    match result {
        Ok(text) => format!("ok {text}\n"),
        Err(error) => format!("failed {error}\n"),
    }
}

fn decode_response(response: &str) -> Result<String, String> {
    match response.trim_end().split_once(' ').unwrap_or((response.trim_end(), "")) {
        ("ok", text) => Ok(text.to_owned()),
        ("failed", error) => Err(error.to_owned()),
        _ => Err("solder-command@.service exited without a response. See `journalctl -u 'solder-command@*'`"
            .to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_the_unit() {
        for result in [Ok("21.5".to_owned()), Ok(String::new()), Err("x failed: no".to_owned())] {
            assert_eq!(decode_response(&encode_response(&result)), result);
        }
        assert!(decode_response("").is_err_and(|error| error.contains("journalctl")));
    }
}
