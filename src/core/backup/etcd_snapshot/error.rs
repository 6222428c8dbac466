//! Why an etcd snapshot cannot be imported.

use std::io;
use std::path::Path;

use solder_base::types::{Bytes, limits};
use solder_client::rpc::proto::Malformed;
use solder_replica::snapshot::SnapshotError;

use super::records::RECORD_BYTES_MAX;

/// The fix for a key that Solder cannot store. Deleting the key leaves it in etcd's history.
const REMOVE_KEY: &str = "Delete the key in etcd, run `etcdctl compact --physical` with the \
                          current revision, and save a new snapshot";

/// Each message continues a sentence that starts with the file's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum ImportError {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("is not a valid snapshot: {0}. Save the snapshot again")]
    Damaged(&'static str),
    #[error("is not a valid snapshot: a row is damaged ({0}). Save the snapshot again")]
    Protobuf(#[from] Malformed),
    #[error(
        "has no sha256 checksum, so it may be incomplete. Save the snapshot again. If the file is \
         from the data directory of a stopped etcd, pass --skip-hash-check"
    )]
    MissingHash,
    #[error("is in use. Stop etcd first, or run `etcdctl snapshot save` and import that file")]
    InUse,
    #[error("is a bbolt database, but not etcd's. Use a file from `etcdctl snapshot save`")]
    NotEtcd,
    #[error(
        "has a key that is too long: {key} ({} bytes, limit {max}). {REMOVE_KEY}",
        .0.len(), key = quote(.0), max = limits::KEY_BYTES_MAX
    )]
    KeyTooLong(Bytes),
    #[error("has the key {}, but Solder reserves the prefix /_solder/. {REMOVE_KEY}", quote(.0))]
    ReservedKey(Bytes),
    #[error(
        "has a value that is too large in the key {} (limit {RECORD_BYTES_MAX} bytes). {REMOVE_KEY}",
        quote(.0)
    )]
    ValueTooLarge(Bytes),
    #[error(
        "has too many leases (limit {}). Revoke some in etcd, and save a new snapshot",
        limits::LEASES_MAX
    )]
    TooManyLeases,
    #[error(
        "has too many users and roles (limit {} bytes in total). Delete some in etcd, and save a \
         new snapshot",
        limits::USERS_BYTES_MAX
    )]
    TooManyUsers,
    #[error(
        "has the user or role {}, whose name is not UTF-8. Delete it in etcd, and save a new \
         snapshot",
        quote(.0)
    )]
    BinaryName(Bytes),
}

impl ImportError {
    pub(super) fn in_file(self, path: &Path) -> SnapshotError {
        SnapshotError::Import { path: path.to_owned(), reason: Box::new(self) }
    }
}

/// Quotes enough of a key or name for the operator to find it.
fn quote(bytes: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 80;

    if bytes.len() > SHOWN_BYTES_MAX {
        format!("\"{}\"...", bytes[..SHOWN_BYTES_MAX].escape_ascii())
    } else {
        format!("\"{}\"", bytes.escape_ascii())
    }
}
