//! Errors from saving, reading and restoring snapshots.

use std::io;
use std::path::{Path, PathBuf};

use solder_base::types::ClusterId;
use solder_mvcc::store::{ReadError, StoreError};
use solder_wal::WalError;

use super::FileKind;
use super::format::VERSION;

/// Each error says where it happened and what to do.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is damaged or incomplete.
    #[error("{path} is not a valid snapshot: {what} (offset {offset}). Save the snapshot again")]
    Corrupt { path: PathBuf, offset: u64, what: String },
    /// The file is a snapshot or database of etcd, which needs another reader.
    #[error("{path} is an etcd snapshot. Import it with `solder snapshot restore`")]
    Etcd { path: PathBuf },
    /// The file is not a snapshot at all.
    #[error("{path} is {kind}")]
    WrongFile { path: PathBuf, kind: FileKind },
    /// The reader of another format has rejected the file.
    #[error("{path} {reason}")]
    Import { path: PathBuf, reason: Box<dyn std::error::Error + Send + Sync> },
    /// The restored store would reject all writes.
    #[error(
        "the data in {path} needs {used_bytes} bytes, but the quota is {quota_bytes}. Raise \
         --quota-backend-bytes, or compact the history and save a new snapshot"
    )]
    OverQuota { path: PathBuf, used_bytes: u64, quota_bytes: u64 },
    /// The file was written by a newer version.
    #[error(
        "{path} has format {version}, but this version supports up to {VERSION}. Upgrade Solder"
    )]
    Version { path: PathBuf, version: u32 },
    /// The destination already exists.
    #[error("{path} already exists. Move it or its contents, or choose another directory")]
    Exists { path: PathBuf },
    /// There is no store that could be saved.
    #[error("{path}: {what}")]
    NoStore { path: PathBuf, what: &'static str },
    /// The CA file belongs to another cluster than the snapshot.
    #[error(
        "{path} is a snapshot of cluster {of}, but the CA belongs to cluster {cluster}. Use the CA \
         file that was saved with the snapshot"
    )]
    OtherCluster { path: PathBuf, of: ClusterId, cluster: ClusterId },
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error("{what}: {error}")]
    Io { what: String, error: io::Error },
}

impl SnapshotError {
    pub fn io(path: &Path, what: &str, error: io::Error) -> SnapshotError {
        SnapshotError::Io { what: format!("{} {what}", path.display()), error }
    }
}
