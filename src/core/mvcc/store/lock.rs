//! An exclusive file lock, which only one process can hold at a time.

use std::fs::{File, TryLockError};
use std::io;

/// Holds an exclusive `flock` on a file until it is dropped.
#[derive(Debug, derive_more::Deref)]
pub struct FileLock(File);

impl FileLock {
    /// Tries to take the lock. If another process holds it, the inner `Err` returns the file.
    pub fn try_lock(file: File) -> io::Result<Result<FileLock, File>> {
        match file.try_lock() {
            Ok(()) => Ok(Ok(FileLock(file))),
            Err(TryLockError::WouldBlock) => Ok(Err(file)),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for FileLock {
    /// Unlocks explicitly. Closing is not enough: a child process that was forked a moment ago, and
    /// has not executed its program yet, still has the file open, and with it the lock.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || File::create(dir.path().join("LOCK")).expect("a file");
        let lock = FileLock::try_lock(open()).expect("flock works").expect("the lock is free");
        assert!(FileLock::try_lock(open()).expect("flock works").is_err());

        // A forked process has such a copy.
        let copy = lock.try_clone().expect("the descriptor is duplicated");
        drop(lock);

        assert!(FileLock::try_lock(open()).expect("flock works").is_ok());
        drop(copy);
    }
}
