//! The LMDB backend. Every commit is fully synced.
//!
//! ```text
//!   DIR/data.mdb           LMDB's pages
//!   DIR/data.mdb.copy      a file that will replace it (`copy`); removed if found
//!   DIR/data.mdb.damaged   the file that a repair has set aside (`damage::set_aside`)
//!   DIR/salvaged/          the replacement of a damaged file; removed if found
//!   DIR/temporary          a temporary file, until it is unlinked right after its creation
//!   DIR/LOCK               held (flock) while the store is open
//! ```
//!
//! LMDB reads the file through a memory *map*, whose size limits the size of the database.
//!
//! - NOSYNC, NOMETASYNC and WRITEMAP are never used, because a power failure could then corrupt the
//!   file.
//! - The map is only resized, and the file only replaced, while no transaction is open. To enforce
//!   this, every transaction holds a read lock on `open`.
//! - Read transactions are not tied to threads (NOTLS), so any thread can open one.
//! - Disk blocks are preallocated (`headroom_bytes`), so that a full disk is detected before a
//!   commit. During a commit, LMDB would see a short write and report it as EIO.
//! - LMDB's own locking is disabled (see `txn_lock`).
//! - On btrfs, copy-on-write is disabled for the file. Otherwise even deletes would fail on a full
//!   disk.
//! - Kernel readahead is disabled, because lookups are scattered and memory is scarce.

#![allow(unsafe_code)]

mod copy;
mod dir_lock;
mod env;
mod error;
mod txn;
mod txn_lock;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::ops::Deref;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use heed::MdbError;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;
use solder_base::system::{disable_copy_on_write, is_copy_on_write, restrict_to_owner};
use solder_base::types::limits;

pub(super) use self::dir_lock::find_lock;
use self::dir_lock::take_lock;
pub(super) use self::env::data_path;
use self::env::{OpenEnv, Tables, map_size};
pub(super) use self::error::{db_error, io_error};
use self::error::{disk_full, is_eio, is_map_full, map_full};
use self::txn::{ReadTxn, TxnError, WriteTxn};
pub(super) use self::txn_lock::{ReadGuard, TxnLock};
use super::damage::pages::LiveInspection;
use super::damage::set_aside;
use super::state::migrate;
use super::{
    Backend, CheckSource, CopyCheck, FileLock, Inspection, Snapshot, StoreError, Table, TxnBody,
    Usage,
};

/// How the database is opened.
#[derive(Clone, Debug)]
pub struct LmdbOptions {
    /// The initial size of the map, in address space. It doubles when it is full.
    pub map_bytes: u64,
    /// The largest size of the map. On a 32-bit board it is at most `MAP_BYTES_MAX`.
    pub map_bytes_max: u64,
    /// The disk space to preallocate beyond the pages in use. It should be at least twice the
    /// store's limit on unflushed changes (`pending_bytes_max`).
    pub headroom_bytes: u64,
}

impl Default for LmdbOptions {
    fn default() -> LmdbOptions {
        let map_bytes_max = MAP_BYTES_MAX.min(16 << 30);
        LmdbOptions { map_bytes: 64 << 20, map_bytes_max, headroom_bytes: 8 << 20 }
    }
}

/// The maximum map size. A 32-bit board has 2 or 3 GiB of fragmented address space, and LMDB's file
/// offsets end at 2 GiB there. If the database outgrew what the board can map, Solder would fail at
/// every start.
const MAP_BYTES_MAX: u64 = if usize::BITS == 32 { 1 << 30 } else { 1 << 46 };

/// No row is longer than the largest command, with a record's other fields.
pub(super) const VALUE_BYTES_MAX: usize = limits::LARGE_COMMAND_BYTES_MAX + 4096;

pub(super) const NOT_POISONED: &str = "the lock is not poisoned";

