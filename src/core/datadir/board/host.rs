//! Gives the engine's storage jobs this board's clock and small files.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::{fs, io};

use solder_base::types::Entry;
use solder_engine::storage::repair_log::RepairLog;
use solder_engine::storage::saved_access::AccessRules;
use solder_engine::storage::{Host, SmallFile};
use solder_mvcc::store::StoreOutline;
use solder_replica::snapshot::entries_after;
use solder_wal::WalDirectory;

use super::record::{ACCESS, REPAIRS, RememberedFile};
use super::store_crashes;

pub struct BoardHost {
    data_dir: PathBuf,
    pub repairs: Arc<RememberedFile>,
    pub access: Arc<RememberedFile>,
}

impl BoardHost {
    pub fn new(data_dir: &Path) -> Arc<BoardHost> {
        Arc::new(BoardHost {
            data_dir: data_dir.to_owned(),
            repairs: Arc::new(RememberedFile::new(REPAIRS.file(data_dir))),
            access: Arc::new(RememberedFile::new(ACCESS.file(data_dir))),
        })
    }
}

impl Host for BoardHost {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn repairs_file(&self) -> &dyn SmallFile {
        &*self.repairs
    }

    fn access_file(&self) -> &dyn SmallFile {
        &*self.access
    }

    /// The size and the modification time.
    fn database_version(&self) -> Option<String> {
        let file = fs::metadata(self.data_dir.join("db/data.mdb")).ok()?;
        Some(format!("{} {}.{:09}", file.len(), file.mtime(), file.mtime_nsec()))
    }

    fn forget_crashes(&self) {
        store_crashes::forget(&self.data_dir);
    }

    fn entries_after(&self, database: &StoreOutline) -> Option<Vec<Entry>> {
        entries_after(&mut WalDirectory::open_read_only(self.data_dir.join("wal")).ok()?, database)
    }
}

impl SmallFile for RememberedFile {
    fn read(&self) -> Option<String> {
        self.file.read().ok()?
    }

    fn set(&self, content: &str) {
        RememberedFile::set(self, content);
    }

    fn wanted(&self) -> Option<String> {
        RememberedFile::wanted(self)
    }

    fn save(&self) -> io::Result<()> {
        Ok(RememberedFile::save(self)?)
    }

    fn remove(&self) -> io::Result<()> {
        Ok(self.file.remove()?)
    }
}

/// Reads the saved access rules of a server that may be running.
pub fn read_access_rules(data_dir: &Path) -> Option<AccessRules> {
    AccessRules::read(&RememberedFile::new(ACCESS.file(data_dir)))
}

/// Whether the server has found damage that it has not repaired, or keeps crashing in the store.
pub fn has_recorded_damage(data_dir: &Path) -> bool {
    let incarnation = super::incarnation(data_dir).unwrap_or_default();
    let record = RepairLog::load(BoardHost::new(data_dir), incarnation).get();
    record.store.is_some() || record.wal.is_some() || store_crashes::keeps_crashing(data_dir)
}
