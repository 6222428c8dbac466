//! Runs a check or reload command in a shell, with a time limit, and captures its output for error
//! messages.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};
use solder_base::input::write_duration;
use solder_base::signal::within;

use crate::go;

/// How many bytes from the end of the output an error message includes.
const REASON_BYTES_MAX: u64 = 800;

/// Runs `line`. An error includes the command, its exit status and the end of its output.
pub(super) async fn run(line: &str, time_limit: Duration) -> Result<(), String> {
    match try_run(line, time_limit).await {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => Err(format!("`{line}` {reason}")),
        Err(error) => Err(format!("`{line}` cannot be run: {}", go::reason(&error))),
    }
}

async fn try_run(line: &str, time_limit: Duration) -> io::Result<Option<String>> {
    // Not a pipe: a daemon that the command starts would keep it open, or die when it is closed.
    let output =
        File::from(memfd_create("output", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]).env_remove("NOTIFY_SOCKET").process_group(0);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .spawn()?;
    let group = Pid::from_child(&child);
    let status = within(time_limit, smol::unblock(move || child.wait())).await.transpose()?;
    if status.is_none() {
        kill_process_group(group, Signal::KILL)?;
    }
    // Keep such a daemon from filling memory through the inherited file.
    fcntl_add_seals(&output, SealFlags::GROW)?;
    let outcome = match status {
        Some(status) if status.success() => return Ok(None),
        Some(status) => format!("failed ({})", go::exit_status(status)),
        None => format!("was killed after {} (--time-limit)", write_duration(time_limit)),
    };
    let mut end = [0; REASON_BYTES_MAX as usize];
    let read =
        output.read_at(&mut end, output.metadata()?.len().saturating_sub(REASON_BYTES_MAX))?;
    let end = String::from_utf8_lossy(&end[..read]);
    let lines: Vec<&str> = end.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let tail = lines.join("; ");
    Ok(Some(if tail.is_empty() {
        outcome
    } else {
        format!("{outcome}: {}", tail.trim_end_matches('.'))
    }))
}
