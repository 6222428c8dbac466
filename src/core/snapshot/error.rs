//! Errors from saving, reading and restoring snapshots.

use std::{io, path::PathBuf};

use solder_base::types::ClusterId;

use super::format::VERSION;
use crate::store::{ReadError, StoreError};
use crate::wal::WalError;

/// Each error says where it happened and what to do.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is damaged or incomplete.
    #[error("{path} is no whole snapshot: at offset {offset}: {what}: save it again")]
    Corrupt { path: PathBuf, offset: u64, what: String },
    /// The file is a snapshot or database of etcd itself.
    #[error(
        "{path} is a snapshot of etcd, which Solder does not read: make a data directory of it with `etcdutl snapshot restore`, start \
         etcd there, and copy its keys: `solder --endpoints HOST:PORT get --prefix ''` reads them"
    )]
    Etcd { path: PathBuf },
    /// The file was written by a newer version.
    #[error("{path} has format {version}, this build knows up to {VERSION}: install the newer build")]
    Version { path: PathBuf, version: u32 },
    /// The destination already exists.
    #[error("{path} exists already: move it away, or what is in it, or name another directory")]
    Exists { path: PathBuf },
    /// There is no store that could be saved.
    #[error("{path}: {what}")]
    NoStore { path: PathBuf, what: &'static str },
    /// The CA file belongs to another cluster than the snapshot.
    #[error(
        "{path} is a snapshot of cluster {of}, but the CA belongs to cluster {cluster}: use the CA file that was saved with \
         the snapshot"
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
    pub(super) fn io(path: &std::path::Path, what: &str, error: io::Error) -> SnapshotError {
        SnapshotError::Io { what: format!("{} {what}", path.display()), error }
    }
}
