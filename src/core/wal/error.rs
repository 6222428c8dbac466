//! WAL errors. Each message says where the problem is and what to do.

use std::io;

use solder_base::types::{ClusterId, Index, NodeId};

use super::disk::{Disk, Slot, SlotReader};
use super::format::VERSION;

/// A WAL failure. Every variant except `Full` is fatal: the member must halt without acknowledging
/// anything more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// There is no space to create a segment, or to overwrite one on a copy-on-write file system.
    /// Nothing was written. The WAL works again once there is space.
    #[error(
        "no space for the WAL: {directory} needs {needed_bytes} more bytes ({reason}). Free some \
         space on this board"
    )]
    Full { directory: String, needed_bytes: u64, reason: String },

    /// The disk failed. After a failed write or sync it is unknown what is durable, so it is never
    /// retried.
    #[error("{operation} {file} failed: {reason}. {}", operation.advice())]
    Io { operation: DiskOperation, file: String, reason: String },

    /// Data that was already synced is corrupt or missing.
    #[error(
        "{0}. At startup, Solder can repair this from its database or from other voters. If a \
         single board does not start, run `sudo solder recover`"
    )]
    Damaged(WalDamage),

    /// The WAL was written by a newer version of Solder.
    #[error(
        "{file} has format {version}, but this version supports up to {VERSION}. Upgrade Solder"
    )]
    Version { file: String, version: u32 },

    /// The WAL belongs to another member or cluster.
    #[error(
        "{file} is the WAL of member {member} of cluster {cluster}. This data directory has been \
         mixed up with another"
    )]
    Foreign { file: String, cluster: ClusterId, member: NodeId },
}

/// What is wrong with a damaged WAL. The messages give no advice, which depends on the caller.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum WalDamage {
    #[display("the WAL is damaged: {file} at offset {offset}: {what}")]
    Corrupt { file: String, offset: u64, what: String },

    /// Either the oldest segments are lost, or the store has gone back to an earlier state.
    #[display(
        "the WAL in {directory} begins after entry {begins_after}, but the store ends at {applied}"
    )]
    Gap { directory: String, begins_after: Index, applied: Index },

    #[display("there is no WAL in {directory}, although this member has run before")]
    Missing { directory: String },
}

impl WalDamage {
    pub(super) fn at(disk: &impl SlotReader, slot: Slot, offset: u64, what: String) -> WalDamage {
        WalDamage::Corrupt { file: disk.file_name(slot), offset, what }
    }
}

impl From<WalDamage> for WalError {
    fn from(damage: WalDamage) -> WalError {
        WalError::Damaged(damage)
    }
}

/// The disk operation that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum DiskOperation {
    #[display("reading")]
    Read,
    #[display("listing")]
    List,
    #[display("writing")]
    Write,
    #[display("syncing")]
    Sync,
    #[display("removing")]
    Remove,
    #[display("renaming")]
    Rename,
    #[display("allocating a segment in")]
    Allocate,
}

impl DiskOperation {
    fn advice(self) -> &'static str {
        match self {
            Self::Read | Self::List => "Check the file's permissions and the disk",
            _ => "The state of the data is unknown. Check the disk, then restart Solder",
        }
    }
}

impl WalError {
    pub(super) fn io(operation: DiskOperation, file: String, error: &io::Error) -> WalError {
        WalError::Io { operation, file, reason: error.to_string() }
    }

    pub(super) fn full<D: Disk>(disk: &D, needed_bytes: u64, reason: String) -> WalError {
        WalError::Full { directory: disk.directory(), needed_bytes, reason }
    }

    /// Converts a write error. A full disk becomes the retryable `Full`, and anything else becomes
    /// the fatal `Io`.
    pub(super) fn from_write<D: Disk>(
        disk: &D,
        slot: Slot,
        bytes: usize,
        error: &io::Error,
    ) -> WalError {
        if is_full(error) {
            WalError::full(disk, bytes as u64, error.to_string())
        } else {
            WalError::io(DiskOperation::Write, disk.file(slot), error)
        }
    }

    /// Turns `Full` into a fatal error. This is for a multi-batch write that has already written
    /// some of its batches.
    pub(super) fn into_fatal(self) -> WalError {
        match self {
            WalError::Full { directory, reason, .. } => {
                WalError::Io { operation: DiskOperation::Write, file: directory, reason }
            }
            error => error,
        }
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
