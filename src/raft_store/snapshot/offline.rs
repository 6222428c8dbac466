//! Saves a snapshot without a server: from the data directory of a board that is not running, or no
//! longer starts.
//!
//! The directory is not changed, so its disk may be mounted read-only. Committed entries that are
//! only in the WAL are applied in memory, up to `PENDING_BYTES_MAX`. The server applies a larger
//! command in parts, which it writes to the database. If such a command did not finish, its client
//! never got a response, and it is left out.
//!
//! A store is *catching up* while it receives a copy of another board's store. Such a store is
//! incomplete and cannot be saved.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::digest::{Context, SHA256};
use solder_base::system::{act_as_owner, create_private, rename_durably, with_suffix};
use solder_base::types::{Entry, Index, Membership, NodeId, Payload};

use super::{SnapshotCursor, SnapshotError, SnapshotScope, SnapshotSummary, next_chunk, verify};
use crate::store::{ApplyStatus, Lmdb, Options, Store, StoreError};
use crate::wal::{self, StoreCheckpoint, WalDirectory};

/// The memory limit for replayed changes. It exceeds the limit of any running board.
const PENDING_BYTES_MAX: u64 = 64 << 20;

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
    save_store(&open(dir)?, out, scope)
}

pub(super) fn save_store(
    store: &Store,
    out: &Path,
    scope: SnapshotScope,
) -> Result<SnapshotSummary, SnapshotError> {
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
    let store = open(dir)?;
    let cursor = SnapshotCursor::begin(&store, scope)?;
    write_with_checksum(&store, cursor, out, name)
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
    if !data_path(dir).exists() {
        return Err(no_store("no store found. Check that this is a data directory"));
    }

    let Some(mut store) = open_read_only(dir)? else {
        return Err(no_store(
            "the store has never belonged to a cluster, so there is nothing to save",
        ));
    };
    if store.receive_mark().is_some() {
        return Err(no_store("the store is catching up: save the snapshot from another member"));
    }

    replay(&mut store, &dir.join("wal"))?;
    Ok(store)
}

fn data_path(dir: &Path) -> PathBuf {
    dir.join("db/data.mdb")
}

/// Opens the database of a data directory for reading only. `None`: it never belonged to a cluster.
pub fn open_read_only(dir: &Path) -> Result<Option<Store>, SnapshotError> {
    if !data_path(dir).exists() {
        return Ok(None);
    }
    let lmdb = Lmdb::open_read_only(&dir.join("db"))?;

    let options = Options { pending_bytes_max: PENDING_BYTES_MAX, ..Options::default() };
    let store = Store::open(Arc::new(lmdb), options)?;
    if store.is_initialised() { Ok(Some(store)) } else { Ok(None) }
}

/// Applies the entries that only the WAL has, as far as they are known to be committed. Returns
/// false if some were left out. Fails if the store is damaged.
///
/// An entry is known to be committed if the WAL has recorded a commit index at or after it, or if
/// this member is the only voter. `dir` is the WAL's directory.
pub fn replay(store: &mut Store, dir: &Path) -> Result<bool, SnapshotError> {
    store.check_once()?;

    let mut disk = WalDirectory::open_read_only(dir)
        .map_err(|error| SnapshotError::io(dir, "cannot be read", error))?;
    let applied = store.applied();
    let membership = store.membership().clone();
    let checkpoint =
        StoreCheckpoint { applied: applied.index, catching_up: false, members: &membership };
    let Some((header, recovered)) = wal::peek(&mut disk, checkpoint)? else { return Ok(true) };

    if header.cluster != store.cluster() {
        return Err(SnapshotError::NoStore {
            path: dir.to_path_buf(),
            what: "the WAL and the database belong to different clusters. Two data directories \
                   have been mixed up",
        });
    }
    // A WAL from before the store caught up is useless.
    if recovered.start != applied {
        return Ok(true);
    }

    let commit_index = recovered.committed.map_or(Index(0), |committed| committed.index);
    for entry in &recovered.entries {
        let is_committed = entry.index() <= commit_index
            || is_committed_alone(entry, store.membership(), header.member);
        if !is_committed {
            return Ok(false);
        }

        let is_applied = apply(store, entry)?;
        if !is_applied {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Applies an entry. Returns false if it does not fit in memory. Reads then see none of its
/// changes.
fn apply(store: &mut Store, entry: &Entry) -> Result<bool, StoreError> {
    loop {
        match store.apply(entry)? {
            ApplyStatus::Done(_) => return Ok(true),
            // A large command pauses between parts. Nothing is flushed here, so memory that is used
            // up never becomes free.
            ApplyStatus::Paused if store.pending_full() => return Ok(false),
            ApplyStatus::Paused => {}
        }
    }
}

/// Returns whether the entry is committed just by being in this WAL, which holds only for a single
/// voter. With more voters, one WAL does not show what the others have. An entry that adds a second
/// voter already needs that voter's acknowledgement (Raft thesis 4.1).
fn is_committed_alone(entry: &Entry, members: &Membership, voter: NodeId) -> bool {
    let after = match &entry.payload {
        Payload::Membership { change, .. } => members.with_change(*change),
        Payload::Empty | Payload::Command { .. } => Some(members.clone()),
    };

    let is_sole_voter = |members: &Membership| members.voters.iter().eq([&voter]);
    is_sole_voter(members) && after.is_some_and(|after| is_sole_voter(&after))
}
