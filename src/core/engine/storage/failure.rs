//! `StorageFailure`: why a member runs without its WAL and its database.
//!
//! A member with a damaged store keeps voting, and can be repaired while it runs. A *failure* lasts
//! until the process ends: the member writes to neither, and has no contact with its peers. In both
//! cases, the process keeps running whatever needs no store.

use std::fmt::Display;

use solder_mvcc::store::StoreError;
use solder_wal::WalError;

const CHECK_DISK: &str = "make sure that the disk is writable and has free space, and that the \
    service's user owns the files. Then restart Solder (`sudo systemctl restart solder` for the \
    service). If `dmesg` shows I/O errors, replace the SD card";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageFailure {
    pub kind: FailureKind,
    pub problem: String,
    /// Empty if `problem` includes the fix.
    pub fix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// An operation has failed. A restart helps once the disk works again.
    Disk,
    /// The WAL has lost data, and no repair will bring it back.
    LostWal,
    /// Another file is unusable until an operator replaces it.
    UnusableFile,
}

/// The conversions return `None` if the storage is not at fault.
impl StorageFailure {
    pub fn from_store_error(error: &StoreError) -> Option<StorageFailure> {
        match error {
            StoreError::Io { what, error } => Some(Self::disk(format!("{what}: {error}"))),
            StoreError::Full { what } => Some(Self::disk(what.clone())),
            _ => None,
        }
    }

    pub fn from_wal_error(error: &WalError) -> Option<StorageFailure> {
        let problem = match error {
            WalError::Io { operation, file, reason } => {
                format!("{operation} {file} failed: {reason}")
            }
            WalError::Full { directory, reason, .. } => {
                format!("no space for the WAL in {directory}: {reason}")
            }
            WalError::Damaged(damage) => damage.to_string(),
            WalError::Version { .. } | WalError::Foreign { .. } => return None,
        };
        Some(Self::disk(problem))
    }

    pub fn disk(problem: String) -> StorageFailure {
        StorageFailure { kind: FailureKind::Disk, problem, fix: CHECK_DISK.to_owned() }
    }

    pub fn unusable_file(error: &dyn Display) -> StorageFailure {
        let problem = error.to_string();
        StorageFailure { kind: FailureKind::UnusableFile, problem, fix: String::new() }
    }
}