/// An LMDB database in a directory, which stays locked until this is dropped.
pub struct Lmdb {
    /// Read-locked while a transaction is open. Write-locked to resize the map or replace the file.
    /// `None`: the file is damaged, or reopening it has failed.
    open: RwLock<Option<OpenEnv>>,
    pub(super) txn_lock: TxnLock,
    options: LmdbOptions,
    is_read_only: bool,
    /// The last write has failed because the map has its maximum size.
    has_overflowed: AtomicBool,
    dir: PathBuf,
    /// Released last, after LMDB has been closed. `None`: the file system is read-only and has no
    /// lock file.
    _lock: Option<FileLock>,
}

/// A read guard that keeps the environment from being resized or closed.
pub(super) struct EnvGuard<'a>(RwLockReadGuard<'a, Option<OpenEnv>>);

impl Deref for EnvGuard<'_> {
    type Target = OpenEnv;

    fn deref(&self) -> &OpenEnv {
        self.0.as_ref().expect("`lock_shared` has checked it")
    }
}

impl Lmdb {
    /// Opens the database in a directory, which is created if it does not exist.
    pub fn open(dir: &Path, options: &LmdbOptions) -> Result<Lmdb, StoreError> {
        let lmdb = Lmdb::lock_only(dir, options)?;
        let path = data_path(dir);

        if path.try_exists().map_err(|error| io_error(&path, "cannot be read", error))? {
            *lmdb.lock_exclusive() = Some(OpenEnv::new(dir, &lmdb.options)?);
        } else if lmdb.has_set_aside() {
            return Err(StoreError::corrupt(format!("{} is missing", path.display())));
        } else {
            copy::install(&lmdb, &mut |_| Ok(()))?;
        }
        Ok(lmdb)
    }

