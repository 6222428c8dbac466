//! Keeps a damaged database file under another name while a new file replaces it.
//!
//! ```text
//!   write the new file;  link data.mdb as data.mdb.damaged;  rename the new file to data.mdb
//! ```
//!
//! After a crash, `data.mdb` is the damaged file or the complete new file. The new file is either
//! an empty store that will catch up (`lmdb::copy`), or a salvaged store in `salvaged/data.mdb`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use solder_base::system::{if_exists, rename_durably, sync_directory};
use solder_base::types::crash_point;

use crate::store::StoreError;
use crate::store::lmdb::{Lmdb, LmdbOptions, data_path, db_error};

pub(in crate::store) fn path(dir: &Path) -> PathBuf {
    dir.join("data.mdb.damaged")
}

impl Lmdb {
    /// Creates an empty database for a salvage. It must be closed before `adopt_salvaged`.
    pub(super) fn create_salvaged(&self) -> Result<Lmdb, StoreError> {
        // A small board does not have enough address space for both maps.
        self.close();
        self.discard_salvaged()?;

        let options = LmdbOptions { headroom_bytes: 0, ..self.options().clone() };
        Lmdb::open(&salvaged_dir(self.dir()), &options)
    }

    pub(super) fn adopt_salvaged(&self) -> Result<(), StoreError> {
        self.close();
        let dir = self.dir();
        keep(dir).map_err(|error| db_error(dir, error.into()))?;
        crash_point("salvage set aside");
        rename_durably(&data_path(&salvaged_dir(dir)), &data_path(dir))
            .map_err(|error| db_error(dir, error.into()))?;

        self.discard_salvaged()?;
        self.reopen()
    }

    pub(super) fn discard_salvaged(&self) -> Result<(), StoreError> {
        remove_salvaged(self.dir())
    }
}

fn salvaged_dir(dir: &Path) -> PathBuf {
    dir.join("salvaged")
}

pub(in crate::store) fn remove_salvaged(dir: &Path) -> Result<(), StoreError> {
    if_exists(fs::remove_dir_all(salvaged_dir(dir)))
        .map_err(|error| db_error(dir, error.into()))?;
    Ok(())
}

/// A file that was set aside earlier is kept, because the current file is an unfinished copy.
pub(in crate::store) fn keep(dir: &Path) -> io::Result<()> {
    let current = data_path(dir);
    let aside = path(dir);
    let has_data = if_exists(fs::metadata(&current))?.is_some_and(|file| file.len() > 0);
    if !has_data || aside.try_exists()? {
        return Ok(());
    }

    // FAT has no links. `Lmdb::open` recognizes a crash after the rename.
    fs::hard_link(&current, &aside).or_else(|_| fs::rename(&current, &aside))?;
    sync_directory(dir)
}

pub(in crate::store) fn discard(dir: &Path) -> io::Result<()> {
    // Without either file, the directory would look unused.
    if !data_path(dir).try_exists()? {
        erase(dir)?;
    }
    if_exists(fs::remove_file(path(dir)))?;
    sync_directory(dir)
}

/// Leaves an empty file, which counts as damaged. The file must not be mapped.
pub(in crate::store) fn erase(dir: &Path) -> io::Result<()> {
    File::create(data_path(dir))?.sync_all()?;
    sync_directory(dir)
}
