//! The LMDB backend. Every commit is fully synced.
//!
//! ```text
//!   DIR/data.mdb        LMDB's pages
//!   DIR/data.mdb.copy   the copy while defragmenting (`copy`); removed if found
//!   DIR/temporary       a temporary file, until it is unlinked right after its creation
//!   DIR/LOCK            held (flock) while the store is open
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
//! - LMDB's own locking is disabled (see `txn_gate`). The first 0.1.0 used it and left
//!   DIR/lock.mdb, which is deleted.
//! - On btrfs, copy-on-write is disabled for the file. Otherwise even deletes would fail on a full
//!   disk.
//! - Kernel readahead is disabled, because lookups are scattered and memory is scarce.

#![allow(unsafe_code)]

mod copy;
mod dir_lock;
mod env;
mod error;
mod txn;
mod txn_gate;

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

use self::dir_lock::{find_lock, take_lock};
use self::env::{OpenEnv, Tables, data_path, map_size};
use self::error::{db_error, disk_full, io_error, is_eio, is_map_full, map_full};
use self::txn::{ReadTxn, TxnError, WriteTxn};
use self::txn_gate::TxnGate;
use super::{Backend, CopyCheck, FileLock, Snapshot, StoreError, TxnBody, Usage};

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

/// `Lmdb::open` only stays `None` if replacing or reopening the file has failed, and that failure
/// is fatal.
const STILL_OPEN: &str = "the database is open";

/// An LMDB database in a directory, which stays locked until this is dropped.
pub struct Lmdb {
    /// Read-locked while a transaction is open. Write-locked to resize the map or replace the file.
    open: RwLock<Option<OpenEnv>>,
    txn_gate: TxnGate,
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
struct EnvGuard<'a>(RwLockReadGuard<'a, Option<OpenEnv>>);

impl Deref for EnvGuard<'_> {
    type Target = OpenEnv;

    fn deref(&self) -> &OpenEnv {
        self.0.as_ref().expect(STILL_OPEN)
    }
}

impl Lmdb {
    /// Opens the database in a directory, which is created if it does not exist.
    pub fn open(dir: &Path, options: &LmdbOptions) -> Result<Lmdb, StoreError> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|error| io_error(dir, "cannot be created", error))?;
        let lock = take_lock(dir)?;

        copy::remove(dir)?;
        // The first 0.1.0 (commit 952b495) left this file behind. Failing to delete it is harmless.
        let _ = fs::remove_file(dir.join("lock.mdb"));

        disable_copy_on_write(dir);
        // Values may be secrets, and older versions did not restrict the file permissions.
        restrict_to_owner(dir);
        restrict_to_owner(&data_path(dir));

        let map_bytes_max = options.map_bytes_max.min(MAP_BYTES_MAX);
        let options = LmdbOptions { map_bytes_max, ..options.clone() };
        let open = OpenEnv::new(dir, &options)?;
        let is_read_only = false;
        let lmdb = Lmdb::new(dir, open, options, is_read_only, Some(lock));

        if is_copy_on_write(&data_path(dir)) {
            lmdb.rewrite_without_cow()?;
        }
        Ok(lmdb)
    }

    /// Replaces a copy-on-write file with a file that is overwritten in place. If there is no space
    /// for both files, the next start tries again.
    fn rewrite_without_cow(&self) -> Result<(), StoreError> {
        let result = copy::make(self).and_then(|()| copy::adopt(self, &mut |_| Ok(())));
        match result {
            Err(StoreError::Full { what }) => {
                log::warn!(
                    "{what}. Until then, deletes fail on a full disk, because btrfs copies the \
                     database on each write"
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

        let Some(open) = OpenEnv::read_only(dir, file.len())? else { return Ok(None) };
        let options = LmdbOptions { headroom_bytes: 0, ..LmdbOptions::default() };
        let is_read_only = true;
        Ok(Some(Lmdb::new(dir, open, options, is_read_only, lock)))
    }

    fn new(
        dir: &Path,
        open: OpenEnv,
        options: LmdbOptions,
        is_read_only: bool,
        lock: Option<FileLock>,
    ) -> Self {
        Lmdb {
            open: RwLock::new(Some(open)),
            txn_gate: TxnGate::default(),
            options,
            is_read_only,
            has_overflowed: AtomicBool::new(false),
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
            Ok(()) => Ok(()),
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

        let used_pages = open.env.info().last_page_number as u64 + 1;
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
        let map_bytes = self.lock_shared().env.info().map_size as u64;
        self.grow_to(map_bytes.saturating_mul(2).min(self.options.map_bytes_max))
    }

    /// Returns false if the map has at least this size already.
    fn grow_to(&self, wanted_bytes: u64) -> Result<bool, StoreError> {
        let exclusive = self.lock_exclusive();
        let open = exclusive.as_ref().expect(STILL_OPEN);

        let map_bytes = open.env.info().map_size as u64;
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
            matches!(self.lock_shared().reader(), Err(heed::Error::Mdb(MdbError::Panic)));
        if !has_panicked {
            return Ok(());
        }

        let mut exclusive = self.lock_exclusive();
        // The old environment must be closed before the file is opened again.
        *exclusive = None;
        *exclusive = Some(OpenEnv::new(&self.dir, &self.options)?);
        Ok(())
    }
}

impl Backend for Lmdb {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        let open = self.lock_shared();
        let guard = self.txn_gate.read();
        let txn = open.reader().map_err(|error| db_error(&self.dir, error))?;

        Ok(Box::new(ReadTxn {
            txn,
            tables: open.tables,
            dir: &self.dir,
            _guard: Some(guard),
            _open: Some(open),
        }))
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
        self.allocate(&self.lock_shared())?;

        if self.map_has_headroom()? { Ok(()) } else { Err(map_full(&self.dir)) }
    }

    fn is_at_capacity(&self) -> Result<bool, StoreError> {
        Ok(self.has_overflowed.load(Ordering::Relaxed) || !self.map_has_headroom()?)
    }

    fn extend_for_clearing(&self) -> Result<(), StoreError> {
        // LMDB writes a list of the freed pages, with up to 8 bytes for each 4 KiB, and may have to
        // rewrite that list within the commit. 1 MiB covers the few other pages.
        let file_bytes = self.usage()?.file_bytes;
        self.grow_to(file_bytes + file_bytes / 128 + (1 << 20))?;
        Ok(())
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
        let open = self.lock_shared();
        let _guard = self.txn_gate.read();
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
