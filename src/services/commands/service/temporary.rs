//! `service run`: runs a command and registers it as a temporary service until it exits. If this
//! process is killed, the board removes the service when its heartbeats are overdue.
//!
//! An invalid description is rejected before the command starts. Later errors from the board do not
//! stop the command, which may need to run while the server restarts.
//!
//! Standard output belongs to the command, in every output format.

use std::ffi::OsString;
use std::future::pending;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command as Process;

use async_io::Timer;
use futures_lite::future::or;
use solder_cli::Session;
use solder_cli_base::child::{self, Child};
use solder_cli_base::{CliError, CliResult};
use solder_client::internal::TemporaryInstance;

use super::description::ServiceArgs;
use super::file;
use crate::client::local_board::{Description, LocalBoard};

pub(super) async fn run(args: ServiceArgs, command: &[OsString], session: &Session) -> CliResult {
    let Description { id, definition, json } = describe_with_heartbeat(&args)?;
    let mut instance = TemporaryInstance::new(&definition.name, &id.id, json.to_string());
    let board = LocalBoard::find(session).await?;

    // On a stop signal, wait for the command to exit, so that the service can be removed
    // immediately afterwards.
    let signals = child::stop_signals()?;
    let mut process = Process::new(&command[0]);
    process.args(&command[1..]);
    let child =
        Child::spawn(&mut process, None).map_err(|error| child::spawn_error(&process, &error))?;

    let exit = child.wait(Some(&signals), pending());
    let status = or(exit, keep_registered(&board, &mut instance)).await.status;

    // Ignore errors: if the server has stopped, it has already dropped the temporary service.
    let _ = board.remove_temporary(&instance).await;
    if status.success() {
        return Ok(());
    }

    // Exit as a shell would: with the command's status, or 128 plus the signal number.
    std::process::exit(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()))
}

/// Builds and validates the settings of a temporary service with a heartbeat check.
fn describe_with_heartbeat(args: &ServiceArgs) -> CliResult<Description> {
    if file::is_path(&args.service) {
        let message = "only `solder service add` reads a file. Pass the service's name instead";
        return Err(CliError::usage(message));
    }

    let ServiceArgs { check, interval, timeout, failures, .. } = args;
    let given =
        [("check", check), ("interval", interval), ("timeout", timeout), ("failures", failures)];
    if let Some((flag, _)) = given.iter().find(|(_, value)| value.is_some()) {
        let message = format!("the service is healthy as long as the command runs. Omit --{flag}");
        return Err(CliError::usage(message));
    }

    args.describe(&TemporaryInstance::FIELDS).map_err(CliError::usage)
}

/// Registers a temporary service and sends its heartbeats. Never returns.
async fn keep_registered<T>(board: &LocalBoard<'_>, instance: &mut TemporaryInstance) -> T {
    let mut last_printed = String::new();

    loop {
        if let Err(error) = board.renew(instance).await
            && error.to_string() != last_printed
        {
            last_printed = error.to_string();
            error.map_message(|message| format!("{message}. The command keeps running")).print();
        }
        Timer::after(TemporaryInstance::HEARTBEAT_INTERVAL).await;
    }
}
