//! Opens an LMDB *environment*: a database file, its memory map, and the store's tables in it.
//!
//! LMDB's own locking is disabled. The caller must hold the directory's lock (`dir_lock`), and
//! coordinate its transactions (`txn_lock`).

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, RoTxn, WithoutTls};

use super::error::{db_error, disk_full, io_error, is_eio};
use super::txn::WriteTxn;
use super::{LmdbOptions, NOT_POISONED};
use crate::store::damage::pages::{Header, PageFile, PageUsage};
use crate::store::{StoreError, Table, TxnBody};

/// A new database fits into this size, with its members and users.
const NEW_FILE_BYTES_MAX: u64 = 4 << 20;

/// Map sizes are multiples of this, so that they are whole pages with a page size of 4, 16 or 64
/// KiB.
const MAP_UNIT_BYTES: u32 = 64 << 10;

/// LMDB's handles of the tables, indexed by `Table`.
pub(super) type Tables = [Database<'static, Bytes, Bytes>; Table::COUNT];

/// An open LMDB environment with its tables.
pub(in crate::store) struct OpenEnv {
    pub(super) env: Env<WithoutTls>,
    pub(super) tables: Tables,
    pub(super) page_bytes: u32,
    pub(in crate::store) path: PathBuf,
    /// The header of the last commit. It reveals a file that has reverted to an older header.
    header: Mutex<Header>,
    /// Describes the commit that was inspected last.
    pub(in crate::store) page_usage: Mutex<Arc<PageUsage>>,
    /// A handle to `data.mdb`, for reserving disk space ahead of writes.
    pub(super) data: File,
    /// The file offset up to which space is reserved. It is 0 until the first reservation, and
    /// `u64::MAX` if the file system does not support reservations.
    pub(super) allocated_bytes: AtomicU64,
}

impl OpenEnv {
    /// Opens the environment in `dir` for writing.
    pub(super) fn new(dir: &Path, options: &LmdbOptions) -> Result<OpenEnv, StoreError> {
        OpenEnv::open(dir, options.map_bytes.min(options.map_bytes_max), EnvFlags::empty())
    }

    pub(super) fn read_only(dir: &Path) -> Result<OpenEnv, StoreError> {
        OpenEnv::open(dir, 0, EnvFlags::READ_ONLY)
    }

    fn open(dir: &Path, map_bytes: u64, flags: EnvFlags) -> Result<OpenEnv, StoreError> {
        // Validate the pages that LMDB is about to read, because damage could crash it.
        let path = data_path(dir);
        let file = File::open(&path).map_err(|error| io_error(&path, "cannot be read", error))?;
        let file = PageFile::new(&path, &file);
        let header = Header::read(&file)?;
        let page_usage = PageUsage::read(&file, &header)?;

        // The map must cover the whole file.
        let env = open_env(dir, map_bytes.max(file.bytes()?), flags)?;
        let tables = find_tables(&env).map_err(|error| db_error(dir, error))?;
        Ok(OpenEnv {
            tables: tables.ok_or_else(|| file.damage("a table is missing"))?,
            page_bytes: header.page_bytes(),
            header: Mutex::new(header),
            page_usage: Mutex::new(Arc::new(page_usage)),
            data: env.try_clone_inner_file().map_err(|error| db_error(dir, error))?,
            allocated_bytes: AtomicU64::new(0),
            path,
            env,
        })
    }

    pub(in crate::store) fn file(&self) -> PageFile<'_> {
        PageFile::new(&self.path, &self.data)
    }

    pub(in crate::store) fn header(&self) -> Header {
        *self.header.lock().expect(NOT_POISONED)
    }

    /// Must be called after each commit, while its `WriteGuard` is still held.
    pub(super) fn on_commit(&self) -> Result<(), StoreError> {
        let header = Header::read(&self.file())?;
        *self.header.lock().expect(NOT_POISONED) = header;
        Ok(())
    }

    /// Starts a read transaction that does not borrow from `self`.
    pub(super) fn reader(&self) -> heed::Result<RoTxn<'static, WithoutTls>> {
        self.env.clone().static_read_txn()
    }
}

pub(in crate::store) fn data_path(dir: &Path) -> PathBuf {
    dir.join("data.mdb")
}

/// Creates a synced database file in `dir`, with all tables and the rows that `fill` writes.
pub(super) fn create(path: &Path, dir: &Path, fill: &mut TxnBody<'_>) -> Result<(), StoreError> {
    let is_disk_full = || {
        let disk = rustix::fs::statvfs(dir);
        disk.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < NEW_FILE_BYTES_MAX)
    };
    let failed = |error| match error {
        // LMDB reports a short write as EIO.
        heed::Error::Io(error) if is_eio(&error) && is_disk_full() => disk_full(dir),
        error => db_error(dir, error),
    };

    let env = open_env(path, NEW_FILE_BYTES_MAX, EnvFlags::NO_SUB_DIR)?;
    let tables = make_tables(&env).map_err(failed)?;
    let txn = env.write_txn().map_err(failed)?;
    let mut writing = WriteTxn { txn, tables: &tables, dir, map_is_full: false };
    fill(&mut writing)?;
    writing.txn.commit().map_err(failed)
}

/// `path` is the data file with NO_SUB_DIR, and otherwise its directory.
fn open_env(path: &Path, map_bytes: u64, flags: EnvFlags) -> Result<Env<WithoutTls>, StoreError> {
    // Here, TLS means thread-local storage.
    let mut env = EnvOpenOptions::new().read_txn_without_tls();
    env.map_size(map_size(map_bytes, MAP_UNIT_BYTES)?);
    env.max_dbs(Table::ALL.len() as u32);

    // SAFETY: NO_READ_AHEAD only changes how pages are read in. `TxnLock` does what NO_LOCK leaves
    // to the caller. That is not needed while the tables are opened, or created: then only this
    // thread uses the environment.
    unsafe { env.flags(flags | EnvFlags::NO_READ_AHEAD | EnvFlags::NO_LOCK) };

    // SAFETY: the file under the map is not changed by others: `LOCK` is held, the path is not
    // opened twice in this process either, and Solder itself changes the file through LMDB only. It
    // is on a local disk.
    unsafe { env.open(path) }.map_err(|error| db_error(path, error))
}

fn make_tables(env: &Env<WithoutTls>) -> heed::Result<Tables> {
    let txn = env.write_txn()?;
    let opened = env.create_databases_and_commit(txn, |opener, txn| -> heed::Result<_> {
        let mut tables = Vec::with_capacity(Table::COUNT);
        for table in Table::ALL {
            tables.push(opener.create_database::<Bytes, Bytes>(txn, Some(table.name()))?);
        }
        tables.push(opener.create_database::<Bytes, Bytes>(txn, None)?);

        let tables: [_; Table::COUNT] = tables.try_into().expect("one for each");
        Ok(CommitOrAbort::<_, ()>::Commit(tables))
    })?;

    Ok(opened.unwrap_commit())
}

/// Opens the existing tables. Returns `None` if any is missing.
fn find_tables(env: &Env<WithoutTls>) -> heed::Result<Option<Tables>> {
    let txn = env.read_txn()?;
    let opened = env.open_databases_and_commit(txn, |opener, txn| -> heed::Result<_> {
        let mut tables = Vec::with_capacity(Table::COUNT);
        for table in Table::ALL {
            if let Some(handle) = opener.open_database::<Bytes, Bytes>(txn, Some(table.name()))? {
                tables.push(handle);
            }
        }
        tables.extend(opener.open_database::<Bytes, Bytes>(txn, None)?);

        match <[_; Table::COUNT]>::try_from(tables) {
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
