//! The LMDB backend. Every commit is fully synced.
//!
//! ```text
//!   DIR/data.mdb        LMDB's pages
//!   DIR/data.mdb.copy   the copy while defragmenting (`copy`); removed if found
//!   DIR/LOCK            held (flock) while the store is open
//! ```
//!
//! - NOSYNC, NOMETASYNC and WRITEMAP are never used, because a power failure could then corrupt the
//!   file.
//! - The map is only resized, and the file only replaced, while no transaction is open. To enforce
//!   this, every transaction holds a read lock on `open`.
//! - Read transactions are not tied to threads (NOTLS), so any thread can open one.
//! - Disk blocks are preallocated (`headroom_bytes`), so that a full disk is detected before a
//!   commit. During a commit, LMDB would see a short write and report it as EIO.
//! - LMDB's own locking is disabled (see `txn_gate`). The first 0.1.0 used it and left
//!   DIR/lock.mdb, which is deleted.
//! - On btrfs, copy-on-write is disabled for the file. Otherwise even deletes would fail on a full
//!   disk.
//! - Kernel readahead is disabled, because lookups are scattered and memory is scarce.

#![allow(unsafe_code)]

mod copy;
mod error;
mod txn;
mod txn_gate;

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::ops::Deref;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, MdbError, RoTxn, WithoutTls};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;
use solder_base::system::{disable_copy_on_write, is_copy_on_write, restrict_to_owner};

use self::error::{db_error, disk_full, io_error, is_eio, is_map_full, map_full};
use self::txn::{ReadTxn, TxnError, WriteTxn};
use self::txn_gate::TxnGate;
use super::{Backend, CopyCheck, FileLock, Snapshot, StoreError, Table, TxnBody, Usage};

/// How the database is opened.
#[derive(Clone, Debug)]
pub struct LmdbOptions {
    /// The initial size of the map, in address space. It doubles when it is full.
    pub map_bytes: u64,
    /// The largest size of the map. On a 32-bit board it is at most `MAP_BYTES_MAX`.
    pub map_bytes_max: u64,
    /// The disk space to preallocate beyond the pages in use. It should be at least twice the
    /// pending limit.
    pub headroom_bytes: u64,
}

impl Default for LmdbOptions {
    fn default() -> LmdbOptions {
        let map_bytes_max = MAP_BYTES_MAX.min(1 << 34);
        LmdbOptions { map_bytes: 64 << 20, map_bytes_max, headroom_bytes: 8 << 20 }
    }
}

/// The maximum map size. A 32-bit board has 2 or 3 GiB of fragmented address space, and LMDB's file
/// offsets end at 2 GiB there. If the database outgrew what the board can map, Solder would fail at
/// every start.
const MAP_BYTES_MAX: u64 = if usize::BITS == 32 { 1 << 30 } else { 1 << 46 };

/// `Lmdb::open` only stays `None` if replacing or reopening the file has failed, and that failure
/// is fatal.
const STILL_OPEN: &str = "the database is open";

type Tables = [Database<'static, Bytes, Bytes>; Table::ALL.len()];

pub struct Lmdb {
    /// Read-locked while a transaction is open. Write-locked to resize the map or replace the file.
    open: RwLock<Option<OpenEnv>>,
    txn_gate: TxnGate,
    options: LmdbOptions,
    is_read_only: bool,
    dir: PathBuf,
    /// Released last, after LMDB has been closed. `None`: the file system is read-only and has no
    /// lock file.
    _lock: Option<FileLock>,
}

/// An open LMDB environment with its tables.
struct OpenEnv {
    env: Env<WithoutTls>,
    tables: Tables,
    page_bytes: u32,
    /// `data.mdb`, to allocate its blocks.
    data: File,
    /// The end of the allocated blocks.
    allocated_bytes: AtomicU64,
}

/// A read guard that keeps the environment from being resized or closed.
struct EnvGuard<'a>(RwLockReadGuard<'a, Option<OpenEnv>>);

impl Deref for EnvGuard<'_> {
    type Target = OpenEnv;

    fn deref(&self) -> &OpenEnv {
        self.0.as_ref().expect(STILL_OPEN)
    }
}

impl OpenEnv {
    fn new(dir: &Path, options: &LmdbOptions) -> Result<OpenEnv, StoreError> {
        // The map must cover the whole file.
        let file_bytes = fs::metadata(data_path(dir)).map_or(0, |file| file.len());
        let map_bytes = options.map_bytes.min(options.map_bytes_max).max(file_bytes);
        OpenEnv::open_path(dir, map_bytes, EnvFlags::empty())
    }

