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
pub(crate) mod settings;
mod state_dir;
mod tool;
mod unit;

use clap::{Args, ValueEnum};

use self::error::Retry;
use self::state_dir::StateDir;
use crate::{CliError, CliResult, Status};
pub(crate) use solder_services::{SINGLETON_DROP_IN as DROP_IN, UNITS_DIR};

/// Exit status 2, which is the service's `RestartPreventExitStatus`.
const DO_NOT_RESTART: Status = Status::BadConnection;

#[derive(Args)]
pub(crate) struct SingletonArgs {
    step: Step,
    /// The systemd service to run.
    name: String,
}

#[derive(Clone, Copy, ValueEnum)]
enum Step {
    /// Wait for the lock, and run the service while this board holds it.
    Run,
    /// Kill the service, remove the floating IP and release the lock.
    Release,
}

pub(crate) fn run(args: &SingletonArgs) -> CliResult {
    let state = StateDir::from_environment()?;

    let result = match args.step {
        Step::Run => async_io::block_on(run::run(&args.name, &state)),
        Step::Release => async_io::block_on(release::release(&args.name, &state)),
    };

    result.map_err(|error| match error.retry() {
        Retry::Never => CliError::new(DO_NOT_RESTART, error),
        Retry::Soon | Retry::WithBackoff => CliError::other(error),
    })
}

/// A singleton can be named with or without the suffix `.service`.
fn without_suffix(name: &str) -> &str {
    name.strip_suffix(".service").unwrap_or(name)
}
