//! Finds the systemd units that an operator has enabled or changed for Solder.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use solder_base::system::if_exists;
use solder_cli_base::systemd::{UNITS_DIR, environment};

use crate::Parts;

pub(super) const BACKUP_TIMER: &str = "solder-backup.timer";
/// The timer's service creates only this directory. See `packaging/backup`.
const DEFAULT_BACKUP_DIR: &str = "/var/backups/solder";

/// Whether this is one of Solder's units that the package does not enable.
pub(super) fn is_optional(unit: &str) -> bool {
    let templates = ["solder-singleton@", "solder-render@", "solder-mirror@"];
    unit == BACKUP_TIMER || templates.iter().any(|prefix| unit.starts_with(prefix))
}

pub(super) fn enabled() -> io::Result<Vec<String>> {
    let mut units = BTreeSet::new();
    for dir in directories(".wants")? {
        units.extend(list(&dir)?.iter().map(|link| name(link).to_owned()));
    }
    Ok(units.into_iter().filter(|unit| is_optional(unit)).collect())
}

/// The drop-ins of Solder's units, and those that an extension has added to other units.
pub(super) fn drop_ins(parts: Parts) -> io::Result<Vec<PathBuf>> {
    let is_added = |file: &Path| parts.iter().any(|part| part.unit_drop_in() == Some(name(file)));

    let mut files = Vec::new();
    for dir in directories(".d")? {
        let is_wanted = |file: &PathBuf| is_solders(&dir) || is_added(file);
        files.extend(list(&dir)?.into_iter().filter(is_wanted));
    }
    Ok(files)
}

/// The unit files that take the place of the package's, which may be for another version.
pub(super) fn overrides() -> io::Result<Vec<PathBuf>> {
    let paths = list(Path::new(UNITS_DIR))?.into_iter();
    Ok(paths.filter(|path| is_solders(path) && path.is_file()).collect())
}

/// Returns the directory that the backup timer's `settings` name, if the operator must create it.
pub(super) fn missing_backup_dir(settings: &[u8]) -> Option<PathBuf> {
    let dir = PathBuf::from(environment::parse_file(settings)?.remove("DIRECTORY")?);
    (dir != Path::new(DEFAULT_BACKUP_DIR) && !dir.is_dir()).then_some(dir)
}

/// Lists a directory in order. A missing directory is empty.
pub(super) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = if_exists(fs::read_dir(dir))?.into_iter().flatten();
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

pub(super) fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn directories(suffix: &str) -> io::Result<Vec<PathBuf>> {
    let paths = list(Path::new(UNITS_DIR))?.into_iter();
    Ok(paths.filter(|path| name(path).ends_with(suffix) && path.is_dir()).collect())
}

fn is_solders(path: &Path) -> bool {
    name(path).starts_with("solder.") || name(path).starts_with("solder-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_missing_backup_directory() {
        let settings = "DIRECTORY=/\nDIRECTORY = \"/none/usb\"\nKEEP=7";
        assert_eq!(missing_backup_dir(settings.as_bytes()), Some(PathBuf::from("/none/usb")));

        for settings in ["", "#DIRECTORY=/none", "DIRECTORY=/", "DIRECTORY=/var/backups/solder/"] {
            assert_eq!(missing_backup_dir(settings.as_bytes()), None, "{settings}");
        }
    }
}
