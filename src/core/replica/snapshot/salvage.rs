//! Rebuilds a store from what is readable in a damaged data directory, without changing that
//! directory.
//!
//! The entries of the WAL are applied up to any damage, committed or not, as `--force-new-cluster`
//! would do. Entries after a lost entry cannot be kept, because they would get other revisions, and
//! their transactions could take the other branch.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use solder_base::system::act_as_owner;
use solder_base::types::{Bytes, Command, Entry, Index, Payload, TxnOp, TxnRequest};
use solder_mvcc::store::{
    Lmdb, LmdbOptions, Loss, Remains, Salvaged, Store, StoreError, StoreOutline,
};
use solder_wal::{self as wal, DiscardedEntries, Disk, Recovered, StoreCheckpoint, WalDirectory};

use super::{SnapshotError, SnapshotScope, offline};

/// A store with the salvaged data. Its directory is deleted on drop, unless it is kept.
pub struct Salvage {
    salvaged: Salvaged,
    last_entry: Index,
    scratch: ScratchDir,
}

impl Salvage {
    /// Reads the data directory `dir`, and builds the store in the new directory `out`. With
    /// `keep_doubtful`, it includes the keys that may have been changed or deleted.
    pub fn read(dir: &Path, out: &Path, keep_doubtful: bool) -> Result<Salvage, SnapshotError> {
        let is_out_inside = is_inside(out, dir);
        let owner =
            act_as_owner(dir).map_err(|error| SnapshotError::io(dir, "cannot be read", error))?;
        let remains = open_remains(dir)?;
        let (outline, _) = remains.outline();
        let log = WalDirectory::open_read_only(dir.join("wal"))
            .ok()
            .and_then(|mut wal| read_wal(&mut wal, &outline));
        let lost_writes = lost_writes(&dir.join("wal"), &outline);

        // Elsewhere, only root may be able to create the store.
        if !is_out_inside {
            drop(owner);
        }
        let scratch = ScratchDir::create(out)?;
        let backend = Arc::new(Lmdb::open(out, &LmdbOptions::default())?);
        let entries = log.as_ref().map(|log| log.entries.as_slice());
        let last_entry =
            entries.and_then(<[Entry]>::last).map_or(outline.applied.index, Entry::index);
        let mut salvaged = Salvaged::build(&remains, entries, backend, keep_doubtful)?;
        if log.is_some_and(|log| log.loss.is_some()) {
            salvaged.losses.push(Loss::LaterChanges { after: salvaged.store.revision() });
        }
        salvaged.losses.extend(lost_writes);
        Ok(Salvage { salvaged, last_entry, scratch })
    }

    /// Empty if the store has everything.
    pub fn losses(&self) -> &[Loss] {
        &self.salvaged.losses
    }

    pub fn store(&self) -> &Store {
        &self.salvaged.store
    }

    /// The last entry of the original log that the store has.
    pub fn last_entry(&self) -> Index {
        self.last_entry
    }

    /// Adds a write that the damaged store has missed.
    pub fn run(&mut self, command: &Command) -> Result<(), SnapshotError> {
        Ok(self.salvaged.amend(command)?)
    }

    pub fn replace_users(&mut self, row: &[u8]) -> Result<(), SnapshotError> {
        Ok(self.salvaged.replace_users(row)?)
    }

    /// Forgets the losses that the caller has made up for.
    pub fn retain_losses(&mut self, is_lost: impl FnMut(&Loss) -> bool) {
        self.salvaged.losses.retain(is_lost);
    }

    /// Writes a snapshot with all keys. `name` describes `out` in errors.
    pub fn write_snapshot(&self, out: &mut impl Write, name: &Path) -> Result<(), SnapshotError> {
        offline::stream_store(self.store(), out, name, SnapshotScope::Full)
    }

    /// Closes the store, and leaves it in its directory.
    pub fn keep(mut self) -> Result<(), SnapshotError> {
        self.salvaged.flush()?;
        self.scratch.0 = None;
        Ok(())
    }
}

