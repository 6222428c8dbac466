//! Runs the rechecks of a damaged store as flush tasks, and uses the store again if one passes.

use solder_mvcc::store::{Loss, RecheckError, RecheckScope, Rechecked, StoreError};

use super::{RepairStage, StoreWorker};
use crate::storage::repair_log::Evidence;
use crate::storage::reports::StorageReport;

#[derive(Default)]
pub(super) struct Rechecks {
    /// A request that waits for the running flush task.
    pub(super) requested: Option<RecheckScope>,
    /// What has prevented the last salvage.
    losses: Vec<Loss>,
}

impl StoreWorker {
    pub(super) fn start_recheck(&mut self) {
        let Some(scope) = self.rechecks.requested.take_if(|_| !self.flush.is_running()) else {
            return;
        };

        // A store that differs from the other members' stores would pass.
        let evidence = self.options.repairs.get().store.map(|damage| damage.evidence);
        let is_damaged = self.repair == RepairStage::Damaged && evidence == Some(Evidence::Check);
        // A store that was receiving a copy no longer knows which entries Raft has applied.
        if self.failed || !is_damaged || self.store.receive_mark().is_some() {
            return self.report(StorageReport::RecheckFailed);
        }

        let job = self.store.start_recheck(scope, self.rechecks.losses.clone());
        self.flush.start_recheck(job, self.host.now());
    }

    pub(super) fn recheck_done(&mut self, result: Result<Rechecked, RecheckError>) {
        self.flush.recheck_done();
        if self.failed {
            return;
        }

        match result.and_then(|rechecked| Ok(self.adopt(rechecked)?)) {
            Ok(()) => self.resume(),
            Err(error) => {
                log::warn!("the database is still unusable: {error}");
                if let RecheckError::Lossy(losses) = error {
                    self.rechecks.losses = losses;
                }
                self.report(StorageReport::RecheckFailed);
            }
        }
    }

    fn adopt(&mut self, rechecked: Rechecked) -> Result<(), StoreError> {
        if let Rechecked::Intact(_) = rechecked {
            return self.store.finish_recheck(rechecked);
        }

        self.prepare_replacement()?;
        match self.store.finish_recheck(rechecked) {
            Ok(()) => log::warn!(
                "salvaged the database with all current keys, leases and users. Its history begins \
                 at revision {}",
                self.store.compacted().0.max(1)
            ),
            // The rename may not be durable, so a later check of the new file would prove nothing.
            Err(error @ StoreError::Io { .. }) => self.fail(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn resume(&mut self) {
        if self.failed {
            return;
        }
        self.rechecks = Rechecks::default();
        self.options.repairs.on_store_passed(&self.store);

        // A file that has reverted to an earlier commit needs entries that the WAL may soon reuse.
        let at = self.store.applied();
        self.flush.flush_through(at.index);

        self.report(StorageReport::StoreResumed {
            at,
            membership: self.store.membership().clone(),
            lineage: self.store.lineage().clone(),
        });
        if let Err(error) = self.serve_again(None) {
            self.fail(error);
        }
    }
}
