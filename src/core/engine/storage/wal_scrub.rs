//! Checks and repairs the open WAL, between the appends of the WAL worker.
//!
//! The member has its log in memory, so damage loses nothing while it runs. The WAL continues in a
//! new segment, and is repaired once the store has flushed all earlier entries.

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::types::{Index, Membership};
use solder_wal::{CheckStatus, Disk, Wal, WalCheck, WalDamage, WalError};

use super::reports::{ReportInbox, StorageReport};
use crate::storage::repair_log::RepairLog;

/// An SD card reads this much in far less time than a sync takes.
const SLICE_BYTES: u64 = 32 << 10;
const SLICE_PAUSE: Duration = Duration::from_millis(10);

/// While appends are always waiting, a slice is read only this often.
const BUSY_PAUSE: Duration = Duration::from_secs(1);

enum Stage {
    Idle,
    Checking {
        check: WalCheck,
        next_at: Instant,
    },
    /// The damaged segments are still in use.
    Damaged,
    /// The store must flush this entry.
    Retired(Index),
    Repaired,
}

pub(crate) struct WalScrub {
    repairs: Arc<RepairLog>,
    auto_repair: bool,
    stage: Stage,
    discards_files: bool,
}

impl WalScrub {
    pub(crate) fn new(repairs: Arc<RepairLog>, auto_repair: bool) -> WalScrub {
        WalScrub { repairs, auto_repair, stage: Stage::Idle, discards_files: false }
    }

    /// Starts a check, unless the WAL is known to be damaged.
    pub(super) fn begin_check(&mut self, inbox: &ReportInbox, now: Instant) {
        if self.repairs.get().wal.is_some() {
            inbox.send(StorageReport::WalChecked);
        } else {
            self.stage = Stage::Checking { check: WalCheck::default(), next_at: now };
        }
    }

    pub(super) fn on_released(&mut self, flushed: Index) {
        if matches!(self.stage, Stage::Retired(needed) if needed <= flushed) {
            self.stage = Stage::Repaired;
        }
    }

    /// The leader has sent again what the WAL had lost at startup.
    pub(super) fn on_recovered(&mut self) {
        if self.auto_repair && matches!(self.stage, Stage::Idle) && self.repairs.get().wal.is_some()
        {
            self.stage = Stage::Repaired;
        }
    }

    /// The files that startup has replaced remain as evidence while the repair is reported.
    pub(super) fn on_store_verified(&mut self) {
        let record = self.repairs.get();
        self.discards_files =
            self.auto_repair && record.wal.is_none() && record.warning_hours_left == 0;
    }

    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        match self.stage {
            Stage::Checking { next_at, .. } => Some(next_at),
            Stage::Damaged => Some(now),
            _ => None,
        }
    }

    /// Returns whether the next step needs a spare segment.
    pub(super) fn needs_spare(&self) -> bool {
        matches!(self.stage, Stage::Damaged)
    }

    /// Takes the next step, if it is due. `is_busy`: appends are waiting.
    pub(super) fn step<D: Disk>(
        &mut self,
        wal: &mut Wal<D>,
        members: &Membership,
        inbox: &ReportInbox,
        is_busy: bool,
        now: Instant,
    ) -> Result<(), WalError> {
        match self.stage {
            Stage::Checking { .. } => self.check_slice(wal, inbox, is_busy, now),
            Stage::Damaged => {
                let needed = wal.retire_segments(members)?;
                self.stage = Stage::Retired(needed);
                inbox.send(StorageReport::WalRetired(needed));
            }
            Stage::Repaired => {
                log::info!("repaired the WAL");
                self.stage = Stage::Idle;
                self.discards_files = true;
                self.repairs.on_wal_repaired();
                self.repairs.save();
            }
            Stage::Idle | Stage::Retired(_) => {}
        }

        if mem::take(&mut self.discards_files)
            && let Err(error) = wal.discard_damaged_files()
        {
            log::warn!("cannot delete the damaged WAL files: {error}");
        }
        Ok(())
    }

    fn check_slice<D: Disk>(
        &mut self,
        wal: &mut Wal<D>,
        inbox: &ReportInbox,
        is_busy: bool,
        now: Instant,
    ) {
        let Stage::Checking { check, next_at } = &mut self.stage else { return };
        let due_at = if is_busy { *next_at + BUSY_PAUSE } else { *next_at };
        if now < due_at {
            return;
        }

        self.stage = match wal.check(check, SLICE_BYTES) {
            Ok(CheckStatus::Unfinished) => {
                *next_at = now + SLICE_PAUSE;
                return;
            }
            Ok(CheckStatus::Intact) => Stage::Idle,
            Ok(CheckStatus::Damaged(damage)) => self.on_damaged(&damage),
            Err(error) => {
                log::warn!("cannot check the WAL: {error}");
                Stage::Idle
            }
        };
        inbox.send(StorageReport::WalChecked);
    }

    fn on_damaged(&self, damage: &WalDamage) -> Stage {
        log::error!("{damage}");
        self.repairs.update(|record| record.wal = Some(damage.to_string()));
        self.repairs.save();
        if self.auto_repair { Stage::Damaged } else { Stage::Idle }
    }
}
