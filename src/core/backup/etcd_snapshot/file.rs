//! Opens the file of an etcd snapshot, and verifies its checksum.
//!
//! ```text
//!   | bbolt database     | sha256 of the database |
//!   | a multiple of 512  | 32 or 0                |
//! ```
//!
//! `etcdctl snapshot save` appends the SHA-256. `member/snap/db` in etcd's data directory has none.

use std::fs::{File, TryLockError};
use std::path::Path;

use ring::digest::{Context, SHA256};
use solder_cli_base::{Progress, progress};

use super::bbolt::{self, Database};
use super::error::ImportError::{self, Damaged};

const SECTOR_BYTES: u64 = 512;
const SHA_BYTES: u64 = 32;

/// The size of one read while hashing.
const CHUNK_BYTES: u64 = 64 << 10;

/// How to treat the SHA-256 at the end of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashCheck {
    Required,
    /// Verify the hash if there is one.
    Optional,
    Skipped,
}

pub(super) fn open(path: &Path, check: HashCheck) -> Result<Database, ImportError> {
    let file = File::open(path)?;

    // A running etcd holds an exclusive lock, and would overwrite pages while they are read. Any
    // other error means that this file system has no locks.
    if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
        return Err(ImportError::InUse);
    }

    let file_bytes = file.metadata()?.len();
    let trailer_bytes = file_bytes % SECTOR_BYTES;
    let database_bytes = file_bytes - trailer_bytes;
    let database = Database::open(file.try_clone()?, database_bytes)?;

    match (trailer_bytes, check) {
        (_, HashCheck::Skipped) | (0, HashCheck::Optional) => {}
        (SHA_BYTES, _) => verify_sha(&file, database_bytes)?,
        (0, HashCheck::Required) => return Err(ImportError::MissingHash),
        _ => return Err(Damaged("the file is truncated or has trailing data")),
    }
    Ok(database)
}

fn verify_sha(file: &File, database_bytes: u64) -> Result<(), ImportError> {
    let _progress = Progress::start("verifying the snapshot");

    let mut sha = Context::new(&SHA256);
    for offset in (0..database_bytes).step_by(CHUNK_BYTES as usize) {
        sha.update(&bbolt::read(file, offset, CHUNK_BYTES.min(database_bytes - offset))?);
        progress::set_fraction(offset, database_bytes);
    }

    if sha.finish().as_ref() != bbolt::read(file, database_bytes, SHA_BYTES)? {
        return Err(Damaged("the sha256 checksum is wrong"));
    }
    Ok(())
}

/// Whether the file of a valid snapshot ends with a SHA-256.
pub fn has_hash(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.len() % SECTOR_BYTES == SHA_BYTES)
}
