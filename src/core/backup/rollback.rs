//! Undoes a restore, a recovery or a join that has failed.

use solder_cli_base::systemd::poll;
use solder_cli_base::{CliError, CliResult, ErrorCode};

use crate::board_part::Installation;
use crate::data_dir::Replacement;
use crate::server::Server;

/// Rolls back to the old data and files, and returns an error that reports both the failure and the
/// result of the rollback. `verb` completes the sentence "Nothing was ...".
pub fn roll_back(
    server: &Server,
    replacement: Option<Replacement>,
    installation: Option<Installation<'_>>,
    error: CliError,
    verb: &str,
) -> CliError {
    let revert = || -> CliResult {
        server.stop()?;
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
        let Some(unit) = server.unit().filter(|unit| unit.is_running) else { return Ok(()) };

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
