//! Stops a member whose storage is unusable: until a damaged store is repaired (see
//! `policy::repair`), or for good after a [`StorageFailure`].
//!
//! After a failed write or sync, it is unknown what the disk holds. The member must therefore never
//! vote or acknowledge an entry again. It *halts*: it leaves the cluster as a crashed member does,
//! and rejects requests as a member with a damaged store does. Only a restart finds out what is
//! durable.

use solder_base::types::Revision;
use solder_replica::{Effect, Event};

use super::{Engine, Stage};
use crate::policy::repair::RecheckSchedule;
use crate::policy::revision_times::RevisionTimes;
use crate::storage::failure::StorageFailure;
use crate::storage::reports::StorageError;
use crate::storage::store_worker::StoreJob;
use crate::{EngineEvent, FatalError};

/// Damage.
impl Engine {
    /// Rejects all requests until the store is repaired.
    pub(super) fn stop_serving(&mut self) {
        self.view.storage.repairing_since.get_or_insert(self.view.now);
        self.policies.conflicts.on_store_damaged();
        self.watches.wake_all();
    }

    pub(super) fn on_damaged_at_start(&mut self, crashed_rechecks: u32) {
        self.stop_serving();
        self.outputs.events.push(EngineEvent::StoreDamaged);

        let now = self.view.now;
        self.policies.recheck = RecheckSchedule::after_attempts(crashed_rechecks);
        self.policies.recheck.on_damaged(now);
        self.request_due_recheck();
    }

    pub(super) fn on_store_damaged(&mut self) {
        self.stop_serving();
        self.policies.transfers.abandon_incoming();

        let now = self.view.now;
        self.policies.repair.on_damaged(now);
        if self.policies.repair.delayed_until().is_some() {
            self.view.replica.set_auto_repair(false);
        }
        self.step(Event::StoreDamaged);
        self.policies.recheck.on_damaged(now);
        self.request_due_recheck();
        self.outputs.events.push(EngineEvent::StoreDamaged);
    }

    /// Called at each tick.
    pub(super) fn continue_repair(&mut self) {
        if self.policies.repair.take_delay_over(self.view.now) {
            self.view.replica.set_auto_repair(self.view.options.auto_repair);
        }
        self.request_due_recheck();
    }

    fn request_due_recheck(&mut self) {
        if let Some(scope) = self.policies.recheck.take_due(&self.view) {
            self.outputs.to_store.push(StoreJob::Recheck(scope));
        }
    }

    pub(super) fn on_store_repaired(&mut self, revision: Revision, compacted: Revision) {
        self.view.storage.repairing_since = None;
        self.policies.revision_times = RevisionTimes::default();
        self.watches.reset(revision, compacted);
    }
}

/// Failure.
impl Engine {
    /// Returns an error, which ends the process, unless the storage is at fault.
    pub(super) fn on_worker_failed(&mut self, error: &StorageError) -> Result<(), FatalError> {
        let failure = match error {
            StorageError::Store(error) => StorageFailure::from_store_error(error),
            StorageError::Wal(error) => StorageFailure::from_wal_error(error),
            StorageError::Panicked { .. } => None,
        };

        self.halt(failure.ok_or_else(|| FatalError::temporary(error.to_string()))?);
        Ok(())
    }

    /// From this turn on, nothing goes to the WAL or to peers.
    pub(super) fn halt(&mut self, failure: StorageFailure) {
        if self.view.has_storage_failed() {
            return;
        }
        self.step_batched_proposals();
        self.view.storage.failure = Some(failure);
        self.stop_serving();
        self.policies.transfers.abandon_incoming();

        let effects = self.view.replica.halt();
        self.finish_step(Stage::Queue, effects);
        // No flush will end the wait of deferred writes, so let the replica reject them.
        self.set_store_space(true);

        self.outputs.to_store.push(StoreJob::Halt);
        self.outputs.events.push(EngineEvent::StoreDamaged);
    }

    /// A halted replica still rejects requests, so that each request gets its result.
    pub(super) fn may_step(&self, event: &Event) -> bool {
        !self.view.has_storage_failed()
            || matches!(
                event,
                Event::Propose { .. }
                    | Event::ChangeMembers { .. }
                    | Event::Read { .. }
                    | Event::TransferLeader { .. }
            )
    }

    pub(super) fn may_execute(&self, effect: &Effect) -> bool {
        !self.view.has_storage_failed() || matches!(effect, Effect::Respond { .. })
    }
}
