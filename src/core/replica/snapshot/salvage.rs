//! Saves the readable part of a damaged data directory as a snapshot, without changing it.
//!
//! The data first goes into a temporary store, in `FILE.salvage` next to the snapshot. All entries
//! of the WAL are applied to it, committed or not, as `--force-new-cluster` would do.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use solder_base::system::{act_as_owner, with_suffix};
use solder_base::types::{Bytes, Entry};
use solder_mvcc::store::{Lmdb, LmdbOptions, Loss, Remains, Salvaged, StoreError, StoreOutline};
use solder_wal::{self as wal, Recovered, StoreCheckpoint, WalDirectory};

use super::{SnapshotError, SnapshotScope, SnapshotSummary, offline};

/// Salvaged data that is not saved yet.
pub struct Salvage {
    salvaged: Salvaged,
    out: PathBuf,
    _scratch: ScratchDir,
}

impl Salvage {
    /// Reads the data directory `dir`, for a snapshot in the new file `out`. With `keep_doubtful`,
    /// it includes the keys that may have been changed or deleted.
    pub fn read(dir: &Path, out: &Path, keep_doubtful: bool) -> Result<Salvage, SnapshotError> {
        if out.exists() {
            return Err(SnapshotError::Exists { path: out.to_owned() });
        }
        let is_out_inside = is_inside(out, dir);
        let owner =
            act_as_owner(dir).map_err(|error| SnapshotError::io(dir, "cannot be read", error))?;
        let remains = open_remains(dir)?;
        let (outline, _) = remains.outline();
        let log = read_wal(&dir.join("wal"), &outline);

        // Elsewhere, only root may be able to create the temporary store.
        if !is_out_inside {
            drop(owner);
        }
        let scratch = ScratchDir::create(with_suffix(out, ".salvage"))?;
        let backend = Arc::new(Lmdb::open(&scratch.0, &LmdbOptions::default())?);
        let entries = log.as_ref().map(|log| log.entries.as_slice());
        let mut salvaged = Salvaged::build(&remains, entries, backend, keep_doubtful)?;
        if log.is_some_and(|log| log.loss.is_some()) {
            salvaged.losses.push(Loss::LaterChanges { after: salvaged.store.revision() });
        }
        Ok(Salvage { salvaged, out: out.to_owned(), _scratch: scratch })
    }

    /// Empty if the snapshot has everything.
    pub fn losses(&self) -> &[Loss] {
        &self.salvaged.losses
    }

    /// Adds a write that the damaged store has missed.
    pub fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), SnapshotError> {
        Ok(self.salvaged.put(key, value)?)
    }

    pub fn save(&self, scope: SnapshotScope) -> Result<SnapshotSummary, SnapshotError> {
        offline::save_store(&self.salvaged.store, &self.out, scope)
    }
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
        Ok(_) => "the store is catching up: save the snapshot from another member",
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
pub fn entries_after(wal_dir: &Path, database: &StoreOutline) -> Option<Vec<Entry>> {
    let log = read_wal(wal_dir, database)?;
    (log.start == database.applied).then_some(log.entries)
}

/// Returns the log from the database's last entry up to any damage. `None`: all of that is lost.
fn read_wal(dir: &Path, store: &StoreOutline) -> Option<Recovered> {
    let mut disk = WalDirectory::open_read_only(dir).ok()?;
    let applied = store.applied.index;
    let checkpoint = StoreCheckpoint { applied, catching_up: false, members: &store.membership };
    let (header, mut recovered) = wal::peek_despite_loss(&mut disk, checkpoint).ok()??;
    if header.cluster != store.cluster || recovered.start.index > applied {
        return None;
    }

    // A WAL from before the store caught up has nothing to add.
    if recovered.start != store.applied {
        recovered.entries.clear();
    }
    let is_all_lost = recovered.loss.is_some() && recovered.entries.is_empty();
    if is_all_lost { None } else { Some(recovered) }
}

/// A new directory, which is removed on drop.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn create(path: PathBuf) -> Result<ScratchDir, SnapshotError> {
        match fs::create_dir(&path) {
            Ok(()) => Ok(ScratchDir(path)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                Err(SnapshotError::Exists { path })
            }
            Err(error) => Err(SnapshotError::io(&path, "cannot be created", error)),
        }
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // If this fails, the next attempt names the directory.
        let _ = fs::remove_dir_all(&self.0);
    }
}
