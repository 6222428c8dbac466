//! Classifies the errors of LMDB and the file system, and converts them to `StoreError`.

use std::io::{self, ErrorKind};
use std::path::Path;

use heed::MdbError;
use rustix::io::Errno;

use crate::store::StoreError;

pub(in crate::store) fn io_error(path: &Path, what: &str, error: io::Error) -> StoreError {
    StoreError::Io { what: format!("{} {what}", path.display()), error }
}

pub(super) fn disk_full(dir: &Path) -> StoreError {
    StoreError::Full { what: format!("the disk of {} is full. Free some space", dir.display()) }
}

pub(super) fn map_full(dir: &Path) -> StoreError {
    let dir = dir.display();
    StoreError::Full {
        what: format!("the memory map of {dir} is full. Compact, delete keys, or raise the quota"),
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

pub(super) fn is_map_full(error: &heed::Error) -> bool {
    matches!(error, heed::Error::Mdb(MdbError::MapFull))
}

pub(super) fn is_eio(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::IO.raw_os_error())
}

/// Converts an LMDB error into a `StoreError` that tells the operator what to do.
pub(in crate::store) fn db_error(path: &Path, error: heed::Error) -> StoreError {
    let dir = path.display();
    match error {
        heed::Error::Mdb(MdbError::MapFull) => map_full(path),
        heed::Error::Io(error) if is_full(&error) => disk_full(path),
        heed::Error::EnvAlreadyOpened => StoreError::InUse { path: dir.to_string().into() },
        heed::Error::Io(error) => StoreError::Io { what: dir.to_string(), error },
        // `Header::read` has ruled out a foreign file, and no other process writes to this file.
        error @ heed::Error::Mdb(
            MdbError::PageNotFound
            | MdbError::Corrupted
            | MdbError::Invalid
            | MdbError::VersionMismatch
            | MdbError::Incompatible
            | MdbError::BadTxn
            | MdbError::BadDbi
            | MdbError::BadValSize
            | MdbError::CursorFull
            | MdbError::PageFull
            | MdbError::MapResized
            | MdbError::KeyExist
            | MdbError::NotFound
            | MdbError::Problem,
        ) => StoreError::Corrupt { what: format!("{dir}: {error}") },
        error => {
            StoreError::Io { what: dir.to_string(), error: io::Error::other(error.to_string()) }
        }
    }
}
