//! The database of a board, with its faults. It is a simulated one in memory, or LMDB on a RAM
//! disk.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use solder_core::store::{
    Backend, CopyCheck, Lmdb, LmdbOptions, SimBackend, Snapshot, StoreError, TxnBody, Usage,
};
use tempfile::TempDir;

/// The part of a board's store that survives a power cut.
pub(super) struct Database {
    medium: Medium,
    full: Arc<AtomicBool>,
}

enum Medium {
    SimBackend(SimBackend),
    Lmdb(TempDir),
}

impl Database {
    pub(super) fn new(lmdb: bool) -> Database {
        let medium =
            if lmdb { Medium::Lmdb(on_ram_disk()) } else { Medium::SimBackend(SimBackend::new()) };
        Database { medium, full: Arc::default() }
    }

    /// A copy of the current content. `None` for LMDB, because its files may be written at the same
    /// time.
    pub(super) fn copy(&self) -> Option<Database> {
        match &self.medium {
            Medium::SimBackend(twin) => {
                Some(Database { medium: Medium::SimBackend(twin.copy()), full: Arc::default() })
            }
            Medium::Lmdb(_) => None,
        }
    }

    /// While `full` is set, every transaction fails for lack of space.
    pub(super) fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::Relaxed);
    }

    /// Opens what is in the database after a restart. The LMDB environment of the previous start
    /// must have been dropped.
    pub(super) fn open(&self) -> Result<Arc<dyn Backend>, StoreError> {
        let full = self.full.clone();
        Ok(match &self.medium {
            Medium::SimBackend(twin) => Arc::new(Faulty { inner: twin.clone(), full }),
            Medium::Lmdb(directory) => {
                // The kernel zeroes the headroom of every new database, and these stores are tiny.
                let options = LmdbOptions {
                    map_bytes: 64 << 20,
                    headroom_bytes: 256 << 10,
                    ..LmdbOptions::default()
                };
                Arc::new(Faulty { inner: Lmdb::open(directory.path(), &options)?, full })
            }
        })
    }
}

fn on_ram_disk() -> TempDir {
    let ram = Path::new("/dev/shm");
    let directory = if ram.is_dir() { TempDir::new_in(ram) } else { TempDir::new() };
    directory.expect("a temporary directory can be made")
}

/// A backend that can run a transaction and then fail instead of committing it.
struct Faulty<B> {
    inner: B,
    full: Arc<AtomicBool>,
}

fn full() -> StoreError {
    StoreError::Full { what: "the simulated disk".into() }
}

impl<B: Backend> Backend for Faulty<B> {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        self.inner.read()
    }

    fn write(&self, work: &mut TxnBody<'_>) -> Result<(), StoreError> {
        let full = self.full.load(Ordering::Relaxed);
        self.inner.write(&mut |transaction| {
            work(transaction)?;
            if full { Err(self::full()) } else { Ok(()) }
        })
    }

    fn reserve_space(&self) -> Result<(), StoreError> {
        match self.full.load(Ordering::Relaxed) {
            true => Err(full()),
            false => self.inner.reserve_space(),
        }
    }

    fn usage(&self) -> Result<Usage, StoreError> {
        self.inner.usage()
    }

    fn make_copy(&self) -> Result<(), StoreError> {
        match self.full.load(Ordering::Relaxed) {
            true => Err(full()),
            false => self.inner.make_copy(),
        }
    }

    fn adopt_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        self.inner.adopt_copy(check)
    }
}
