//! The store worker's part in a repair. It stops using a damaged store, records that, and deletes
//! the damaged file once a transfer has replaced it.

use std::mem;

use solder_base::types::AlarmKind;
use solder_mvcc::store::{Store, StoreError};
use solder_replica::{TransferDone, TransferJob};

use super::{OrderedJob, StoreWorker};
use crate::storage::long_commands::LongCommandLog;
use crate::storage::repair_log::{Evidence, RepairLog};
use crate::storage::reports::StorageReport;
use crate::storage::watch_feed::WatchFeed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepairStage {
    Intact,
    /// The damaged database is untouched.
    Damaged,
    /// A transfer fills a new database.
    Copying,
}

impl RepairStage {
    pub(crate) fn at_start(store: &Store, repairs: &RepairLog) -> RepairStage {
        if store.is_damaged() {
            RepairStage::Damaged
        } else if repairs.get().store.is_some() {
            RepairStage::Copying
        } else {
            RepairStage::Intact
        }
    }
}

impl StoreWorker {
    pub(crate) fn is_repairing(&self) -> bool {
        self.repair != RepairStage::Intact
    }

    pub(crate) fn is_readable(&self) -> bool {
        !self.store.is_damaged() && self.store.receive_mark().is_none()
    }

    pub(super) fn on_damaged(&mut self, what: String, evidence: Evidence) {
        self.store.mark_damaged();
        if mem::replace(&mut self.repair, RepairStage::Damaged) == RepairStage::Damaged {
            return;
        }
        self.options.repairs.on_store_damaged(what, evidence);
        self.report(StorageReport::StoreDamaged);

        self.work.jobs.retain(|job| matches!(job, OrderedJob::Transfer(_)));
        self.work.long_command = LongCommandLog::default();
        self.queries.deferred = None;
        self.flush.cancel_retry();
        self.set_waits_for_flush(false);
        self.check_space();

        self.options.repairs.save();
    }

    /// Records the damage again, because a job that was running has changed the file.
    pub(super) fn on_damaged_file_changed(&self) {
        let repairs = &self.options.repairs;
        if let Some(damage) = repairs.get().store {
            repairs.on_store_damaged(damage.what, damage.evidence);
            repairs.save();
        }
    }

    /// A damaged store can only be replaced. Other jobs were queued before Raft knew of the damage.
    pub(super) fn can_run(&self, job: &TransferJob) -> bool {
        match job {
            _ if self.repair != RepairStage::Damaged => true,
            TransferJob::Begin { .. } | TransferJob::BeginFresh { .. } => self.options.auto_repair,
            TransferJob::Close { .. } => true,
            _ => false,
        }
    }

    /// Deletes a file that an earlier repair has kept, so that this repair can set its file aside.
    pub(super) fn prepare_replacement(&self) -> Result<(), StoreError> {
        let repairs = &self.options.repairs;
        if repairs.get().keeps_set_aside {
            self.store.discard_set_aside()?;
            repairs.update(|record| record.keeps_set_aside = false);
            repairs.save();
        }
        Ok(())
    }

    pub(super) fn on_copy_begun(&mut self) {
        self.repair = RepairStage::Copying;
        self.host.forget_crashes();
    }

    /// Deletes the damaged database if the copy does not fit next to it.
    pub(super) fn free_damaged(&mut self) -> Result<(), StoreError> {
        if !self.is_repairing() || !self.work.transfer_blocked || self.flush.is_running() {
            return Ok(());
        }

        if self.store.has_set_aside() {
            log::warn!("deleting the damaged database, because its replacement needs the space");
            self.store.discard_set_aside()
        } else if self.store.is_damaged() {
            self.store.erase_damaged()
        } else {
            Ok(())
        }
    }

    /// Ends the repair, after the transfer has verified the new database.
    pub(super) fn finish_repair(&mut self, done: TransferDone) -> Result<(), StoreError> {
        log::info!("repaired the database with a verified copy from the leader");

        let repairs = &self.options.repairs;
        let own_alarm = (self.options.origin, AlarmKind::Corrupt);
        repairs.update(|record| {
            let evidence = record.store.as_ref().map(|damage| damage.evidence);
            record.keeps_set_aside = evidence == Some(Evidence::Comparison);
            record.clears_alarm = self.store.alarms().any(|alarm| alarm == own_alarm);
        });
        self.discard_set_aside();
        repairs.on_store_repaired();
        self.serve_again(Some(done))
    }

    pub(super) fn serve_again(&mut self, done: Option<TransferDone>) -> Result<(), StoreError> {
        // The new store may be at an earlier revision than the damaged store claimed.
        self.watch_feed = WatchFeed::new(&self.store);
        self.repair = RepairStage::Intact;
        self.options.repairs.save();

        let (revision, compacted) = (self.store.revision(), self.store.compacted());
        self.report_replaced(done)?;
        self.report(StorageReport::StoreRepaired { revision, compacted });
        self.report_flushed(None);
        Ok(())
    }

    /// Called when the whole store has passed a check.
    pub fn on_verified(&mut self) -> Result<(), StoreError> {
        self.discard_set_aside();
        self.refresh_access().map(drop)
    }

    fn discard_set_aside(&self) {
        if self.store.has_set_aside()
            && !self.options.repairs.get().keeps_set_aside
            && let Err(error) = self.store.discard_set_aside()
        {
            log::warn!("cannot delete the damaged database: {error}");
        }
    }
}
