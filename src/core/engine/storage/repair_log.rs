//! The record of damage and repairs in `past/repair.toml`, which all workers share. The file exists
//! only on a board that has had damage. A repair continues if the file cannot be written.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use solder_mvcc::store::Store;

use super::Host;

/// For how many hours of uptime a repair is reported.
const WARNING_HOURS: u32 = 24;

/// Repairs of different parts within this time count as one, because they have one cause.
const EVENT_DURATION: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RepairRecord {
    /// The record is void in any other data directory.
    incarnation: String,
    /// The number of separate events that were repaired.
    pub repairs: u32,
    /// The parts that the last event has damaged.
    pub repaired: BTreeSet<String>,
    pub warning_hours_left: u32,
    /// This member's CORRUPT alarm is about a store that has been replaced.
    pub clears_alarm: bool,
    /// The database that was set aside is left for an operator.
    pub keeps_set_aside: bool,
    /// Damage that is not repaired yet.
    pub wal: Option<String>,
    pub store: Option<StoreDamage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreDamage {
    pub what: String,
    pub evidence: Evidence,
    /// The size and modification time of the database, to which nothing writes any more.
    file_version: Option<String>,
}

/// How the damage of a store has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Evidence {
    /// A check or a read has failed, or the store keeps crashing. A check that passes refutes it.
    #[serde(alias = "crashes")]
    Check,
    /// The data differs from the majority's. The majority may be wrong, so the file is kept.
    Comparison,
}

pub struct RepairLog {
    host: Arc<dyn Host>,
    /// The problem with a small file that this start could not read or repair.
    pub unrepaired_file: OnceLock<String>,
    record: Mutex<RepairRecord>,
    /// When this process last counted an event.
    counted_at: Mutex<Option<Instant>>,
}

impl RepairLog {
    pub fn load(host: Arc<dyn Host>, incarnation: u64) -> RepairLog {
        let incarnation = format!("{incarnation:x}");
        let record = host
            .repairs_file()
            .read()
            .and_then(|text| toml::from_str::<RepairRecord>(&text).ok())
            .filter(|record| record.incarnation == incarnation)
            .unwrap_or(RepairRecord { incarnation, ..RepairRecord::default() });

        RepairLog {
            host,
            unrepaired_file: OnceLock::new(),
            record: Mutex::new(record),
            counted_at: Mutex::default(),
        }
    }

    pub fn get(&self) -> RepairRecord {
        self.lock().clone()
    }

    /// Changes the record in memory. Never waits for the disk.
    pub fn update(&self, change: impl FnOnce(&mut RepairRecord)) {
        let mut record = self.lock();
        let before = record.clone();
        change(&mut record);
        if *record != before {
            self.host
                .repairs_file()
                .set(&toml::to_string(&*record).expect("the record is valid TOML"));
        }
    }

    /// Writes any changes, and returns whether they are durable. Blocks.
    pub fn save(&self) -> bool {
        self.host.repairs_file().save().inspect_err(|error| log::warn!("{error}")).is_ok()
    }

    pub fn on_store_damaged(&self, what: String, evidence: Evidence) {
        let damage = StoreDamage { what, evidence, file_version: self.host.database_version() };
        self.update(|record| record.store = Some(damage));
    }

    /// Returns damage that a check would not find, unless the database has been replaced since.
    pub fn hidden_damage(&self) -> Option<StoreDamage> {
        let damage = self.get().store.filter(|damage| damage.evidence != Evidence::Check)?;
        (damage.file_version == self.host.database_version()).then_some(damage)
    }

    pub fn on_store_repaired(&self) {
        self.update(|record| record.store = None);
        self.on_repaired("the database");
    }

    /// Ends the alarm about a store that has passed its check. That counts as a repair only if
    /// the database has been replaced.
    pub fn on_store_passed(&self, store: &Store) {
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

    pub fn on_wal_repaired(&self) {
        self.update(|record| record.wal = None);
        self.on_repaired("the WAL");
    }

    /// Counts a repair. If the store or the WAL is still damaged, its repair counts instead.
    pub fn on_repaired(&self, part: &str) {
        let now = self.host.now();
        let mut counted_at = self.counted_at.lock().unwrap_or_else(PoisonError::into_inner);
        self.update(|record| {
            if record.store.is_some() || record.wal.is_some() {
                return;
            }

            let is_recent = counted_at.is_some_and(|at| now - at < EVENT_DURATION);
            if !is_recent || record.repaired.contains(part) {
                *counted_at = Some(now);
                record.repairs = record.repairs.saturating_add(1);
                record.repaired.clear();
            }
            record.repaired.insert(part.to_owned());
            record.warning_hours_left = WARNING_HOURS;
        });
    }

    fn lock(&self) -> MutexGuard<'_, RepairRecord> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
