//! Runs the steps of a transfer, which sends or receives a copy of the store.

use std::mem;
use std::time::Instant;

use solder_core::replica::{TransferDone, TransferJob, jobs};
use solder_core::store::StoreError;

use super::{OrderedJob, SPACE_CHECK_INTERVAL, StoreThread};
use crate::threads::reports::ThreadReport;

/// How much storing one transfer chunk may write, as a multiple of the chunk size. It covers two
/// tables and the pages that lead to their rows.
const WRITE_AMPLIFICATION: u64 = 4;

impl StoreThread {
    /// Returns the job if it has to wait.
    pub(super) fn transfer(&mut self, job: TransferJob) -> Result<Option<OrderedJob>, StoreError> {
        if jobs::conflicts_with_flush(&job) && self.flush.is_running() {
            // Waits for `FlushDone`.
            return Ok(Some(OrderedJob::Transfer(job)));
        }
        let reserved = self.reserve_space_for(&job);
        let done = reserved
            .and_then(|()| jobs::transfer(&mut self.store, job.clone(), self.options.chunk_bytes));
        match done {
            Ok(done) => {
                self.work.transfer_blocked = false;
                let is_finished = matches!(done, Some(TransferDone::Finished { .. }));
                // Report this first, so that Raft knows that its log restarts after the last
                // applied entry.
                done.into_iter().for_each(|done| self.inbox.send(ThreadReport::Transfer(done)));
                if is_finished {
                    self.report_replaced()?;
                }
                if self.store.receive_mark().is_none() {
                    self.queries.waiting.extend(self.queries.deferred.take());
                }
                Ok(None)
            }
            Err(StoreError::Full { what }) => {
                if !mem::replace(&mut self.work.transfer_blocked, true) {
                    self.inbox.send(ThreadReport::TransferDiskFull(what));
                }
                self.work.not_before = Some(Instant::now() + SPACE_CHECK_INTERVAL);
                Ok(Some(OrderedJob::Transfer(job)))
            }
            Err(error) => Err(error),
        }
    }

    /// Fails before the disk is completely full, because the WAL and other programs need some
    /// space. The start of a transfer is exempt, since it may free space.
    fn reserve_space_for(&self, job: &TransferJob) -> Result<(), StoreError> {
        match job {
            TransferJob::Store { .. } => {
                self.store.reserve_space_for(WRITE_AMPLIFICATION * self.options.chunk_bytes)
            }
            _ => Ok(()),
        }
    }
}
