//! Helpers for owner-only files, and for durable writes and renames.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

const OTHERS: u32 = 0o077;

/// Removes other users' permissions from a file or directory that a version before 0.1 left readable. Failure is only
/// logged: another user may own the path, or the file system may have no permissions.
pub fn owner_only(path: &Path) {
    let Ok(found) = fs::metadata(path) else { return };
    let mode = found.permissions().mode();
    if mode & OTHERS == 0 {
        return;
    }
    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & 0o700)) {
        log::debug!("{} stays readable for others: {error}", path.display());
    }
}

/// Replaces a small file atomically and durably. Only its owner can read it.
pub fn write_whole(path: &Path, text: &str) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    // A temporary file that was left behind may have other permissions.
    owner_only(new.as_ref());
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    rename(new.as_ref(), path)
}

pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(if path == Path::new("") { Path::new(".") } else { path })?.sync_all()
}

/// Renames a synced file, and returns once the rename is durable.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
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
            owner_only(&path);
            assert_eq!(mode(&path) & 0o777, expected, "{given:o}");
        }
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("it is ours");
        owner_only(dir.path());
        assert_eq!(mode(dir.path()) & 0o777, 0o700);
        owner_only(&dir.path().join("nothing"));
    }
}
