//! Creates the LMDB file, and defragments it. Both write `data.mdb.copy` and then rename it.
//!
//! ```text
//!   install new rows --> data.mdb.copy, synced; set a damaged file aside; rename; open
//!   make    data.mdb --pages in use--> data.mdb.copy, synced and checked; nothing
//!           else writes meanwhile
//!   adopt   check that the copy is current; close; rename; sync the directory; open
//! ```
//!
//! A crash before the rename leaves the old file, and the next start deletes the copy. A crash
//! after the rename leaves the new file. `data.mdb` is never a part of a new file, so a file that
//! is empty or lacks a table is damaged.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use heed::CompactionOption;
use rustix::fs::OFlags;
use solder_base::system::{if_exists, rename_durably};
use solder_base::types::crash_point;

use super::{
    Backend as _, CopyCheck, Lmdb, OpenEnv, StoreError, TxnBody, Usage, data_path, db_error, env,
    io_error,
};
use crate::store::damage::pages::{CopyInspection, HEADER_PAGES};
use crate::store::damage::set_aside;

fn copy_path(dir: &Path) -> PathBuf {
    dir.join("data.mdb.copy")
}

/// Removes an unfinished copy.
pub(super) fn remove(dir: &Path) -> Result<(), StoreError> {
    let path = copy_path(dir);
    if_exists(fs::remove_file(&path))
        .map_err(|error| io_error(&path, "cannot be removed", error))?;
    Ok(())
}

/// Installs and opens a new database with the rows that `fill` writes.
pub(super) fn install(lmdb: &Lmdb, fill: &mut TxnBody<'_>) -> Result<(), StoreError> {
    let dir = &lmdb.dir;
    let mut exclusive = lmdb.lock_exclusive();
    *exclusive = None;

    remove(dir)?;
    env::create(&copy_path(dir), dir, fill)?;
    crash_point("database created");
    set_aside::keep(dir).map_err(|error| db_error(dir, error.into()))?;
    crash_point("database set aside");
    rename_durably(&copy_path(dir), &data_path(dir))
        .map_err(|error| db_error(dir, error.into()))?;

    *exclusive = Some(OpenEnv::new(dir, &lmdb.options)?);
    Ok(())
}

/// Writes and checks the copy. Returns `Full` if the disk has no space for it.
pub(super) fn make(lmdb: &Lmdb, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
    let Usage { used_bytes, page_bytes, .. } = lmdb.usage()?;
    let needed_bytes = used_bytes + HEADER_PAGES * u64::from(page_bytes);
    let free_bytes = lmdb.free_bytes(&*lmdb.lock_shared()?)?;
    if free_bytes < needed_bytes {
        let dir = lmdb.dir.display();
        let what = format!(
            "defragmenting {dir} needs {needed_bytes} bytes of disk space, but only {free_bytes} \
             are free. Free some space"
        );
        return Err(StoreError::Full { what });
    }

    let path = copy_path(&lmdb.dir);
    let mut file = create(&path)?;
    let result = write(lmdb, &mut file, &path).and_then(|()| check(&CopyInspection::open(path)?));
    if result.is_err() {
        // Delete a partial copy, so that it does not waste disk space.
        remove(&lmdb.dir)?;
    }
    result
}

fn create(path: &Path) -> Result<File, StoreError> {
    // Sync each 1 MiB chunk that LMDB writes before it writes the next, so that a WAL sync never
    // waits for more than one chunk.
    let sync = OFlags::DSYNC.bits().cast_signed();
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).custom_flags(sync).mode(0o600);

    options.open(path).map_err(|error| io_error(path, "cannot be created", error))
}

fn write(lmdb: &Lmdb, file: &mut File, path: &Path) -> Result<(), StoreError> {
    // LMDB reads one snapshot during the whole copy. The guard keeps its pages from being reused.
    let guard = lmdb.txn_lock.read();
    let copied = lmdb.lock_shared()?.env.copy_to_file(file, CompactionOption::Enabled);
    drop(guard);
    copied.map_err(|error| db_error(&lmdb.dir, error))?;

    file.sync_all().map_err(|error| io_error(path, "cannot be synced", error))
}

/// Replaces the database with the copy, if the copy passes `check`. After an error, the database
/// may stay closed.
pub(super) fn adopt(lmdb: &Lmdb, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
    let path = copy_path(&lmdb.dir);
    check(&CopyInspection::open(path.clone())?)?;

    let mut exclusive = lmdb.lock_exclusive();
    // The old file must be closed first: a small board does not have enough address space for both.
    *exclusive = None;

    rename_durably(&path, &data_path(&lmdb.dir))
        .map_err(|error| io_error(&path, "cannot replace the database", error))?;

    *exclusive = Some(OpenEnv::new(&lmdb.dir, &lmdb.options)?);
    Ok(())
}
