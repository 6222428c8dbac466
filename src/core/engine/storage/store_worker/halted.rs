//! What remains of the store worker after a storage failure: it tells waiting tasks that the store
//! is not ready. It no longer reads or writes the database.

use solder_base::types::Error;

use super::{RepairStage, StoreJob, StoreWorker, WorkQueue};

impl StoreWorker {
    pub(super) fn accept_while_halted(&mut self, job: StoreJob) {
        match job {
            StoreJob::Query(query) | StoreJob::Scan(query) => self.queries.waiting.push(query),
            StoreJob::Defragment(reply) => self.defragment.add(reply, self.store.compacted()),
            _ => {}
        }
    }

    pub(super) fn reject_waiting(&mut self) {
        // Nothing is recorded, because the database may well be intact.
        self.store.mark_damaged();
        self.repair = RepairStage::Damaged;
        self.work = WorkQueue::default();
        self.stop();

        // A query fails without reading a store that is marked as damaged.
        while let Some(query) = self.queries.waiting.pop() {
            if let Some(result) = query.run(self) {
                self.queries.results.push(result);
            }
        }
        self.defragment.complete(&Err(Error::NotReady.into()), &mut self.queries.results);
        self.report_results();
    }
}
