//! Halts the member after a [`StorageFailure`].
//!
//! After a failed write or sync, it is unknown what the disk holds. The member must therefore never
//! vote or acknowledge an entry again. It leaves the cluster as a crashed member does, and rejects
//! requests as a member with a damaged store does. Only a restart finds out what is durable.

use solder_replica::{Effect, Event};

use super::{EngineState, Stage};
use crate::board::storage_failure::StorageFailure;
use crate::engine::{EngineEvent, FatalError};
use crate::threads::reports::ThreadError;
use crate::threads::store_thread::StoreJob;

impl EngineState {
    pub(crate) fn has_storage_failed(&self) -> bool {
        self.storage.failure.is_some()
    }

    /// Returns an error, which ends the process, unless the storage is at fault.
    pub(super) fn on_thread_failed(&mut self, error: &ThreadError) -> Result<(), FatalError> {
        let failure = match error {
            ThreadError::Store(error) => StorageFailure::from_store_error(error),
            ThreadError::Wal(error) => StorageFailure::from_wal_error(error),
            ThreadError::Panicked { .. } => None,
        };

        self.halt(failure.ok_or_else(|| FatalError::temporary(error.to_string()))?);
        Ok(())
    }

    /// At the end of the turn, the event loop also closes the WAL and the connections to peers.
    pub(crate) fn halt(&mut self, failure: StorageFailure) {
        if self.has_storage_failed() {
            return;
        }
        self.step_batched_proposals();
        self.storage.failure = Some(failure);
        self.stop_serving();
        self.storage.transfers.abandon_incoming();

        let effects = self.replica.halt();
        self.finish_step(Stage::Queue, effects);
        // No flush will end the wait of deferred writes, so let the replica reject them.
        self.set_store_space(true);

        self.outbox.to_store.push(StoreJob::Halt);
        self.outbox.events.push_back(EngineEvent::StoreDamaged);
    }

    /// A halted replica still rejects requests, so that each request gets its result.
    pub(super) fn may_step(&self, event: &Event) -> bool {
        !self.has_storage_failed()
            || matches!(
                event,
                Event::Propose { .. }
                    | Event::ChangeMembers { .. }
                    | Event::Read { .. }
                    | Event::TransferLeader { .. }
            )
    }

    pub(super) fn may_execute(&self, effect: &Effect) -> bool {
        !self.has_storage_failed() || matches!(effect, Effect::Respond { .. })
    }
}
