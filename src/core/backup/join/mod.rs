//! `solder join`: joins this board to a cluster. The systemd service joins immediately:
//!
//! ```text
//!   URL (argument, stdin or prompt) --> config file --> restart the service --> wait until the board is a member
//!                                            ^                   ^                     |
//!                                            |                   +-- back up the data -+ data of another cluster
//!                                            +------------------ undo all changes -----+ the URL is rejected
//! ```
//!
//! If the board is already a member of the URL's cluster, none of this happens: see `membership`.
//! Neither does it if a member rejects the URL beforehand: see `invitation`.
//!
//! A plain process, and a member of a static list, join at their next start: see `prepare`.
//!
//! The join protocol is in `solder_join`. The server runs it at every start while
//! `discovery` is set.

mod config_file;
mod error;
pub mod from_backup;
pub mod invitation;
pub mod membership;
mod pending;
mod url_cluster;
mod wait;

use std::path::Path;

use solder_base::system::Owner;
use solder_cli_base::systemd::{Unit, poll};
use solder_cli_base::{CliError, CliResult};
use solder_config::Settings;
use solder_datadir::{board, offline};
use solder_engine::remedy::Setup;

pub use self::config_file::ConfigFiles;
pub use self::error::JoinError;
pub use self::membership::Membership;
pub use self::pending::PendingJoin;
pub use self::wait::Joined;
use crate::data_dir::{self, Replacement};
use crate::server::Server;
use crate::{Parts, part};

/// The fingerprint of the CA that has admitted this board, if any has.
pub fn issuing_ca(settings: &Settings) -> Option<Vec<u8>> {
    let keys = data_dir::keys(&settings.data_dir).filter(|keys| keys.has_certificate())?;
    Some(keys.ca_fingerprint()?.to_vec())
}

/// Restores the data and the config file. Restarts the service even if the data cannot be restored.
pub fn roll_back(unit: &Unit, files: &ConfigFiles<'_>, backup: Option<Replacement>) -> CliResult {
    let data_restored = backup.map_or(Ok(()), |backup| {
        unit.stop()?;
        backup.undo()
    });

    files.restore()?;
    poll::restart_after_rollback(unit)?;
    data_restored
}

pub fn explain_failure(error: &JoinError, had_backup: bool, setup: Setup<'_>) -> CliError {
    let outcome = match error {
        _ if had_backup => "The settings and the data are unchanged".to_owned(),
        // Suggest `--fresh`, unless the server's message has already done so.
        JoinError::DataConflict { reason_mentions_fresh: false, .. } => format!(
            "The settings are unchanged\n\
             To move this board's data to a backup and join without it, run `{}`",
            setup.command_line("join --fresh")
        ),
        _ => "The settings are unchanged".to_owned(),
    };
    CliError::other(format!("{error}\n{outcome}")).with_code(error.code())
}

/// Restarts the service and waits for the join. With `is_fresh`, first moves the data to a backup.
/// Otherwise, if the data is the obstacle, does that if `confirm_fresh` agrees, and tries once more.
/// Sets `backup` if it has moved the data.
pub fn join(
    unit: &Unit,
    settings: &Settings,
    parts: Parts,
    is_fresh: bool,
    confirm_fresh: fn(JoinError) -> Result<(), JoinError>,
    backup: &mut Option<Replacement>,
) -> Result<Joined, JoinError> {
    let dir = &settings.data_dir;
    if is_fresh {
        *backup = Some(back_up_service_data(unit, dir, parts)?);
    }

    let conflict = match wait::restart_and_wait(unit, settings, board::has_data(dir)) {
        Err(conflict @ JoinError::DataConflict { .. }) if backup.is_none() => conflict,
        done => return done,
    };

    confirm_fresh(conflict)?;
    *backup = Some(back_up_service_data(unit, dir, parts)?);

    let had_data = false;
    wait::restart_and_wait(unit, settings, had_data)
}

fn back_up_service_data(unit: &Unit, dir: &Path, parts: Parts) -> CliResult<Replacement> {
    unit.stop()?;
    back_up_data(dir, unit.require_owner(dir)?, parts, None)
}

/// Fails with a conflict unless the board's store has never been used, and may be discarded.
pub fn check_unused(settings: &Settings) -> Result<(), JoinError> {
    let dir = &settings.data_dir;
    let no_discovery_token = "";
    let find_use = |dir: &Path| {
        offline::find_store_use(dir, no_discovery_token, settings.sections.device_keys()).ok()
    };
    if !board::has_data(dir) || matches!(data_dir::inspect(dir, find_use), Some(None)) {
        return Ok(());
    }
    Err(JoinError::foreign_data("or to a former membership"))
}

/// Stops the server, and leaves it ready to join at its next start. Moves its data to a backup,
/// unless `keeps_data`. A member of a static list has no `pending` URL.
pub fn prepare(
    server: &Server,
    dir: &Path,
    parts: Parts,
    pending: Option<&PendingJoin>,
    keeps_data: bool,
) -> CliResult<Option<Replacement>> {
    server.stop()?;
    match pending {
        Some(pending) if keeps_data => pending.save(dir).map(|()| None),
        _ => back_up_data(dir, server.owner(dir)?, parts, pending).map(Some),
    }
}

fn back_up_data(
    dir: &Path,
    owner: Owner,
    parts: Parts,
    pending: Option<&PendingJoin>,
) -> CliResult<Replacement> {
    let drains = part::read_drains(parts, dir);
    data_dir::replace(dir, owner, |new| {
        if let Some(drains) = drains {
            drains.save(new).map_err(|error| CliError::file(new, &error))?;
        }
        pending.map_or(Ok(()), |pending| pending.save(new))
    })
}