    /// Locks the directory without reading its database, for `Store::damaged`. Reads and writes
    /// fail until the database is replaced.
    pub fn lock_only(dir: &Path, options: &LmdbOptions) -> Result<Lmdb, StoreError> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|error| io_error(dir, "cannot be created", error))?;
        let lock = take_lock(dir)?;

        copy::remove(dir)?;
        set_aside::remove_salvaged(dir)?;
        migrate::remove_lock_file(dir);

        disable_copy_on_write(dir);
        // Values may be secrets, and existing files may have other permissions.
        restrict_to_owner(dir);
        restrict_to_owner(&data_path(dir));

        let map_bytes_max = options.map_bytes_max.min(MAP_BYTES_MAX);
        let options = LmdbOptions { map_bytes_max, ..options.clone() };
        let is_read_only = false;
        Ok(Lmdb::new(dir, None, options, is_read_only, Some(lock)))
    }

    /// Like `lock_only`, for a database that will not be replaced. Does not touch the directory.
    pub fn closed(dir: &Path) -> Lmdb {
        let is_read_only = true;
        Lmdb::new(dir, None, LmdbOptions::default(), is_read_only, None)
    }

    /// Opens the database read-only. This works on a read-only file system.
    pub fn open_read_only(dir: &Path) -> Result<Lmdb, StoreError> {
        let lock = find_lock(dir)?;
        let open = OpenEnv::read_only(dir)?;
        let options = LmdbOptions { headroom_bytes: 0, ..LmdbOptions::default() };
        let is_read_only = true;
        Ok(Lmdb::new(dir, Some(open), options, is_read_only, lock))
    }

    fn new(
        dir: &Path,
        open: Option<OpenEnv>,
        options: LmdbOptions,
        is_read_only: bool,
        lock: Option<FileLock>,
    ) -> Self {
        Lmdb {
            open: RwLock::new(open),
            txn_lock: TxnLock::default(),
            options,
            is_read_only,
            has_overflowed: AtomicBool::new(false),
            dir: dir.to_path_buf(),
            _lock: lock,
        }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn options(&self) -> &LmdbOptions {
        &self.options
    }

    pub(super) fn lock_shared(&self) -> Result<EnvGuard<'_>, StoreError> {
        let open = self.open.read().expect(NOT_POISONED);
        if open.is_none() {
            let error = io::Error::other("the database is closed");
            return Err(io_error(&self.dir, "cannot be used", error));
        }
        Ok(EnvGuard(open))
    }

    fn read_txn(&self) -> Result<ReadTxn<'_>, StoreError> {
        let open = self.lock_shared()?;
        let guard = self.txn_lock.read();
        let oldest = open.header().commit;
        let txn = open.reader().map_err(|error| db_error(&self.dir, error))?;

        // A commit becomes visible just before its header is recorded.
        let commit = txn.id() as u64;
        if commit != oldest && !(oldest..=open.header().commit + 1).contains(&commit) {
            return Err(open.file().damage("its header changed"));
        }
        Ok(ReadTxn { txn, tables: open.tables, dir: &self.dir, _guard: guard, open })
    }

    /// Waits until no transaction is open, and prevents new ones.
    fn lock_exclusive(&self) -> RwLockWriteGuard<'_, Option<OpenEnv>> {
        self.open.write().expect(NOT_POISONED)
    }

    /// Runs `work` in one write transaction and commits it. A commit that fails with EIO on a
    /// nearly full disk is reported as `Full`, which the caller may retry.
    fn try_write(&self, work: &mut TxnBody<'_>) -> Result<(), TxnError> {
        let open = self.lock_shared()?;
        // If no more space can be allocated, the transaction may still find enough in free pages.
        match self.allocate(&open) {
            Ok(()) | Err(StoreError::Full { .. }) => {}
            Err(error) => return Err(error.into()),
        }

        let _guard = self.txn_lock.write();
        open.header().check_unchanged(&open.file())?;
        let txn = open.env.write_txn().map_err(|error| db_error(&self.dir, error))?;
        let mut writing =
            WriteTxn { txn, tables: &open.tables, dir: &self.dir, map_is_full: false };
        // Dropping the transaction, here or below, aborts it.
        work(&mut writing).map_err(|error| TxnError { error, map_is_full: writing.map_is_full })?;

        match writing.txn.commit() {
            Ok(()) => Ok(open.on_commit()?),
            // Retrying is safe even if it was a sync that failed. All earlier commits are already
            // synced, and the retry rewrites everything in this transaction.
            Err(heed::Error::Io(error)) if is_eio(&error) && self.is_disk_full(&open)? => {
                Err(disk_full(&self.dir).into())
            }
            Err(error) => Err(TxnError {
                map_is_full: is_map_full(&error),
                error: db_error(&self.dir, error),
            }),
        }
    }

    /// Allocates the blocks that the next transactions may write.
    fn allocate(&self, open: &OpenEnv) -> Result<(), StoreError> {
        let headroom_bytes = self.options.headroom_bytes;
        if headroom_bytes == 0 {
            return Ok(());
        }

        let used_pages = open.header().last_page + 1;
        let used_bytes = used_pages * u64::from(open.page_bytes);
        let wanted_bytes = used_bytes + headroom_bytes;

        // Only allocate once half of the headroom is used, not for every page.
        let allocated_bytes = open.allocated_bytes.load(Ordering::Relaxed);
        if allocated_bytes >= wanted_bytes - headroom_bytes / 2 {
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
        let stats = fstatvfs(&open.data)
            .map_err(|error| io_error(&self.dir, "cannot be inspected", error.into()))?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }

    fn map_has_headroom(&self) -> Result<bool, StoreError> {
        let Usage { used_bytes, capacity_bytes, .. } = self.usage()?;
        Ok(used_bytes + self.options.headroom_bytes <= capacity_bytes)
    }

    /// Doubles the map. Returns false if it is already at its maximum size.
    fn grow(&self) -> Result<bool, StoreError> {
        let exclusive = self.lock_exclusive();
        let Some(open) = exclusive.as_ref() else { return Ok(false) };

        let map_bytes = open.env.info().map_size as u64;
        let wanted_bytes = map_bytes.saturating_mul(2).min(self.options.map_bytes_max);
        let larger = map_size(wanted_bytes, open.page_bytes)?;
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
        let has_panicked =
            matches!(self.lock_shared()?.reader(), Err(heed::Error::Mdb(MdbError::Panic)));
        if !has_panicked {
            return Ok(());
        }
        self.reopen()
    }

    /// Unmaps the file. Reads and writes fail until it is opened again.
    pub(super) fn close(&self) {
        *self.lock_exclusive() = None;
    }

    pub(super) fn reopen(&self) -> Result<(), StoreError> {
        let mut exclusive = self.lock_exclusive();
        // The old environment must be closed before the file is opened again.
        *exclusive = None;
        *exclusive = Some(OpenEnv::new(&self.dir, &self.options)?);
        Ok(())
    }
}

