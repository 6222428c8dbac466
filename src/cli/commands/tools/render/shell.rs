//! Runs a check or reload command in a shell, with a time limit, and captures its output for error
//! messages.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};
use solder_base::input::write_duration;
use solder_base::signal::within;

use crate::go;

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
}

/// Runs `line`. An error includes the command, its exit status and the end of its output.
pub(super) async fn run(line: &str, time_limit: Duration) -> Result<(), ShellError> {
    try_run(line, time_limit).await.map_err(|failure| ShellError { line: line.to_owned(), failure })
}

async fn try_run(line: &str, time_limit: Duration) -> Result<(), Failure> {
    // Not a pipe: a daemon that the command starts would keep it open, or die when it is closed.
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let output = File::from(memfd_create("output", flags).map_err(io::Error::from)?);

    let mut child = spawn(line, &output)?;
    let group = Pid::from_child(&child);
    let exit = smol::unblock(move || child.wait());
    let status = within(time_limit, exit).await.transpose()?;
    if status.is_none() {
        kill_process_group(group, Signal::KILL).map_err(io::Error::from)?;
    }

    // Keep such a daemon from filling memory through the inherited file.
    fcntl_add_seals(&output, SealFlags::GROW).map_err(io::Error::from)?;

    match status {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(Failure::Exited { status, output: read_end(&output)? }),
        None => Err(Failure::TimedOut { limit: time_limit, output: read_end(&output)? }),
    }
}

/// Starts the shell in its own process group, so that a timeout also kills its children.
fn spawn(line: &str, output: &File) -> io::Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", line])
        .env_remove("NOTIFY_SOCKET")
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .spawn()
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
