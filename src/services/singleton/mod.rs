//! `singleton run|release NAME`: runs a systemd unit on one board at a time. Only
//! `solder-singleton@.service` calls these commands.
//!
//! Another board gets the lock when its lease is revoked or expires, so the unit and the floating
//! IP must be gone before either. Each start of the service makes one attempt:
//!
//! ```text
//!   run:      check the settings --> pause after a failure --> wait for the lock --> hold it
//!   release:  remove the address --> kill the unit --> revoke the lease --> report the error
//! ```
//!
//! systemd calls `release` however `run` ends, and then starts the next attempt. `holder` makes
//! all decisions while the lock is held, and `hold` carries them out. `drain` decides when a drained
//! board gives up the lock.

mod drain;
mod error;
mod floating_ip;
mod hold;
mod holder;
mod netlink;
mod own_board;
mod release;
mod report;
mod run;
mod settings;
mod state_dir;
mod tool;
mod unit;

use solder_cli_base::{CliError, CliResult, Status};
use solder_client::client::Client;

use self::error::{Retry, SingletonError};
use self::state_dir::StateDir;

/// Exit status 2, which is the service's `RestartPreventExitStatus`.
const DO_NOT_RESTART: Status = Status::BadConnection;

/// Creates a client from the flags of client commands, such as `--user=NAME`, and the name of the
/// singleton's unit. Returns `None` if the flags are invalid.
pub(crate) type Connect<'a> = &'a dyn Fn(&[String], &str) -> CliResult<Option<Client>>;

/// Waits for the lock, and runs the service `name` while this board holds it.
pub(crate) fn run(name: &str, connect: Connect<'_>) -> CliResult {
    let state = StateDir::from_environment()?;
    async_io::block_on(run::run(name, &state, connect)).map_err(with_exit_status)
}

/// Kills the service `name`, removes the floating IP and releases the lock.
pub(crate) fn release(name: &str, connect: Connect<'_>) -> CliResult {
    let state = StateDir::from_environment()?;
    async_io::block_on(release::release(name, &state, connect)).map_err(with_exit_status)
}

fn with_exit_status(error: SingletonError) -> CliError {
    match error.retry() {
        Retry::Never => CliError::new(DO_NOT_RESTART, error),
        Retry::Soon | Retry::WithBackoff => CliError::other(error),
    }
}

/// A singleton can be named with or without the suffix `.service`.
fn without_suffix(name: &str) -> &str {
    name.trim_suffix(".service")
}
