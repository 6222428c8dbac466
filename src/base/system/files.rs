//! Helpers for owner-only files, and for durable writes and renames.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const GROUP_AND_OTHERS: u32 = 0o077;

/// Removes other users' permissions from a file or directory that a version before 0.1 left
/// readable. Failure is only logged: another user may own the path, or the file system may have no
/// permissions.
pub fn restrict_to_owner(path: &Path) {
    let Ok(metadata) = fs::metadata(path) else { return };
    let mode = metadata.permissions().mode();
    if mode & GROUP_AND_OTHERS == 0 {
        return;
    }
    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & 0o700)) {
        log::debug!("cannot restrict {} to its owner: {error}", path.display());
    }
}

/// Replaces a small file atomically and durably. Only its owner can read it.
pub fn write_atomic(path: &Path, text: &str) -> io::Result<()> {
    let temporary = with_suffix(path, ".new");
    let mut file = create_private(&temporary)?;
    // A temporary file that was left behind may have other permissions.
    restrict_to_owner(&temporary);
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    rename_durably(&temporary, path)
}

pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(if path == Path::new("") { Path::new(".") } else { path })?.sync_all()
}

/// Renames a synced file, and returns once the rename is durable.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    // On FAT, a file's size is in its directory entry. Only a sync of the file itself writes the
    // size under the new name. Without it, the file is empty after a power cut.
    File::open(to)?.sync_all()?;
    sync_directory(to.parent().unwrap_or(to))
}

/// Creates or truncates a file. Only its owner can read a new file.
pub fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Appends to the last component of a path: `/var/lib/solder/` and `.new` give
/// `/var/lib/solder.new`.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(suffix);
    path.with_file_name(name)
}

/// Turns the error for a missing file into `None`.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_else_reads_it() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let (path, mode) = (dir.path().join("x"), |path: &Path| {
            fs::metadata(path).expect("it is there").permissions().mode()
        });
        fs::write(&path, "x").expect("room");
        for (given, expected) in [(0o644, 0o600), (0o600, 0o600), (0o400, 0o400), (0o466, 0o400)] {
            fs::set_permissions(&path, Permissions::from_mode(given)).expect("it is ours");
            restrict_to_owner(&path);
            assert_eq!(mode(&path) & 0o777, expected, "{given:o}");
        }
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("it is ours");
        restrict_to_owner(dir.path());
        assert_eq!(mode(dir.path()) & 0o777, 0o700);
        restrict_to_owner(&dir.path().join("nothing"));
    }
}
