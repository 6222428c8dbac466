//! Helpers for owner-only files, and for durable writes and renames.

use std::env;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, OFlags, flock};
use rustix::io::retry_on_intr;
use rustix::process::geteuid;

/// Permission bits.
const OWNER: u32 = 0o700;
const PRIVATE_FILE: u32 = 0o600;
const GROUP_AND_OTHERS: u32 = 0o077;

/// An attempt to lock a temporary file fails only because another writer has finished with it.
const LOCK_ATTEMPTS_MAX: usize = 1000;

/// Removes other users' permissions from a file or directory that they can read. Failure is only
/// logged: another user may own the path, or the file system may have no permissions.
pub fn restrict_to_owner(path: &Path) {
    let Ok(metadata) = fs::metadata(path) else { return };
    let mode = metadata.permissions().mode();
    if mode & GROUP_AND_OTHERS == 0 {
        return;
    }

    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & OWNER)) {
        log::debug!("cannot restrict {} to its owner: {error}", path.display());
    }
}

/// Replaces a small file atomically and durably. Only its owner can read it.
pub fn write_atomic(path: &Path, text: &str) -> io::Result<()> {
    let temporary = with_suffix(path, ".new");
    let mut file = create_temporary(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    rename_durably(&temporary, path)
}

/// Makes a directory's entries durable. An empty path, which is the parent of a bare file name,
/// means the current directory.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = if path == Path::new("") { Path::new(".") } else { path };
    File::open(directory)?.sync_all()
}

/// Renames a synced file, and returns once the rename is durable.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;

    // On FAT, a file's size is in its directory entry. Only a sync of the file itself writes the
    // size under the new name. Without it, the file is empty after a power cut.
    File::open(to)?.sync_all()?;
    sync_directory(to.parent().unwrap_or(to))
}

/// Creates or truncates a file. Only its owner can read it. Fails if the path is a link.
pub fn create_private(path: &Path) -> io::Result<File> {
    let file = open_private(path)?;
    if file.metadata()?.len() > 0 {
        file.set_len(0)?;
    }
    Ok(file)
}

/// Root may save a private file, such as a backup, where another user has left a link.
fn open_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(PRIVATE_FILE);
    let opened = options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path);

    let is_link = match &opened {
        // The server must still be able to write after `cp -al` has copied its directory.
        Ok(file) => file.metadata()?.nlink() > 1 && geteuid().is_root(),
        Err(_) => path.is_symlink(),
    };
    if is_link {
        let path = path.display();
        return Err(io::Error::other(format!("{path} is a link. Remove it, then try again")));
    }

    let file = opened?;
    // A file that was left behind may have other permissions. FAT cannot change them.
    let _ = file.set_permissions(Permissions::from_mode(PRIVATE_FILE));
    Ok(file)
}

/// Like `create_private`, for a file that gets another name when it is complete. Waits while another
/// writer uses the path. The caller must keep the file open until it is renamed or removed.
pub fn create_temporary(path: &Path) -> io::Result<File> {
    for _ in 0..LOCK_ATTEMPTS_MAX {
        let file = open_private(path)?;
        if retry_on_intr(|| flock(&file, FlockOperation::LockExclusive)).is_err() {
            // Some network file systems have no locks.
            return create_private(path);
        }

        // The previous holder of the lock may have renamed the file.
        let locked = file.metadata()?;
        let current = if_exists(fs::metadata(path))?;
        if current.is_some_and(|current| current.ino() == locked.ino()) {
            if locked.len() > 0 {
                file.set_len(0)?;
            }
            return Ok(file);
        }
    }
    Err(io::Error::new(io::ErrorKind::ResourceBusy, "other processes keep replacing the file"))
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
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the directory in `RUNTIME_DIRECTORY`, whose files last until the machine reboots.
pub fn runtime_directory() -> Option<PathBuf> {
    let dir = PathBuf::from(env::var_os("RUNTIME_DIRECTORY")?);
    // This process may have inherited the variable from another service that has started it.
    dir.ends_with("solder").then_some(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode_after_restricting(path: &Path, mode: u32) -> u32 {
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("the test owns the path");
        restrict_to_owner(path);
        fs::metadata(path).expect("the path exists").permissions().mode() & 0o777
    }

    #[test]
    fn removes_the_permissions_of_other_users() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let path = dir.path().join("x");
        fs::write(&path, "x").expect("free space");

        for (given, expected) in [(0o644, 0o600), (0o600, 0o600), (0o400, 0o400), (0o466, 0o400)] {
            assert_eq!(mode_after_restricting(&path, given), expected, "{given:o}");
        }
        assert_eq!(mode_after_restricting(dir.path(), 0o755), 0o700);

        // A missing path is ignored.
        restrict_to_owner(&dir.path().join("nothing"));
    }
}