impl Backend for Lmdb {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        Ok(Box::new(self.read_txn()?))
    }

    fn inspect(&self, source: CheckSource) -> Result<Box<dyn Inspection + '_>, StoreError> {
        Ok(Box::new(LiveInspection::new(self, source)?))
    }

    fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Runs `work` in a transaction. If the map is full, doubles the map and runs `work` again,
    /// until the map has its maximum size.
    fn write(&self, work: &mut TxnBody<'_>) -> Result<(), StoreError> {
        self.has_overflowed.store(false, Ordering::Relaxed);
        loop {
            let Err(TxnError { error, map_is_full }) = self.try_write(work) else { return Ok(()) };

            // If the disk is full, a larger map would not help, and only use up address space.
            if map_is_full {
                let has_grown = self.grow()?;
                if has_grown {
                    continue;
                }
                self.has_overflowed.store(true, Ordering::Relaxed);
            }

            if matches!(error, StoreError::Full { .. }) {
                self.reopen_after_panic()?;
            }
            return Err(error);
        }
    }

    /// Fails with `Full` unless both the disk and the largest allowed map have space for the
    /// headroom.
    fn reserve_space(&self) -> Result<(), StoreError> {
        self.allocate(&*self.lock_shared()?)?;

        if self.map_has_headroom()? { Ok(()) } else { Err(map_full(&self.dir)) }
    }

    fn is_at_capacity(&self) -> Result<bool, StoreError> {
        Ok(self.has_overflowed.load(Ordering::Relaxed) || !self.map_has_headroom()?)
    }

    fn temporary_file(&self) -> io::Result<File> {
        // Not all file systems support `O_TMPFILE`.
        let path = self.dir.join("temporary");
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);

        let file = options.open(&path)?;
        fs::remove_file(&path)?;
        Ok(file)
    }

    fn usage(&self) -> Result<Usage, StoreError> {
        let txn = self.read_txn()?;
        let open = &txn.open;

        let mut pages = open.header().main.pages;
        for table in Table::ALL {
            pages = pages.saturating_add(txn.pages(table)?);
        }
        let used_bytes = pages.saturating_mul(open.page_bytes.into());

        // A wrong size would raise the `NoSpace` alarm for the whole cluster.
        let file_bytes = open.file().bytes()?;
        if used_bytes > file_bytes {
            return Err(open.file().damage("its tables are larger than the file"));
        }
        Ok(Usage {
            page_bytes: open.page_bytes,
            word_bits: usize::BITS,
            file_bytes,
            used_bytes,
            capacity_bytes: self.options.map_bytes_max,
        })
    }

    fn is_copy_on_write(&self) -> bool {
        is_copy_on_write(&data_path(&self.dir))
    }

    fn make_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        copy::make(self, check)
    }

    fn adopt_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        copy::adopt(self, check)
    }

    fn replace(&self, fill: &mut TxnBody<'_>) -> Result<(), StoreError> {
        copy::install(self, fill)
    }

    fn as_lmdb(&self) -> Option<&Lmdb> {
        Some(self)
    }

    fn has_set_aside(&self) -> bool {
        set_aside::path(&self.dir).exists()
    }

    fn discard_set_aside(&self) -> Result<(), StoreError> {
        set_aside::discard(&self.dir).map_err(|error| db_error(&self.dir, error.into()))
    }

    fn erase(&self) -> Result<(), StoreError> {
        self.close();
        set_aside::erase(&self.dir).map_err(|error| db_error(&self.dir, error.into()))
    }
}
