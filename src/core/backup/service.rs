//! The steps that `restore` and `recover` share when they replace the systemd service's data:
//! checking permissions first, waiting for the restarted server, and rolling back after a failure.

use std::path::Path;

use rustix::fs::{Access, access};
use solder_base::system::{Owner, act_as_owner};
use solder_base::types::KeyRange;
use solder_client::client::{Client, ClientError};
use solder_cluster::board;
use solder_process::error::needs_login;
use solder_process::systemd::Unit;
use solder_process::systemd::poll::{self, PollResult};
use solder_process::{CliError, CliResult, ErrorCode, store};

use crate::board_part::Installation;
use crate::data_dir::Replacement;

/// Checks that this user can replace the data directory, and returns the user and group of the
/// service.
pub fn require_root(unit: &Unit, dir: &Path, command: &str) -> CliResult<Owner> {
    let is_parent_writable =
        dir.parent().is_some_and(|parent| access(parent, Access::WRITE_OK).is_ok());
    if !is_parent_writable && !rustix::process::geteuid().is_root() {
        return Err(CliError::other(format!(
            "only root can replace {}. Run `sudo solder {command}`",
            dir.display()
        ))
        .with_code(ErrorCode::PermissionDenied));
    }

    // The caller reads the current data, which an interrupted command may have left half moved.
    let _owner = act_as_owner(dir).map_err(|error| CliError::file(dir, &error))?;
    board::swap::settle_interrupted(dir)?;
    Ok(unit.require_owner(dir)?)
}

#[derive(PartialEq)]
pub enum Readiness {
    Serving,
    /// The server waits for other boards to be restored too.
    AwaitingQuorum,
}

/// Checks whether the restored server serves, by reading an arbitrary key. A demand for a login
/// also shows that it does. A board that is not alone cannot serve until others are restored.
pub async fn poll_serving(
    client: &Client,
    is_alone: bool,
) -> Result<PollResult<Readiness>, ClientError> {
    match client.range(&store::range_at(KeyRange::single(b"solder"), 0)).await {
        Ok(_) => Ok(PollResult::Done(Readiness::Serving)),
        Err(error) if needs_login(&error) => Ok(PollResult::Done(Readiness::Serving)),
        Err(ClientError::Refused { .. } | ClientError::DeadlineExceeded) if !is_alone => {
            Ok(PollResult::Done(Readiness::AwaitingQuorum))
        }
        Err(ClientError::Refused { message, .. }) => Ok(PollResult::Pending(message)),
        Err(error) => Err(error),
    }
}

/// Rolls back to the old data and files, and returns an error that reports both the failure and the
/// result of the rollback. `verb` completes the sentence "Nothing was ...".
pub fn roll_back(
    unit: &Unit,
    replacement: Option<Replacement>,
    installation: Option<Installation<'_>>,
    error: CliError,
    verb: &str,
) -> CliError {
    let revert = || -> CliResult {
        unit.stop()?;
        if let Some(installation) = &installation {
            // This only guards against a power cut, and a read-only disk must not stop the rollback.
            let _ = installation.hold();
        }
        if let Some(replacement) = replacement {
            replacement.undo()?;
        }
        if let Some(installation) = installation {
            installation.undo()?;
        }
        // `is_running` is the state from before this command stopped the service.
        if !unit.is_running {
            return Ok(());
        }

        // A user who has pressed Ctrl-C does not want to wait for another start.
        if error.code() == ErrorCode::Interrupted {
            unit.restart()?;
            return Ok(());
        }
        poll::restart_after_rollback(unit)
    };

    let outcome = match revert() {
        Ok(()) => ". The data is unchanged".to_owned(),
        Err(rollback_error) => format!(", and the rollback failed: {rollback_error}"),
    };
    CliError::other(format!("{error}\nNothing was {verb}{outcome}")).with_code(error.code())
}