    /// Opens an environment. `path` is the data file with NO_SUB_DIR, and otherwise its directory.
    fn open_path(path: &Path, map_bytes: u64, flags: EnvFlags) -> Result<OpenEnv, StoreError> {
        let env = open_env(path, map_bytes, flags)?;
        let tables = make_tables(&env).map_err(|error| db_error(path, error))?;
        OpenEnv::from_env(path, env, tables)
    }

    /// Opens an environment read-only. Returns `None` if it has no tables.
    fn read_only(dir: &Path, map_bytes: u64) -> Result<Option<OpenEnv>, StoreError> {
        let env = open_env(dir, map_bytes, EnvFlags::READ_ONLY)?;
        let tables = find_tables(&env).map_err(|error| db_error(dir, error))?;
        tables.map(|tables| OpenEnv::from_env(dir, env, tables)).transpose()
    }

    fn from_env(path: &Path, env: Env<WithoutTls>, tables: Tables) -> Result<OpenEnv, StoreError> {
        let page_bytes = env.unnamed_database_stat().page_size;
        let data = env.try_clone_inner_file().map_err(|error| db_error(path, error))?;
        Ok(OpenEnv { env, tables, page_bytes, data, allocated_bytes: AtomicU64::new(0) })
    }

    fn reader(&self) -> heed::Result<RoTxn<'static, WithoutTls>> {
        self.env.clone().static_read_txn()
    }
}

