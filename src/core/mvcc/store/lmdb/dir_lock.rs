//! Locks a database's directory through its file `LOCK`, so that the database is only open once at
//! a time. LMDB's own locking is disabled, so read-only users must take this lock too.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use super::error::io_error;
use crate::store::{FileLock, StoreError};

const LOCK: &str = "LOCK";

/// Takes the lock. The file is not truncated, since that could fail on a full disk.
pub(super) fn take_lock(dir: &Path) -> Result<FileLock, StoreError> {
    let path = dir.join(LOCK);
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(|error| io_error(&path, "cannot be created", error))?;
    lock_file(dir, file)
}

/// Takes the lock for a read-only open. Returns `None` if the file system is read-only and has no
/// lock file.
pub(in crate::store) fn find_lock(dir: &Path) -> Result<Option<FileLock>, StoreError> {
    let path = dir.join(LOCK);
    match File::open(&path) {
        Ok(file) => lock_file(dir, file).map(Some),
        // Root reads directories of the service's user, and must not create the target of a link.
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
            take_lock_if_writable(dir)
        }
        Err(error) => Err(io_error(&path, "cannot be read", error)),
    }
}

/// Like `take_lock`, but returns `None` on a read-only file system.
fn take_lock_if_writable(dir: &Path) -> Result<Option<FileLock>, StoreError> {
    match take_lock(dir) {
        Ok(lock) => Ok(Some(lock)),
        Err(StoreError::Io { error, .. }) if error.kind() == ErrorKind::ReadOnlyFilesystem => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

fn lock_file(dir: &Path, file: File) -> Result<FileLock, StoreError> {
    match FileLock::try_lock(file) {
        Ok(Ok(lock)) => Ok(lock),
        Ok(Err(_file)) => Err(StoreError::InUse { path: dir.to_path_buf() }),
        Err(error) => Err(io_error(&dir.join(LOCK), "cannot be locked", error)),
    }
}
