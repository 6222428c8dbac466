//! Opens an LMDB *environment*: a database file, its memory map, and the store's tables in it.
//!
//! LMDB's own locking is disabled. The caller must hold the directory's lock (`dir_lock`), and
//! coordinate its transactions (`txn_gate`).

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, RoTxn, WithoutTls};

use super::LmdbOptions;
use super::error::db_error;
use crate::store::{StoreError, Table};

/// Map sizes are multiples of this, so that they are whole pages with a page size of 4, 16 or 64
/// KiB.
const MAP_UNIT_BYTES: u32 = 64 << 10;

/// LMDB's handles of the tables, indexed by `Table`.
pub(super) type Tables = [Database<'static, Bytes, Bytes>; Table::ALL.len()];

/// An open LMDB environment with its tables.
pub(super) struct OpenEnv {
    pub(super) env: Env<WithoutTls>,
    pub(super) tables: Tables,
    pub(super) page_bytes: u32,
    /// A handle to `data.mdb`, for reserving disk space ahead of writes.
    pub(super) data: File,
    /// The file offset up to which space is reserved. It is 0 until the first reservation, and
    /// `u64::MAX` if the file system does not support reservations.
    pub(super) allocated_bytes: AtomicU64,
}

impl OpenEnv {
    /// Opens the environment in `dir` for writing. Creates the file and the tables if necessary.
    pub(super) fn new(dir: &Path, options: &LmdbOptions) -> Result<OpenEnv, StoreError> {
        // The map must cover the whole file.
        let file_bytes = fs::metadata(data_path(dir)).map_or(0, |file| file.len());
        let map_bytes = options.map_bytes.min(options.map_bytes_max).max(file_bytes);
        OpenEnv::open_path(dir, map_bytes, EnvFlags::empty())
    }

    /// Opens an environment. `path` is the data file with NO_SUB_DIR, and otherwise its directory.
    pub(super) fn open_path(
        path: &Path,
        map_bytes: u64,
        flags: EnvFlags,
    ) -> Result<OpenEnv, StoreError> {
        let env = open_env(path, map_bytes, flags)?;
        let tables = make_tables(&env).map_err(|error| db_error(path, error))?;
        OpenEnv::from_env(path, env, tables)
    }

    /// Opens an environment read-only. Returns `None` if it has no tables.
    pub(super) fn read_only(dir: &Path, map_bytes: u64) -> Result<Option<OpenEnv>, StoreError> {
        let env = open_env(dir, map_bytes, EnvFlags::READ_ONLY)?;
        let tables = find_tables(&env).map_err(|error| db_error(dir, error))?;
        tables.map(|tables| OpenEnv::from_env(dir, env, tables)).transpose()
    }

    fn from_env(path: &Path, env: Env<WithoutTls>, tables: Tables) -> Result<OpenEnv, StoreError> {
        let page_bytes = env.unnamed_database_stat().page_size;
        let data = env.try_clone_inner_file().map_err(|error| db_error(path, error))?;
        Ok(OpenEnv { env, tables, page_bytes, data, allocated_bytes: AtomicU64::new(0) })
    }

    /// Starts a read transaction that does not borrow from `self`.
    pub(super) fn reader(&self) -> heed::Result<RoTxn<'static, WithoutTls>> {
        self.env.clone().static_read_txn()
    }
}

pub(super) fn data_path(dir: &Path) -> PathBuf {
    dir.join("data.mdb")
}

fn open_env(path: &Path, map_bytes: u64, flags: EnvFlags) -> Result<Env<WithoutTls>, StoreError> {
    // Here, TLS means thread-local storage.
    let mut env = EnvOpenOptions::new().read_txn_without_tls();
    env.map_size(map_size(map_bytes, MAP_UNIT_BYTES)?);
    env.max_dbs(Table::ALL.len() as u32);

    // SAFETY: NO_READ_AHEAD only changes how pages are read in. `TxnGate` does what NO_LOCK leaves
    // to the caller. That is not needed while the tables are opened, or for a copy: then only this
    // thread uses the environment.
    unsafe { env.flags(flags | EnvFlags::NO_READ_AHEAD | EnvFlags::NO_LOCK) };

    // SAFETY: the file under the map is not changed by others: `LOCK` is held, the path is not
    // opened twice in this process either, and Solder itself changes the file through LMDB only. It
    // is on a local disk.
    unsafe { env.open(path) }.map_err(|error| db_error(path, error))
}

/// Opens the tables, and creates those that do not exist.
fn make_tables(env: &Env<WithoutTls>) -> heed::Result<Tables> {
    let txn = env.write_txn()?;
    let opened = env.create_databases_and_commit(txn, |opener, txn| -> heed::Result<_> {
        let mut tables = Vec::with_capacity(Table::ALL.len());
        for table in Table::ALL {
            tables.push(opener.create_database::<Bytes, Bytes>(txn, Some(table.name()))?);
        }

        let tables: [_; Table::ALL.len()] = tables.try_into().expect("one for each");
        Ok(CommitOrAbort::<_, ()>::Commit(tables))
    })?;

    Ok(opened.unwrap_commit())
}

/// Opens the existing tables. Returns `None` if there are none. A single transaction creates all of
/// them.
fn find_tables(env: &Env<WithoutTls>) -> heed::Result<Option<Tables>> {
    let txn = env.read_txn()?;
    let opened = env.open_databases_and_commit(txn, |opener, txn| -> heed::Result<_> {
        let mut tables = Vec::with_capacity(Table::ALL.len());
        for table in Table::ALL {
            if let Some(handle) = opener.open_database::<Bytes, Bytes>(txn, Some(table.name()))? {
                tables.push(handle);
            }
        }

        match <[_; Table::ALL.len()]>::try_from(tables) {
            Ok(tables) => Ok(CommitOrAbort::Commit(tables)),
            Err(_) => Ok(CommitOrAbort::Abort(())),
        }
    })?;

    match opened {
        CommitOrAbort::Commit(tables) => Ok(Some(tables)),
        CommitOrAbort::Abort(()) => Ok(None),
    }
}

/// Rounds a map size up to whole pages, as LMDB requires. Fails if the size exceeds the address
/// space.
pub(super) fn map_size(bytes: u64, page_bytes: u32) -> Result<usize, StoreError> {
    let unit = u64::from(page_bytes.max(MAP_UNIT_BYTES));
    usize::try_from(bytes.next_multiple_of(unit)).map_err(|_| StoreError::Full {
        what: format!("a memory map of {bytes} bytes is more than this board can address"),
    })
}