impl Lmdb {
    /// Opens the database in a directory, which is created if it does not exist.
    pub fn open(dir: &Path, options: &LmdbOptions) -> Result<Lmdb, StoreError> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made.map_err(|error| io_error(dir, "cannot be created", error))?;
        let lock = take_lock(dir)?;
        copy::remove(dir)?;
        // The first 0.1.0 (commit 952b495) left this file behind. Failing to delete it is harmless.
        let _ = fs::remove_file(dir.join("lock.mdb"));
        disable_copy_on_write(dir);
        // Values may be secrets, and older versions did not restrict the file permissions.
        [dir, &data_path(dir)].into_iter().for_each(restrict_to_owner);
        let map_bytes_max = options.map_bytes_max.min(MAP_BYTES_MAX);
        let options = LmdbOptions { map_bytes_max, ..options.clone() };
        let read_only = false;
        let lmdb = Lmdb::new(dir, OpenEnv::new(dir, &options)?, options, read_only, Some(lock));
        if is_copy_on_write(&data_path(dir)) {
            lmdb.rewrite_without_cow()?;
        }
        Ok(lmdb)
    }

    /// Replaces a copy-on-write file with a file that is overwritten in place. If there is no space
    /// for both files, the next start tries again.
    fn rewrite_without_cow(&self) -> Result<(), StoreError> {
        match copy::make(self).and_then(|()| copy::adopt(self, &mut |_| Ok(()))) {
            Err(StoreError::Full { what }) => {
                log::warn!(
                    "{what}. Until then, deletes fail on a full disk, because btrfs copies the database on \
                     each write"
                );
                Ok(())
            }
            result => result,
        }
    }

    /// Opens the database read-only. This works on a read-only file system. Returns `None` if the
    /// database was never fully created.
    pub fn open_read_only(dir: &Path) -> Result<Option<Lmdb>, StoreError> {
        let lock = find_lock(dir)?;
        let file =
            fs::metadata(data_path(dir)).map_err(|error| io_error(dir, "cannot be read", error))?;
        if file.len() == 0 {
            return Ok(None);
        }
        let open = OpenEnv::read_only(dir, file.len())?;
        let options = LmdbOptions { headroom_bytes: 0, ..LmdbOptions::default() };
        let read_only = true;
        Ok(open.map(|open| Lmdb::new(dir, open, options, read_only, lock)))
    }

    fn new(
        dir: &Path,
        open: OpenEnv,
        options: LmdbOptions,
        read_only: bool,
        lock: Option<FileLock>,
    ) -> Self {
        let (open, txn_gate) = (RwLock::new(Some(open)), TxnGate::default());
        Lmdb {
            open,
            txn_gate,
            options,
            is_read_only: read_only,
            dir: dir.to_path_buf(),
            _lock: lock,
        }
    }

    fn lock_shared(&self) -> EnvGuard<'_> {
        EnvGuard(self.open.read().expect("the lock is not poisoned"))
    }

    /// Waits until no transaction is open, and prevents new ones.
    fn lock_exclusive(&self) -> RwLockWriteGuard<'_, Option<OpenEnv>> {
        self.open.write().expect("the lock is not poisoned")
    }

    /// Runs `work` in one write transaction and commits it. A commit that fails with EIO on a
    /// nearly full disk is reported as `Full`, which the caller may retry.
    fn try_write(&self, work: &mut TxnBody<'_>) -> Result<(), TxnError> {
        let open = self.lock_shared();
        // If no more space can be allocated, the transaction may still find enough in free pages.
        match self.allocate(&open) {
            Ok(()) | Err(StoreError::Full { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let _guard = self.txn_gate.write();
        let txn = open.env.write_txn().map_err(|error| db_error(&self.dir, error))?;
        let mut writing =
            WriteTxn { txn, tables: &open.tables, dir: &self.dir, map_is_full: false };
        // Dropping the transaction, here or below, aborts it.
        work(&mut writing).map_err(|error| TxnError { error, map_is_full: writing.map_is_full })?;
        match writing.txn.commit() {
            // Retrying is safe even if it was a sync that failed. All earlier commits are already
            // synced, and the retry rewrites everything in this transaction.
            Err(heed::Error::Io(error)) if is_eio(&error) && self.is_disk_full(&open)? => {
                Err(disk_full(&self.dir).into())
            }
            result => result.map_err(|error| TxnError {
                map_is_full: is_map_full(&error),
                error: db_error(&self.dir, error),
            }),
        }
    }

    /// Allocates the blocks that the next transactions may write.
    fn allocate(&self, open: &OpenEnv) -> Result<(), StoreError> {
        let headroom_bytes = self.options.headroom_bytes;
        let used_bytes = (open.env.info().last_page_number as u64 + 1) * u64::from(open.page_bytes);
        let wanted_bytes = used_bytes + headroom_bytes;
        // Only allocate once half of the headroom is used, not for every page. The headroom may
        // be 0.
        if headroom_bytes == 0
            || open.allocated_bytes.load(Ordering::Relaxed) >= wanted_bytes - headroom_bytes / 2
        {
            return Ok(());
        }
        match fallocate(&open.data, FallocateFlags::KEEP_SIZE, used_bytes, headroom_bytes) {
            Ok(()) => open.allocated_bytes.store(wanted_bytes, Ordering::Relaxed),
            Err(Errno::NOSPC | Errno::DQUOT) => return Err(disk_full(&self.dir)),
            // This file system cannot allocate ahead, so a full disk is only detected by a failing
            // write.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                open.allocated_bytes.store(u64::MAX, Ordering::Relaxed)
            }
            Err(error) => return Err(io_error(&self.dir, "cannot be extended", error.into())),
        }
        Ok(())
    }

    /// Returns whether the file system has less free space than the headroom.
    fn is_disk_full(&self, open: &OpenEnv) -> Result<bool, StoreError> {
        Ok(self.free_bytes(open)? < self.options.headroom_bytes)
    }

    /// The free space of the file system.
    fn free_bytes(&self, open: &OpenEnv) -> Result<u64, StoreError> {
        let free = fstatvfs(&open.data);
        let free =
            free.map_err(|error| io_error(&self.dir, "cannot be inspected", error.into()))?;
        Ok(free.f_bavail.saturating_mul(free.f_frsize))
    }

    /// Doubles the map. Returns false if it is already at its maximum size.
    fn grow(&self) -> Result<bool, StoreError> {
        let exclusive = self.lock_exclusive();
        let open = exclusive.as_ref().expect(STILL_OPEN);
        let map_bytes = open.env.info().map_size as u64;
        let larger =
            map_size(map_bytes.saturating_mul(2).min(self.options.map_bytes_max), open.page_bytes)?;
        if larger as u64 <= map_bytes {
            return Ok(false);
        }
        // SAFETY: every transaction of this environment is opened with `self.open` held for reading
        // and closed before that is released, so none is open now. No other process has the file
        // open, because of `LOCK`.
        unsafe { open.env.resize(larger) }.map_err(|error| db_error(&self.dir, error))?;
        Ok(true)
    }

    /// Reopens the file if LMDB is in its permanent error state. That happens when a full disk
    /// interrupts the last page write of a commit: every later transaction then fails with
    /// MDB_PANIC. The file is intact, with or without that commit, and the retry writes the same
    /// rows again.
    fn reopen_after_panic(&self) -> Result<(), StoreError> {
        if !matches!(self.lock_shared().reader(), Err(heed::Error::Mdb(MdbError::Panic))) {
            return Ok(());
        }
        let mut exclusive = self.lock_exclusive();
        *exclusive = None;
        *exclusive = Some(OpenEnv::new(&self.dir, &self.options)?);
        Ok(())
    }
}

impl Backend for Lmdb {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        let (open, guard) = (self.lock_shared(), self.txn_gate.read());
        let txn = open.reader().map_err(|error| db_error(&self.dir, error))?;
        let (tables, dir) = (open.tables, &self.dir);
        Ok(Box::new(ReadTxn { txn, tables, dir, _guard: Some(guard), _open: Some(open) }))
    }

    fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Runs `work` in a transaction. If the map is full, doubles the map and runs `work` again,
    /// until the map has its maximum size.
    fn write(&self, work: &mut TxnBody<'_>) -> Result<(), StoreError> {
        loop {
            match self.try_write(work) {
                // If the disk is full, a larger map would not help, and only use up address space.
                Err(TxnError { map_is_full: true, .. }) if self.grow()? => {}
                Err(TxnError { error: full @ StoreError::Full { .. }, .. }) => {
                    self.reopen_after_panic()?;
                    return Err(full);
                }
                result => return result.map_err(|failed| failed.error),
            }
        }
    }

    /// Fails with `Full` unless both the disk and the largest allowed map have space for the
    /// headroom.
    fn reserve_space(&self) -> Result<(), StoreError> {
        self.allocate(&self.lock_shared())?;
        let Usage { used_bytes, capacity_bytes, .. } = self.usage()?;
        let has_space = used_bytes + self.options.headroom_bytes <= capacity_bytes;
        if has_space { Ok(()) } else { Err(map_full(&self.dir)) }
    }

    fn usage(&self) -> Result<Usage, StoreError> {
        let (open, _guard) = (self.lock_shared(), self.txn_gate.read());
        let txn = open.reader().map_err(|error| db_error(&self.dir, error))?;
        let mut used_bytes = open.env.unnamed_database_stat().non_free_page_size() as u64;
        for table in &open.tables {
            let stat = table.stat(&txn).map_err(|error| db_error(&self.dir, error))?;
            used_bytes += stat.non_free_page_size() as u64;
        }
        let file = open
            .data
            .metadata()
            .map_err(|error| io_error(&self.dir, "cannot be inspected", error))?;
        Ok(Usage {
            page_bytes: open.page_bytes,
            word_bits: usize::BITS,
            file_bytes: file.len(),
            used_bytes,
            capacity_bytes: self.options.map_bytes_max,
        })
    }

    fn make_copy(&self) -> Result<(), StoreError> {
        copy::make(self)
    }

    fn adopt_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        copy::adopt(self, check)
    }
}

