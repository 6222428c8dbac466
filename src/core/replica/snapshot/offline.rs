//! Saves a snapshot without a server: from the data directory of a board that is not running, or no
//! longer starts.
//!
//! The snapshot has the entries of the WAL that are known to be committed. See `offline_store`.

use std::fs;
use std::io::Write;
use std::path::Path;

use ring::digest::{Context, SHA256};
use solder_base::system::{act_as_owner, create_private, rename_durably, with_suffix};
use solder_mvcc::store::Store;

use super::{
    Replay, SnapshotCursor, SnapshotError, SnapshotScope, SnapshotSummary, next_chunk,
    open_offline, verify,
};

/// The size of one write to the file.
const CHUNK_BYTES: usize = 64 << 10;

/// Saves the store of the data directory `dir` to a new file.
///
/// Errors: a server is using the directory; it has no store, a store that is catching up, or a
/// damaged one.
pub fn save_offline(
    dir: &Path,
    out: &Path,
    scope: SnapshotScope,
) -> Result<SnapshotSummary, SnapshotError> {
    let store = &open(dir)?;
    let cursor = SnapshotCursor::begin(store, scope)?;
    if out.exists() {
        return Err(SnapshotError::Exists { path: out.to_path_buf() });
    }

    let partial = with_suffix(out, ".partial");
    let result = write_and_rename(store, cursor, &partial, out);
    if result.is_err() {
        // A partial snapshot is useless. If removing it fails, too, its name shows that it is
        // incomplete.
        let _ = fs::remove_file(&partial);
    }
    result
}

/// Like `save_offline`, but writes to a stream such as a pipe. `name` describes it in errors.
pub fn stream_offline(
    dir: &Path,
    out: &mut impl Write,
    name: &Path,
    scope: SnapshotScope,
) -> Result<(), SnapshotError> {
    stream_store(&open(dir)?, out, name, scope)
}

pub(super) fn stream_store(
    store: &Store,
    out: &mut impl Write,
    name: &Path,
    scope: SnapshotScope,
) -> Result<(), SnapshotError> {
    write_with_checksum(store, SnapshotCursor::begin(store, scope)?, out, name)
}

/// Writes a snapshot to `partial`. The file gets the name `out` only when it is complete, synced
/// and verified.
fn write_and_rename(
    store: &Store,
    cursor: SnapshotCursor,
    partial: &Path,
    out: &Path,
) -> Result<SnapshotSummary, SnapshotError> {
    let summary = write_verified(store, cursor, partial)?;
    rename_durably(partial, out)
        .map_err(|error| SnapshotError::io(out, "cannot be written", error))?;
    Ok(summary)
}

/// Writes a snapshot and its sha256 to `path`, and reads the file back.
fn write_verified(
    store: &Store,
    cursor: SnapshotCursor,
    path: &Path,
) -> Result<SnapshotSummary, SnapshotError> {
    // Values may be secrets.
    let mut file = create_private(path)
        .map_err(|error| SnapshotError::io(path, "cannot be written", error))?;

    write_with_checksum(store, cursor, &mut file, path)?;
    file.sync_all().map_err(|error| SnapshotError::io(path, "cannot be synced", error))?;

    let skip_hash_check = false;
    verify(path, skip_hash_check)
}

fn write_with_checksum(
    store: &Store,
    mut cursor: SnapshotCursor,
    out: &mut impl Write,
    name: &Path,
) -> Result<(), SnapshotError> {
    let unwritable = |error| SnapshotError::io(name, "cannot be written", error);

    let mut sha = Context::new(&SHA256);
    while let Some(chunk) = next_chunk(store, &mut cursor, CHUNK_BYTES)? {
        sha.update(&chunk);
        out.write_all(&chunk).map_err(unwritable)?;
    }
    out.write_all(sha.finish().as_ref()).map_err(unwritable)
}

/// Opens the store of a data directory, and applies the committed entries of its WAL in memory.
fn open(dir: &Path) -> Result<Store, SnapshotError> {
    let _owner =
        act_as_owner(dir).map_err(|error| SnapshotError::io(dir, "cannot be read", error))?;
    let no_store = |what| SnapshotError::NoStore { path: dir.to_path_buf(), what };
    if !dir.join("db/data.mdb").exists() {
        return Err(no_store("no store found. Check that this is a data directory"));
    }

    let Some(offline) = open_offline(dir, Replay::Committed)? else {
        return Err(no_store(
            "the store has never belonged to a cluster, so there is nothing to save",
        ));
    };
    offline.into_store()
}
