//! The database under a node's store. It survives crashes, and can be made to run out of space.
//!
//! This is part of the cluster simulator. Solder's store keeps its data in a `Backend`, which is
//! LMDB on a real board. A simulated node usually gets an in-memory backend instead.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use solder_mvcc::store::{
    Backend, CheckSource, CopyCheck, Inspection, Lmdb, LmdbOptions, Snapshot, StoreError, TxnBody,
    Usage,
};
use tempfile::TempDir;
use test_support::store::SimBackend;

pub struct Database {
    engine: Engine,
    /// Shared with the open [`FaultyBackend`].
    is_full: Arc<AtomicBool>,
}

enum Engine {
    InMemory(SimBackend),
    Lmdb(TempDir),
}

impl Database {
    pub fn in_memory() -> Database {
        Database::new(Engine::InMemory(SimBackend::new()))
    }

    /// Uses the real LMDB, on a RAM disk if there is one.
    pub fn lmdb() -> Database {
        let ram_disk = Path::new("/dev/shm");
        let dir = if ram_disk.is_dir() { TempDir::new_in(ram_disk) } else { TempDir::new() };
        Database::new(Engine::Lmdb(dir.unwrap()))
    }

    fn new(engine: Engine) -> Database {
        Database { engine, is_full: Arc::default() }
    }

    /// Copies the current contents. Returns `None` for LMDB, whose files may be in use.
    pub fn try_clone(&self) -> Option<Database> {
        match &self.engine {
            Engine::InMemory(backend) => Some(Database::new(Engine::InMemory(backend.copy()))),
            Engine::Lmdb(_) => None,
        }
    }

    /// The rows, for damaging them.
    pub fn rows(&self) -> &SimBackend {
        let Engine::InMemory(backend) = &self.engine else { panic!("the database uses LMDB") };
        backend
    }

    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// While the database is full, every write fails with [`StoreError::Full`].
    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Opens the database. The backend from the previous call must have been dropped.
    pub fn open(&self) -> Result<Arc<dyn Backend>, StoreError> {
        let is_full = self.is_full.clone();
        match &self.engine {
            Engine::InMemory(backend) => {
                Ok(Arc::new(FaultyBackend { inner: backend.clone(), is_full }))
            }
            Engine::Lmdb(dir) => {
                // The headroom is disk space that is preallocated beyond the data. The stores are
                // tiny, and the kernel would zero the default headroom in each run.
                let options = LmdbOptions {
                    map_bytes: 64 << 20,
                    headroom_bytes: 256 << 10,
                    ..LmdbOptions::default()
                };
                Ok(Arc::new(FaultyBackend { inner: Lmdb::open(dir.path(), &options)?, is_full }))
            }
        }
    }
}

/// Wraps a backend, and fails every operation that needs space while `is_full` is set.
struct FaultyBackend<B> {
    inner: B,
    is_full: Arc<AtomicBool>,
}

impl<B> FaultyBackend<B> {
    fn check_space(&self) -> Result<(), StoreError> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(StoreError::Full { what: "the simulated disk".into() });
        }
        Ok(())
    }
}

impl<B: Backend> Backend for FaultyBackend<B> {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        self.inner.read()
    }

    fn inspect(&self, source: CheckSource) -> Result<Box<dyn Inspection + '_>, StoreError> {
        self.inner.inspect(source)
    }

    /// Fails only after the body has run, so that the transaction has changes to abort.
    fn write(&self, body: &mut TxnBody<'_>) -> Result<(), StoreError> {
        self.inner.write(&mut |txn| {
            body(txn)?;
            self.check_space()
        })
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
        self.inner.adopt_copy(check)
    }

    fn replace(&self, fill: &mut TxnBody<'_>) -> Result<(), StoreError> {
        self.check_space()?;
        self.inner.replace(fill)
    }

    fn has_set_aside(&self) -> bool {
        self.inner.has_set_aside()
    }

    fn discard_set_aside(&self) -> Result<(), StoreError> {
        self.inner.discard_set_aside()
    }

    fn erase(&self) -> Result<(), StoreError> {
        self.inner.erase()
    }
}