/// Describes the entries that neither the database nor the usable part of the WAL has.
fn lost_writes(wal_dir: &Path, store: &StoreOutline) -> Vec<Loss> {
    let Ok(mut disk) = WalDirectory::open_read_only(wal_dir) else { return Vec::new() };
    // If not even this works, `Loss::LaterChanges` is all that is known.
    let discarded = DiscardedEntries::find(&mut disk, checkpoint_of(store)).unwrap_or_default();

    let mut keys = BTreeSet::new();
    for entry in discarded.readable.values() {
        let Payload::Command { data, .. } = &entry.payload else { continue };
        match Command::decode_authorized(data) {
            Ok((Command::Put(put), _)) => _ = keys.insert(put.key),
            Ok((Command::DeleteRange(delete), _)) => _ = keys.insert(delete.range.key),
            Ok((Command::Txn(txn), _)) => add_written_keys(&txn, &mut keys),
            _ => {}
        }
    }

    let count = discarded.unreadable;
    let unreadable = (count > 0).then_some(Loss::UnreadableEntries { count });
    unreadable.into_iter().chain(keys.into_iter().map(|key| Loss::Change { key })).collect()
}

/// Includes both branches, because the result of the comparisons is unknown.
fn add_written_keys(txn: &TxnRequest, keys: &mut BTreeSet<Bytes>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            TxnOp::Range(_) => {}
            TxnOp::Put(put) => _ = keys.insert(put.key.clone()),
            TxnOp::DeleteRange(delete) => _ = keys.insert(delete.range.key.clone()),
            TxnOp::Txn(nested) => add_written_keys(nested, keys),
        }
    }
}

fn checkpoint_of(store: &StoreOutline) -> StoreCheckpoint<'_> {
    StoreCheckpoint { applied: store.applied.index, catching_up: false, members: &store.membership }
}

fn is_inside(file: &Path, dir: &Path) -> bool {
    let parent = file.with_file_name(".").canonicalize();
    parent.is_ok_and(|parent| dir.canonicalize().is_ok_and(|dir| parent.starts_with(dir)))
}

/// Opens the database, or the database from before an unfinished repair.
fn open_remains(dir: &Path) -> Result<Remains, SnapshotError> {
    let db = dir.join("db");
    let what = match Remains::open(&db) {
        Ok(remains) if !remains.is_catching_up() => return Ok(remains),
        Ok(_) => "the store is only a part of a copy from another board. Recover on another board",
        Err(StoreError::Corrupt { .. }) => "no part of the store can be salvaged. Restore a backup",
        Err(StoreError::Io { error, .. }) if error.kind() == ErrorKind::NotFound => {
            "no store found. Check that this is a data directory"
        }
        Err(error) => return Err(error.into()),
    };

    let set_aside = Remains::open_set_aside(&db).ok().filter(|remains| !remains.is_catching_up());
    set_aside.ok_or(SnapshotError::NoStore { path: dir.to_owned(), what })
}

/// Reads the entries after the database's last entry, up to any damage, from a WAL that may be
/// open. `None`: the WAL lacks the database's last entry.
pub fn entries_after(wal: &mut impl Disk, database: &StoreOutline) -> Option<Vec<Entry>> {
    let log = read_wal(wal, database)?;
    (log.start == database.applied).then_some(log.entries)
}

/// Returns the log from the database's last entry up to any damage. `None`: all of that is lost.
fn read_wal(disk: &mut impl Disk, store: &StoreOutline) -> Option<Recovered> {
    let (header, mut recovered) = wal::peek_despite_loss(disk, checkpoint_of(store)).ok()??;
    if header.cluster != store.cluster || recovered.start.index > store.applied.index {
        return None;
    }

    // A WAL from before the store caught up has nothing to add.
    if recovered.start != store.applied {
        recovered.entries.clear();
    }
    let is_all_lost = recovered.loss.is_some() && recovered.entries.is_empty();
    if is_all_lost { None } else { Some(recovered) }
}

/// A new directory, which is removed on drop unless it is `None` by then.
struct ScratchDir(Option<PathBuf>);

impl ScratchDir {
    fn create(path: &Path) -> Result<ScratchDir, SnapshotError> {
        match DirBuilder::new().mode(0o700).create(path) {
            Ok(()) => Ok(ScratchDir(Some(path.to_owned()))),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                Err(SnapshotError::Exists { path: path.to_owned() })
            }
            Err(error) => Err(SnapshotError::io(path, "cannot be created", error)),
        }
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // If this fails, the next attempt removes or names the directory.
            let _ = fs::remove_dir_all(path);
        }
    }
}