const LOCK: &str = "LOCK";

/// Takes the lock. The file is not truncated, since that could fail on a full disk.
fn take_lock(dir: &Path) -> Result<FileLock, StoreError> {
    let path = dir.join(LOCK);
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    lock_file(dir, file.map_err(|error| io_error(&path, "cannot be created", error))?)
}

/// Takes the lock for a read-only open. Returns `None` if the file system is read-only and has no
/// lock file.
fn find_lock(dir: &Path) -> Result<Option<FileLock>, StoreError> {
    let path = dir.join(LOCK);
    match File::open(&path) {
        Ok(file) => lock_file(dir, file).map(Some),
        // Root reads directories of the service's user, and must not create the target of a link.
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
            match take_lock(dir) {
                Err(StoreError::Io { error, .. })
                    if error.kind() == ErrorKind::ReadOnlyFilesystem =>
                {
                    Ok(None)
                }
                taken => taken.map(Some),
            }
        }
        Err(error) => Err(io_error(&path, "cannot be read", error)),
    }
}

fn lock_file(dir: &Path, file: File) -> Result<FileLock, StoreError> {
    FileLock::try_lock(file)
        .map_err(|error| io_error(&dir.join(LOCK), "cannot be locked", error))?
        .map_err(|_| StoreError::InUse { path: dir.to_path_buf() })
}

fn data_path(dir: &Path) -> PathBuf {
    dir.join("data.mdb")
}

fn open_env(path: &Path, map_bytes: u64, flags: EnvFlags) -> Result<Env<WithoutTls>, StoreError> {
    let mut env = EnvOpenOptions::new().read_txn_without_tls();
    env.map_size(map_size(map_bytes, 64 << 10)?).max_dbs(Table::ALL.len() as u32);
    // SAFETY: NO_READ_AHEAD only changes how pages are read in. `TxnGate` does what NO_LOCK leaves
    // to the caller. That is not needed while the tables are opened, or for a copy: then only this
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
            tables.extend(opener.open_database::<Bytes, Bytes>(txn, Some(table.name()))?);
        }
        let tables: Result<[_; Table::ALL.len()], _> = tables.try_into();
        Ok(tables.map_or(CommitOrAbort::Abort(()), CommitOrAbort::Commit))
    })?;
    Ok(match opened {
        CommitOrAbort::Commit(tables) => Some(tables),
        CommitOrAbort::Abort(()) => None,
    })
}

/// Rounds a map size up to whole pages, as LMDB requires. Fails if the size exceeds the address
/// space.
fn map_size(bytes: u64, page_bytes: u32) -> Result<usize, StoreError> {
    let unit = u64::from(page_bytes).max(64 << 10);
    usize::try_from(bytes.next_multiple_of(unit)).map_err(|_| StoreError::Full {
        what: format!("a memory map of {bytes} bytes is more than this board can address"),
    })
}
