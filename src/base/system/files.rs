//! Helpers for owner-only files, and for durable writes and renames.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

const GROUP_AND_OTHERS: u32 = 0o077;

/// Removes other users' permissions from a file or directory that a version before 0.1 left readable. Failure is only
/// logged: another user may own the path, or the file system may have no permissions.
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
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    // A temporary file that was left behind may have other permissions.
    restrict_to_owner(temporary.as_ref());
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    rename_durably(temporary.as_ref(), path)
}

pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(if path == Path::new("") { Path::new(".") } else { path })?.sync_all()
}

/// Renames a synced file, and returns once the rename is durable.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    // On FAT, a file's size is in its directory entry. Only a sync of the file itself writes the size under the new
    // name. Without it, the file is empty after a power cut.
    File::open(to)?.sync_all()?;
    sync_directory(to.parent().unwrap_or(to))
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
