//! The database under a node's store. It survives crashes, and can be made to fail.
//!
//! This is part of the cluster simulator. Solder's store keeps its data in a `Backend`, which is
//! LMDB on a real board. A simulated node usually gets an in-memory backend instead.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use solder_mvcc::store::{
    Backend, CheckSource, CopyCheck, Inspection, Lmdb, LmdbOptions, Snapshot, StoreError, TxnBody,
    Usage,
};
use tempfile::TempDir;
use test_support::store::SimBackend;

pub struct Database {
    rows: Rows,
    /// Shared with the open [`FaultyBackend`].
    pub state: Arc<DatabaseState>,
}

#[derive(Default)]
pub struct DatabaseState {
    /// Every write fails with [`StoreError::Full`].
    is_full: AtomicBool,
    /// The same happens once the rows have this size.
    map_bytes: u64,
    /// Every write fails with [`StoreError::Io`].
    pub is_read_only: AtomicBool,
    /// Every read fails with [`StoreError::Corrupt`], although the rows are intact.
    pub is_unreadable: AtomicBool,
    /// Counts the changes of the file.
    pub version: AtomicU64,
}

enum Rows {
    InMemory(SimBackend),
    Lmdb(TempDir),
}

impl Database {
    pub fn in_memory(map_bytes: u64) -> Database {
        Database::new(Rows::InMemory(SimBackend::new()), map_bytes)
    }

    /// Uses the real LMDB, on a RAM disk if there is one.
    pub fn lmdb() -> Database {
        let ram_disk = Path::new("/dev/shm");
        let dir = if ram_disk.is_dir() { TempDir::new_in(ram_disk) } else { TempDir::new() };
        Database::new(Rows::Lmdb(dir.unwrap()), u64::MAX)
    }

    fn new(rows: Rows, map_bytes: u64) -> Database {
        Database { rows, state: Arc::new(DatabaseState { map_bytes, ..DatabaseState::default() }) }
    }

    /// Copies the current contents. Returns `None` for LMDB, whose files may be in use.
    pub fn try_clone(&self) -> Option<Database> {
        let Rows::InMemory(backend) = &self.rows else { return None };
        let copy = Database::new(Rows::InMemory(backend.copy()), self.state.map_bytes);
        copy.state.version.store(self.state.version.load(Relaxed), Relaxed);
        Some(copy)
    }

    /// Flips a bit in each copy of `value` in LMDB's file. LMDB does not interpret values, so this
    /// cannot crash it. Returns whether there was a copy.
    pub fn damage_value(&self, value: &[u8]) -> bool {
        let Rows::Lmdb(dir) = &self.rows else { panic!("the database is in memory") };
        let path = dir.path().join("data.mdb");
        let content = fs::read(&path).unwrap();
        let file = OpenOptions::new().write(true).open(path).unwrap();

        let offsets: Vec<_> = memchr::memmem::find_iter(&content, value).collect();
        for &offset in &offsets {
            file.write_all_at(&[content[offset] ^ 1], offset as u64).unwrap();
        }
        !offsets.is_empty()
    }

    /// The rows, for damaging them.
    pub fn rows(&self) -> &SimBackend {
        let Rows::InMemory(backend) = &self.rows else { panic!("the database uses LMDB") };
        backend
    }

    pub fn is_full(&self) -> bool {
        self.state.is_full.load(Relaxed)
    }

    pub fn set_full(&self, is_full: bool) {
        self.state.is_full.store(is_full, Relaxed);
    }

    /// Opens the database. The backend from the previous call must have been dropped.
    pub fn open(&self) -> Result<Arc<dyn Backend>, StoreError> {
        let state = self.state.clone();
        match &self.rows {
            Rows::InMemory(backend) => {
                Ok(Arc::new(FaultyBackend { inner: backend.clone(), state }))
            }
            Rows::Lmdb(dir) => {
                // The headroom is disk space that is preallocated beyond the data. The stores are
                // tiny, and the kernel would zero the default headroom in each run.
                let options = LmdbOptions {
                    map_bytes: 64 << 20,
                    headroom_bytes: 256 << 10,
                    ..LmdbOptions::default()
                };
                Ok(Arc::new(FaultyBackend { inner: Lmdb::open(dir.path(), &options)?, state }))
            }
        }
    }
}

/// Wraps a backend, and fails as its [`DatabaseState`] says.
struct FaultyBackend<B> {
    inner: B,
    state: Arc<DatabaseState>,
}

impl<B: Backend> FaultyBackend<B> {
    fn check_readable(&self) -> Result<(), StoreError> {
        if self.state.is_unreadable.load(Relaxed) {
            return Err(StoreError::Corrupt { what: "a simulated read has failed".into() });
        }
        Ok(())
    }

    fn check_writable(&self) -> Result<(), StoreError> {
        if self.state.is_read_only.load(Relaxed) {
            let error = io::ErrorKind::ReadOnlyFilesystem.into();
            return Err(StoreError::Io { what: "the simulated disk".into(), error });
        }
        if self.state.is_full.load(Relaxed) {
            return Err(StoreError::Full { what: "the simulated disk".into() });
        }
        Ok(())
    }

    fn check_space(&self) -> Result<(), StoreError> {
        self.check_writable()?;
        if self.is_at_capacity()? {
            return Err(StoreError::Full { what: "the simulated map".into() });
        }
        Ok(())
    }

    fn changed(&self, result: Result<(), StoreError>) -> Result<(), StoreError> {
        self.state.version.fetch_add(u64::from(result.is_ok()), Relaxed);
        result
    }
}

impl<B: Backend> Backend for FaultyBackend<B> {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        self.check_readable()?;
        self.inner.read()
    }

    fn inspect(&self, source: CheckSource) -> Result<Box<dyn Inspection + '_>, StoreError> {
        self.check_readable()?;
        self.inner.inspect(source)
    }

    fn is_at_capacity(&self) -> Result<bool, StoreError> {
        let map_bytes = self.state.map_bytes;
        Ok(map_bytes < u64::MAX && self.inner.usage()?.used_bytes >= map_bytes)
    }

    fn as_lmdb(&self) -> Option<&Lmdb> {
        self.inner.as_lmdb()
    }

    /// Fails only after the body has run, so that the transaction has changes to abort.
    fn write(&self, body: &mut TxnBody<'_>) -> Result<(), StoreError> {
        let mut space = self.check_space();
        self.changed(self.inner.write(&mut |txn| {
            body(txn)?;
            std::mem::replace(&mut space, Ok(()))
        }))
    }

    fn reserve_space(&self) -> Result<(), StoreError> {
        self.check_space()?;
        self.inner.reserve_space()
    }

    fn usage(&self) -> Result<Usage, StoreError> {
        self.inner.usage()
    }

    /// Writes a copy without unused pages next to the database, which needs free space.
    /// `adopt_copy` then only replaces the database with that copy.
    fn make_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        self.check_space()?;
        self.inner.make_copy(check)
    }

    fn adopt_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        self.changed(self.inner.adopt_copy(check))
    }

    fn replace(&self, fill: &mut TxnBody<'_>) -> Result<(), StoreError> {
        self.check_writable()?;
        self.changed(self.inner.replace(fill))
    }

    fn has_set_aside(&self) -> bool {
        self.inner.has_set_aside()
    }

    fn discard_set_aside(&self) -> Result<(), StoreError> {
        self.inner.discard_set_aside()
    }

    fn erase(&self) -> Result<(), StoreError> {
        self.changed(self.inner.erase())
    }
}
