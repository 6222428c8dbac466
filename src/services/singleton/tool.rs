//! Runs `systemctl`, `ip` and `arping` on another thread, so that they never delay a deadline.

use std::env;
use std::process::{Command, Output};

use super::error::{Result, SingletonError};

pub(super) fn is_installed(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|dir| dir.join(program).is_file())
}

/// Returns the standard output of a program that must succeed.
pub(super) async fn run(program: &'static str, args: &[&str]) -> Result<String> {
    let output = output(program, args).await?;
    if !output.status.success() {
        return Err(failure(program, &output));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Like `run`, but the caller interprets the exit status.
pub(super) async fn output(program: &'static str, args: &[&str]) -> Result<Output> {
    let mut command = Command::new(program);
    command.args(args).env_remove("NOTIFY_SOCKET");

    let result = solder_base::blocking::unblock(move || command.output()).await;
    result.map_err(|error| SingletonError::Tool { program, reason: error.to_string() })
}

pub(super) fn failure(program: &'static str, output: &Output) -> SingletonError {
    let stderr = String::from_utf8_lossy(&output.stderr);
    SingletonError::Tool { program, reason: format!("{} ({})", stderr.trim(), output.status) }
}
