//! Creates the database file, and replaces a damaged file.
//!
//! ```text
//!   write data.mdb.copy;  link data.mdb as data.mdb.damaged;  rename the copy to data.mdb
//! ```
//!
//! After a crash, `data.mdb` is the damaged file or the complete new file. It is never a part of a
//! new file, so a file that is empty or lacks a table is damaged. A salvaged database takes the
//! same steps, but is written to `salvaged/data.mdb`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use solder_base::system::{if_exists, rename_durably, sync_directory};
use solder_base::types::crash_point;

use super::copy::{self, copy_path};
use super::env::{self, OpenEnv, data_path};
use super::error::db_error;
use super::{Lmdb, LmdbOptions, StoreError, TxnBody};

pub(super) fn set_aside_path(dir: &Path) -> PathBuf {
    dir.join("data.mdb.damaged")
}

/// Installs and opens a new database with the rows that `fill` writes.
pub(super) fn install(lmdb: &Lmdb, fill: &mut TxnBody<'_>) -> Result<(), StoreError> {
    let dir = &lmdb.dir;
    let mut exclusive = lmdb.lock_exclusive();
    *exclusive = None;

    copy::remove(dir)?;
    env::create(&copy_path(dir), dir, fill)?;
    crash_point("database created");
    set_aside(dir).map_err(|error| db_error(dir, error.into()))?;
    crash_point("database set aside");
    rename_durably(&copy_path(dir), &data_path(dir))
        .map_err(|error| db_error(dir, error.into()))?;

    *exclusive = Some(OpenEnv::new(dir, &lmdb.options)?);
    Ok(())
}

impl Lmdb {
    /// Creates an empty database for a salvage. It must be closed before `adopt_salvaged`.
    pub(in crate::store) fn create_salvaged(&self) -> Result<Lmdb, StoreError> {
        // A small board does not have enough address space for both maps.
        *self.lock_exclusive() = None;
        self.discard_salvaged()?;

        let options = LmdbOptions { headroom_bytes: 0, ..self.options.clone() };
        Lmdb::open(&salvaged_dir(&self.dir), &options)
    }

    pub(in crate::store) fn adopt_salvaged(&self) -> Result<(), StoreError> {
        *self.lock_exclusive() = None;
        let dir = &self.dir;
        set_aside(dir).map_err(|error| db_error(dir, error.into()))?;
        crash_point("salvage set aside");
        rename_durably(&data_path(&salvaged_dir(dir)), &data_path(dir))
            .map_err(|error| db_error(dir, error.into()))?;

        self.discard_salvaged()?;
        self.reopen()
    }

    pub(in crate::store) fn discard_salvaged(&self) -> Result<(), StoreError> {
        remove_salvaged(&self.dir)
    }
}

fn salvaged_dir(dir: &Path) -> PathBuf {
    dir.join("salvaged")
}

pub(super) fn remove_salvaged(dir: &Path) -> Result<(), StoreError> {
    if_exists(fs::remove_dir_all(salvaged_dir(dir)))
        .map_err(|error| db_error(dir, error.into()))?;
    Ok(())
}

/// A file that was set aside earlier is kept, because the current file is an unfinished copy.
fn set_aside(dir: &Path) -> io::Result<()> {
    let current = data_path(dir);
    let aside = set_aside_path(dir);
    let has_data = if_exists(fs::metadata(&current))?.is_some_and(|file| file.len() > 0);
    if !has_data || aside.try_exists()? {
        return Ok(());
    }

    // FAT has no links. `Lmdb::open` recognizes a crash after the rename.
    fs::hard_link(&current, &aside).or_else(|_| fs::rename(&current, &aside))?;
    sync_directory(dir)
}

pub(super) fn discard_set_aside(dir: &Path) -> io::Result<()> {
    // Without either file, the directory would look unused.
    if !data_path(dir).try_exists()? {
        erase(dir)?;
    }
    if_exists(fs::remove_file(set_aside_path(dir)))?;
    sync_directory(dir)
}

/// Leaves an empty file, which counts as damaged. The file must not be mapped.
pub(super) fn erase(dir: &Path) -> io::Result<()> {
    File::create(data_path(dir))?.sync_all()?;
    sync_directory(dir)
}
