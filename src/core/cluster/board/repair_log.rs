//! The record of damage and repairs in `past/repair.toml`, which all threads share. The file exists
//! only on a board that has had damage. A repair continues if the file cannot be written.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use solder_mvcc::store::Store;

use super::record::{REPAIRS, RememberedFile};

/// For how many hours of uptime a repair is reported.
const WARNING_HOURS: u32 = 24;

/// Repairs of different parts within this time count as one, because they have one cause.
const EVENT_DURATION: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RepairRecord {
    /// The record is void in any other data directory.
    incarnation: String,
    /// The number of separate events that were repaired.
    pub(crate) repairs: u32,
    /// The parts that the last event has damaged.
    pub(crate) repaired: BTreeSet<String>,
    pub(crate) warning_hours_left: u32,
    /// This member's CORRUPT alarm is about a store that has been replaced.
    pub(crate) clears_alarm: bool,
    /// The database that was set aside is left for an operator.
    pub(crate) keeps_set_aside: bool,
    /// Damage that is not repaired yet.
    pub(crate) wal: Option<String>,
    pub(crate) store: Option<StoreDamage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreDamage {
    pub(crate) what: String,
    pub(crate) evidence: Evidence,
    /// The size and modification time of the database, to which nothing writes any more.
    file_version: Option<String>,
}

/// How the damage of a store has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Evidence {
    /// A check or a read has failed, or the store keeps crashing. A check that passes refutes it.
    #[serde(alias = "crashes")]
    Check,
    /// The data differs from the majority's. The majority may be wrong, so the file is kept.
    Comparison,
}

pub(crate) struct RepairLog {
    pub(crate) file: Arc<RememberedFile>,
    /// The problem with a small file that this start could not read or repair.
    pub(crate) unrepaired_file: OnceLock<String>,
    database: PathBuf,
    record: Mutex<RepairRecord>,
    /// When this process last counted an event.
    counted_at: Mutex<Option<Instant>>,
}

/// Whether the server has found damage that it has not repaired, or keeps crashing in the store.
pub fn has_recorded_damage(data_dir: &Path) -> bool {
    let record = RepairLog::load(data_dir, super::incarnation(data_dir).unwrap_or_default()).get();
    record.store.is_some() || record.wal.is_some() || super::store_crashes::keeps_crashing(data_dir)
}

impl RepairLog {
    pub(crate) fn load(data_dir: &Path, incarnation: u64) -> RepairLog {
        let file = REPAIRS.file(data_dir);
        let incarnation = format!("{incarnation:x}");
        let record = file
            .load_toml::<RepairRecord>()
            .unwrap_or_default()
            .filter(|record| record.incarnation == incarnation)
            .unwrap_or(RepairRecord { incarnation, ..RepairRecord::default() });

        let database = data_dir.join("db/data.mdb");
        RepairLog {
            file: Arc::new(RememberedFile::new(file)),
            unrepaired_file: OnceLock::new(),
            database,
            record: Mutex::new(record),
            counted_at: Mutex::default(),
        }
    }

    pub(crate) fn get(&self) -> RepairRecord {
        self.lock().clone()
    }

    /// Changes the record in memory. Never waits for the disk.
    pub(crate) fn update(&self, change: impl FnOnce(&mut RepairRecord)) {
        let mut record = self.lock();
        let before = record.clone();
        change(&mut record);
        if *record != before {
            self.file.set(&toml::to_string(&*record).expect("the record is valid TOML"));
        }
    }

    /// Writes any changes, and returns whether they are durable. Blocks.
    pub(crate) fn save(&self) -> bool {
        self.file.save().inspect_err(|error| log::warn!("{error}")).is_ok()
    }

    pub(crate) fn on_store_damaged(&self, what: String, evidence: Evidence) {
        let damage = StoreDamage { what, evidence, file_version: self.database_version() };
        self.update(|record| record.store = Some(damage));
    }

    /// Returns damage that a check would not find, unless the database has been replaced since.
    pub(crate) fn hidden_damage(&self) -> Option<StoreDamage> {
        let damage = self.get().store.filter(|damage| damage.evidence != Evidence::Check)?;
        (damage.file_version == self.database_version()).then_some(damage)
    }

    pub(crate) fn on_store_repaired(&self) {
        self.update(|record| record.store = None);
        self.on_repaired("the database");
    }

    /// Ends the alarm about a store that has passed its check. That counts as a repair only if
    /// the database has been replaced.
    pub(crate) fn on_store_passed(&self, store: &Store) {
        if !store.has_set_aside() || self.get().keeps_set_aside {
            log::info!("the database passes its check, so this board uses it again");
            return self.update(|record| record.store = None);
        }

        // After a salvage, the old file has the only copy of the history.
        let is_alone = store.membership().members().count() == 1;
        self.update(|record| {
            let evidence = record.store.as_ref().map(|damage| damage.evidence);
            record.keeps_set_aside = is_alone || evidence == Some(Evidence::Comparison);
        });
        self.on_store_repaired();
    }

    pub(crate) fn on_wal_repaired(&self) {
        self.update(|record| record.wal = None);
        self.on_repaired("the WAL");
    }

    /// Counts a repair. If the store or the WAL is still damaged, its repair counts instead.
    pub(crate) fn on_repaired(&self, part: &str) {
        let mut counted_at = self.counted_at.lock().unwrap_or_else(PoisonError::into_inner);
        self.update(|record| {
            if record.store.is_some() || record.wal.is_some() {
                return;
            }

            let is_recent = counted_at.is_some_and(|at| at.elapsed() < EVENT_DURATION);
            if !is_recent || record.repaired.contains(part) {
                *counted_at = Some(Instant::now());
                record.repairs = record.repairs.saturating_add(1);
                record.repaired.clear();
            }
            record.repaired.insert(part.to_owned());
            record.warning_hours_left = WARNING_HOURS;
        });
    }

    fn database_version(&self) -> Option<String> {
        let file = fs::metadata(&self.database).ok()?;
        Some(format!("{} {}.{:09}", file.len(), file.mtime(), file.mtime_nsec()))
    }

    fn lock(&self) -> MutexGuard<'_, RepairRecord> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
