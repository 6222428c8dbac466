//! The clock and the small files of a simulated node, which Solder's storage jobs use as their
//! `Host`.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use solder_base::types::Entry;
use solder_engine::storage::{Host, SmallFile};
use solder_mvcc::store::StoreOutline;
use solder_replica::snapshot::entries_after;
use test_support::sim_disk::SimDisk;

use super::Storage;
use crate::simulator::Micros;
use crate::simulator::database::DatabaseState;

/// An `Instant` cannot be made from a number. Only differences count, so runs still repeat. The
/// offset lets a process start shortly before time 0.
static EPOCH: LazyLock<Instant> = LazyLock::new(|| Instant::now() + Duration::from_secs(1));

pub fn to_instant(local: Micros) -> Instant {
    *EPOCH + Duration::from_micros(local)
}

/// Rounds up, so that a timer never fires early.
pub fn from_instant(instant: Instant) -> Micros {
    instant.saturating_duration_since(*EPOCH).as_nanos().div_ceil(1000) as Micros
}

pub struct SimHost {
    /// The time on the node's own clock.
    pub clock: AtomicU64,
    repairs: OpenFile,
    access: OpenFile,
    database: Arc<DatabaseState>,
    wal_disk: SimDisk,
    /// The entries that the last recheck has read from the WAL.
    pub replayed: Mutex<Vec<Entry>>,
}

impl SimHost {
    pub fn new(storage: &Storage, local: Micros) -> SimHost {
        let open =
            |file: &Arc<StoredFile>| OpenFile { stored: file.clone(), wanted: Mutex::default() };
        SimHost {
            clock: AtomicU64::new(local),
            repairs: open(&storage.repairs_file),
            access: open(&storage.access_file),
            database: storage.database.state.clone(),
            wal_disk: storage.wal_disk.clone(),
            replayed: Mutex::default(),
        }
    }
}

impl Host for SimHost {
    fn now(&self) -> Instant {
        to_instant(self.clock.load(Relaxed))
    }

    fn repairs_file(&self) -> &dyn SmallFile {
        &self.repairs
    }

    fn access_file(&self) -> &dyn SmallFile {
        &self.access
    }

    fn database_version(&self) -> Option<String> {
        Some(self.database.version.load(Relaxed).to_string())
    }

    fn forget_crashes(&self) {}

    fn entries_after(&self, database: &StoreOutline) -> Option<Vec<Entry>> {
        let entries = entries_after(&mut self.wal_disk.clone(), database)?;
        self.replayed.lock().unwrap().clone_from(&entries);
        Some(entries)
    }
}

/// A small file on a node's disk. Each change is atomic and durable.
#[derive(Default)]
pub struct StoredFile {
    content: Mutex<Option<String>>,
    pub is_read_only: AtomicBool,
}

impl StoredFile {
    pub fn copy(&self) -> Arc<StoredFile> {
        let content = Mutex::new(self.content.lock().unwrap().clone());
        Arc::new(StoredFile { content, is_read_only: AtomicBool::new(false) })
    }

    fn replace(&self, content: Option<String>) -> io::Result<()> {
        if self.is_read_only.load(Relaxed) {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        *self.content.lock().unwrap() = content;
        Ok(())
    }
}

struct OpenFile {
    stored: Arc<StoredFile>,
    wanted: Mutex<Option<String>>,
}

impl SmallFile for OpenFile {
    fn read(&self) -> Option<String> {
        self.stored.content.lock().unwrap().clone()
    }

    fn set(&self, content: &str) {
        *self.wanted.lock().unwrap() = Some(content.to_owned());
    }

    fn wanted(&self) -> Option<String> {
        self.wanted.lock().unwrap().clone()
    }

    fn save(&self) -> io::Result<()> {
        match self.wanted() {
            Some(content) => self.stored.replace(Some(content)),
            None => Ok(()),
        }
    }

    fn remove(&self) -> io::Result<()> {
        self.stored.replace(None)
    }
}
