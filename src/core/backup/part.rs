//! What an extension adds to backups, restores, recoveries and joins.
//!
//! The core saves and installs every file of a board, whoever reads it. An extension only
//! interprets its own files and keys. The format of a full backup is released, so it has fixed
//! fields for the extensions' *instances*, which are the services that were added at runtime.

use std::io;
use std::path::{Path, PathBuf};

use solder_base::types::{Bytes, NodeId};
use solder_cli_base::CliResult;
use solder_replica::snapshot::{Salvage, SnapshotExtract};

use crate::restore::RestoreOutcome;

/// The parts of a program.
pub type Parts = &'static [&'static dyn Part];

/// An extension's share in the data of a board. By default, it has none.
///
/// The methods that take a data directory run with the permissions of that directory's owner.
pub trait Part: Sync {
    /// The prefix of the leased keys with which boards publish their instances. A restore reads
    /// these keys from the backup, and a recovery deletes those of the lost boards. At most one
    /// part has instances.
    fn instance_prefix(&self) -> Option<&'static str> {
        None
    }

    /// Returns the name of the board that has published an instance's key.
    fn board_of_instance<'a>(&self, _key: &'a [u8]) -> Option<&'a str> {
        None
    }

    /// Returns the IDs of the instances that a data directory defines.
    fn saved_instances(&self, _data_dir: &Path) -> CliResult<Vec<String>> {
        Ok(Vec::new())
    }

    /// Merges the `saved` copy of a file into a data directory. `file` is relative to that
    /// directory. Returns false to leave the file to the core.
    fn merge_file(&self, _data_dir: &Path, _file: &Path, _saved: &str) -> CliResult<bool> {
        Ok(false)
    }

    /// Picks a member's drains from the private keys of a backup.
    fn drains_in_backup(&self, _store: &SnapshotExtract, _: NodeId) -> Option<Box<dyn Drains>> {
        None
    }

    /// Reads the drains of a stopped board.
    fn drains_in_data_dir(&self, _data_dir: &Path) -> Option<Box<dyn Drains>> {
        None
    }

    /// The file name of the drop-in that the extension adds to other programs' systemd units. A
    /// full backup includes these drop-ins.
    fn unit_drop_in(&self) -> Option<&'static str> {
        None
    }

    /// If one of Solder's units runs another program's unit, returns the file of that other unit.
    fn unit_run_by(&self, _unit: &str) -> Option<PathBuf> {
        None
    }

    /// Tells the operator what a restore has not brought back.
    fn advice_after_restore(&self, _: &RestoreOutcome<'_>) -> Option<String> {
        None
    }

    /// Returns the keys and values to add to the salvage of a disk that rejects writes.
    fn salvaged_keys(&self, _data_dir: &Path, _: &Salvage) -> CliResult<Vec<(Bytes, Bytes)>> {
        Ok(Vec::new())
    }
}

/// What the operator has taken out of service on a board. Drains are stored under the ID of a
/// member, so a board passes them on when it becomes another member.
pub trait Drains {
    /// The IDs of the drained instances. `None` is the whole board.
    fn instances(&self) -> Vec<Option<String>>;

    /// Leaves the drains in a new data directory, for its server.
    fn save(&self, data_dir: &Path) -> io::Result<()>;
}

pub(crate) fn instance_prefix(parts: Parts) -> Option<&'static str> {
    parts.iter().find_map(|part| part.instance_prefix())
}

pub(crate) fn saved_instances(parts: Parts, data_dir: &Path) -> CliResult<Vec<String>> {
    let mut ids = Vec::new();
    for part in parts {
        ids.extend(part.saved_instances(data_dir)?);
    }
    Ok(ids)
}

/// Returns false if no part has merged the file.
pub(crate) fn merge_file(
    parts: Parts,
    data_dir: &Path,
    file: &Path,
    saved: &str,
) -> CliResult<bool> {
    for part in parts {
        if part.merge_file(data_dir, file, saved)? {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn read_drains(parts: Parts, data_dir: &Path) -> Option<Box<dyn Drains>> {
    crate::data_dir::inspect(data_dir, |dir| {
        parts.iter().find_map(|part| part.drains_in_data_dir(dir))
    })
}
