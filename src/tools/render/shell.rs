//! Runs a check or reload command in a shell, with a time limit, and captures its output for error
//! messages.
//!
//! A stop signal lets the command finish, unless it holds up systemd's other jobs, as in a shutdown.
//! The command may be waiting for one of those jobs. It is then killed, and fails like any other.

use std::cell::Cell;
use std::fs::File;
use std::future::pending;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use solder_base::input::write_duration;
use solder_base::signal::returning;
use solder_cli_base::child::Child;
use solder_cli_base::go;
use solder_cli_base::systemd::OwnUnit;

/// How many bytes from the end of the output an error message includes.
const REASON_BYTES_MAX: u64 = 800;

#[derive(Debug, thiserror::Error)]
#[error("`{line}` {failure}")]
pub(super) struct ShellError {
    line: String,
    failure: Failure,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("cannot be run: {}", go::reason(.0))]
    Io(#[from] io::Error),
    #[error("failed ({}){}", go::exit_status(*status), output_suffix(output))]
    Exited { status: ExitStatus, output: String },
    #[error("was killed after {} (--time-limit){}", write_duration(*limit), output_suffix(output))]
    TimedOut { limit: Duration, output: String },
    #[error("was killed, because systemd is waiting for this service to stop")]
    BlockedSystemd,
}

/// Runs `line`. An error includes the command, its exit status and the end of its output.
pub(super) async fn run(line: &str, time_limit: Duration) -> Result<(), ShellError> {
    try_run(line, time_limit).await.map_err(|failure| ShellError { line: line.to_owned(), failure })
}

async fn try_run(line: &str, time_limit: Duration) -> Result<(), Failure> {
    // Not a pipe: a daemon that the command starts would keep it open, or die when it is closed.
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let output = File::from(memfd_create("output", flags).map_err(io::Error::from)?);

    let child = spawn(line, &output)?;
    let is_blocking = Cell::new(false);
    let blocks_systemd = async {
        let Some(unit) = OwnUnit::find() else { return pending().await };
        unit.blocks_jobs().await;
        is_blocking.set(true);
    };
    let exit = child.wait(None, or(returning(Timer::after(time_limit), ()), blocks_systemd)).await;

    // Keep such a daemon from filling memory through the inherited file.
    fcntl_add_seals(&output, SealFlags::GROW).map_err(io::Error::from)?;

    if exit.was_aborted && is_blocking.get() {
        return Err(Failure::BlockedSystemd);
    }
    if exit.was_aborted {
        return Err(Failure::TimedOut { limit: time_limit, output: read_end(&output)? });
    }
    if !exit.status.success() {
        return Err(Failure::Exited { status: exit.status, output: read_end(&output)? });
    }
    Ok(())
}

/// Starts the shell in its own process group, so that Ctrl-C does not interrupt an install.
fn spawn(line: &str, output: &File) -> io::Result<Child<'static>> {
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", line])
        .env_remove("NOTIFY_SOCKET")
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?);
    Child::spawn(&mut shell, None)
}

fn read_end(output: &File) -> io::Result<String> {
    let offset = output.metadata()?.len().saturating_sub(REASON_BYTES_MAX);
    let mut end = [0; REASON_BYTES_MAX as usize];
    let length = output.read_at(&mut end, offset)?;
    Ok(String::from_utf8_lossy(&end[..length]).into_owned())
}

/// Formats a command's output for the end of a one-line message.
fn output_suffix(output: &str) -> String {
    let lines: Vec<&str> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    if lines.is_empty() {
        return String::new();
    }
    format!(": {}", lines.join("; ").trim_end_matches('.'))
}
