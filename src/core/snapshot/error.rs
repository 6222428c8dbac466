//! Errors from saving, reading and restoring snapshots.

use std::io;
use std::path::{Path, PathBuf};

use solder_base::types::ClusterId;

use super::format::VERSION;
use crate::store::{ReadError, StoreError};
use crate::wal::WalError;

/// Each error says where it happened and what to do.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is damaged or incomplete.
    #[error("{path} is not a valid snapshot: {what} (offset {offset}). Save the snapshot again")]
    Corrupt { path: PathBuf, offset: u64, what: String },
    /// The file is a snapshot or database of etcd itself.
    #[error(
        "{path} is an etcd snapshot, which Solder cannot read. Restore it with \
         `etcdutl snapshot restore`, start etcd on the result, and copy the keys. To read them, \
         run `solder --endpoints HOST:PORT get --prefix ''`"
    )]
    Etcd { path: PathBuf },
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
    pub(super) fn io(path: &Path, what: &str, error: io::Error) -> SnapshotError {
        SnapshotError::Io { what: format!("{} {what}", path.display()), error }
    }
}
