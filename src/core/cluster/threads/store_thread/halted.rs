//! What remains of the store thread after a storage failure: it tells waiting tasks that the store
//! is not ready. It no longer reads or writes the database.

use solder_base::types::Error;

use super::{RepairStage, StoreJob, StoreThread, WorkQueue};

impl StoreThread {
    /// Returns when the mailbox is closed.
    pub(super) fn reject_jobs(&mut self) {
        // Nothing is recorded, because the database may well be intact.
        self.store.mark_damaged();
        self.repair = RepairStage::Damaged;
        self.work = WorkQueue::default();
        self.reject_waiting();

        let mut jobs = Vec::new();
        while self.mailbox.receive(&mut jobs, None) {
            for job in jobs.drain(..) {
                match job {
                    StoreJob::Query(query) | StoreJob::Scan(query) => {
                        self.queries.waiting.push(query)
                    }
                    StoreJob::Defragment(reply) => {
                        self.defragment.add(reply, self.store.compacted())
                    }
                    _ => {}
                }
            }
            self.reject_waiting();
        }
    }

    fn reject_waiting(&mut self) {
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
