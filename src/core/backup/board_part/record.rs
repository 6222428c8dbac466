//! What a full backup takes from the data directory, apart from the store: the board's identity,
//! the CA and the board's `record`.
//!
//! A restore adds `past/restored`, by which a repeated command recognizes its own work. The file
//! has the backup's ID, and the `Stage` that was reached.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use solder_base::secret::random_secret;
use solder_base::system::{if_exists, write_atomic};
use solder_base::types::hex;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::Sources;
use solder_datadir::board;
use solder_datadir::board::record::{
    self, BoardName, CheckedFile, FileError, RESTORED, SETTINGS, Scope,
};
use solder_peer::{CaBackup, IdentityError};

use super::entry::read_regular_file;
use crate::{Parts, data_dir, part};

#[derive(Serialize, Deserialize)]
pub struct SavedRecord {
    /// A random ID of this backup.
    id: String,
    pub name: String,
    pub(super) member: u64,
    incarnation: Option<u64>,
    /// An encoded `CaBackup`, if the board has the CA key.
    ca: Option<String>,
    /// The IDs of the added services.
    pub services: Vec<String>,
    /// By their paths in the data directory.
    files: BTreeMap<PathBuf, String>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// All files are in place.
    Installed,
    /// The board has served, and its units were started.
    Finished,
}

impl SavedRecord {
    /// Call this as the directory's owner, who may have put links there.
    pub fn read(dir: &Path, parts: Parts) -> CliResult<SavedRecord> {
        if !board::has_data(dir) {
            let message =
                format!("{} has no data to back up yet. See `solder status`", dir.display());
            return Err(CliError::other(message).with_code(ErrorCode::Unavailable));
        }

        let ca = match CaBackup::from_key_dir(&board::tls_dir(dir), board::cluster(dir)?) {
            Ok((ca, _)) => Some(ca.encode().expose().clone()),
            Err(IdentityError::NoCaKeyToBackUp { .. }) => None,
            Err(error) => return Err(error.into()),
        };

        let mut files = BTreeMap::new();
        for file in record::list(dir).map_err(|error| CliError::file(dir, &error))? {
            if record::scope(&file) == Scope::Backup
                && let Some(content) = read_intact(dir, &file)?
            {
                files.insert(file, content);
            }
        }

        Ok(SavedRecord {
            id: hex(random_secret()),
            name: board::member_name(dir).unwrap_or_default(),
            member: board::member_id(dir)?.0,
            incarnation: board::incarnation(dir),
            ca,
            services: part::saved_instances(parts, dir)?,
            files,
        })
    }

    /// No path may lead out of the data directory.
    pub(super) fn is_valid(&self) -> bool {
        let mut components = self.files.keys().flat_map(|path| path.components());
        !self.name.is_empty() && components.all(|part| matches!(part, Component::Normal(_)))
    }

    /// Whether the backup was made from this very data directory.
    pub fn is_from(&self, dir: &Path) -> bool {
        self.incarnation.is_some() && self.incarnation == data_dir::inspect(dir, board::incarnation)
    }

    /// Whether the board has added services, or any file that describes a device.
    pub(super) fn has_extension_data(&self) -> bool {
        let is_for_device =
            |file: &PathBuf| file.starts_with(record::DIR) && !SETTINGS.matches(file);
        !self.services.is_empty() || self.files.keys().any(is_for_device)
    }

    /// The flags of a plain process.
    pub(super) fn remembered_settings(&self) -> Option<Sources> {
        let (path, saved) = self.files.iter().find(|(path, _)| SETTINGS.matches(path))?;
        let body = CheckedFile::at(path.clone()).decode(saved.as_bytes()).ok()?;
        serde_json::from_str(&body).ok()
    }

    pub fn has_ca(&self) -> bool {
        self.ca.is_some()
    }

    /// `backup` names the file in errors.
    pub fn ca(&self, backup: &Path) -> Result<Option<CaBackup>, IdentityError> {
        self.ca.as_ref().map(|text| CaBackup::decode(text.as_bytes(), backup)).transpose()
    }

    /// Adds the record to that in `dir`, whose services and limits stay.
    pub(super) fn merge_into(&self, dir: &Path, parts: Parts) -> CliResult {
        BoardName::chosen(self.name.clone()).save(dir)?;

        for (file, saved) in &self.files {
            if part::merge_file(parts, dir, file, saved)? {
                continue;
            }

            let path = dir.join(file);
            if !record::is_checked(file) {
                write_atomic(&path, saved).map_err(|error| CliError::file(&path, &error))?;
            } else {
                merge_file(&CheckedFile::at(path), saved).map_err(CliError::other)?;
            }
        }
        Ok(())
    }

    /// How far this backup was restored in `dir`.
    pub fn stage(&self, dir: &Path) -> Option<Stage> {
        let (id, stage): (String, Stage) =
            data_dir::inspect(dir, |dir| RESTORED.file(dir).load_if_intact())?;
        (id == self.id).then_some(stage)
    }

    pub(super) fn set_stage(&self, dir: &Path, stage: Stage) -> io::Result<()> {
        Ok(RESTORED.file(dir).store(&(&self.id, stage))?)
    }
}

/// Leaves out a damaged file. The backup's store has the limits and overrides too.
fn read_intact(dir: &Path, file: &Path) -> CliResult<Option<String>> {
    let path = dir.join(file);
    let bytes =
        if_exists(read_regular_file(&path)).map_err(|error| CliError::file(&path, &error))?;
    let Some(bytes) = bytes else { return Ok(None) };

    if !record::is_checked(file) {
        return Ok(Some(String::from_utf8_lossy_owned(bytes)));
    }
    Ok(CheckedFile::at(path).decode(&bytes).ok().map(|body| record::with_checksum(&body)))
}

/// Writes the `saved` copy of a file. If it has an entry for each device, the board's own entries
/// stay, because they are newer.
fn merge_file(file: &CheckedFile, saved: &str) -> Result<(), FileError> {
    // A backup may contain damaged files.
    let Ok(saved) = file.decode(saved.as_bytes()) else { return Ok(()) };
    let Ok(mut entries) = serde_json::from_str::<Map<String, Value>>(&saved) else {
        return file.write(&saved);
    };

    entries.append(&mut file.load_if_intact().unwrap_or_default());
    file.store(&entries)
}
