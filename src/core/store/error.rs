//! Errors of this board. Errors of a request are in `types::Error`.

use std::{io, path::PathBuf};

use crate::types::{DecodeError, Error};

/// An error of this board. All except `Full` end the process. Each says where it happened and what to do.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// There is no space on the disk or in the map. Nothing was changed, and the same call may be repeated once there is space.
    #[error("store: no room: {what}")]
    Full { what: String },
    /// Data is not what was written.
    #[error(
        "store: damaged: {what}: restore this member from its peers (remove it, clear its data directory, \
         join it again), or a single board from a snapshot"
    )]
    Corrupt { what: String },
    /// The data was written by an incompatible build: another format, word size or page size.
    #[error("store: {what}")]
    Foreign { what: String },
    /// Another process, or another part of this one, has the database open.
    #[error("store: {path} is open already: stop the other solder that uses it")]
    InUse { path: PathBuf },
    /// The log holds a command that this build cannot read.
    #[error("store: the log holds {0}")]
    Command(DecodeError),
    #[error("store: {what}: {error}")]
    Io { what: String, error: io::Error },
}

/// Why a read failed: because of the request, or because of this board.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Refused(#[from] Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}
