//! Storage failures on this board. Errors caused by a request are in `types::Error`.

use std::io;
use std::path::PathBuf;

use solder_base::types::{DecodeError, Error};

/// A storage failure. `Full` may be retried, `Corrupt` calls for `Store::mark_damaged`, and the
/// other variants are fatal. Messages say where it happened and what to do.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The disk or LMDB's memory map is full. Nothing was changed, and the call may be retried once
    /// there is space.
    #[error("store: out of space: {what}")]
    Full { what: String },
    /// The stored data is corrupt.
    #[error(
        "store: damaged: {what}. In a cluster, start Solder normally, and it copies the store \
         from another member. On a single board, restore a backup, or keep the readable data with \
         `sudo solder recover`"
    )]
    Corrupt { what: String },
    /// The data was written by an incompatible build: another format, word size or page size.
    #[error("store: {what}")]
    Foreign { what: String },
    /// Another process, or another part of this one, has the database open.
    #[error("store: {path} is already open. Stop the other solder process that uses it")]
    InUse { path: PathBuf },
    /// The Raft log holds a command that this version of Solder cannot decode.
    #[error("store: the WAL contains {0}")]
    Command(DecodeError),
    #[error("store: {what}: {error}")]
    Io { what: String, error: io::Error },
}

impl StoreError {
    pub(super) fn corrupt(what: impl Into<String>) -> StoreError {
        StoreError::Corrupt { what: what.into() }
    }
}

/// Why a read failed: the request was rejected, or this board's storage failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Refused(#[from] Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}
