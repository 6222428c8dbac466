//! Runs the steps of a transfer, which sends or receives a copy of the store.
//!
//! The leader sends a copy, in chunks, to a member that is too far behind to catch up from the Raft
//! log. The replica decides on each step, and this module runs it. A step that fails on a full disk
//! is retried.

use std::time::Instant;

use solder_base::types::pause_point;
use solder_raft_store::replica::{TransferDone, TransferJob, jobs};
use solder_raft_store::store::StoreError;

use super::{OrderedJob, SPACE_CHECK_INTERVAL, StoreThread};
use crate::threads::reports::ThreadReport;
use crate::threads::saved_access::SavedAccess;

/// How much storing one transfer chunk may write, as a multiple of the chunk size. It covers two
/// tables and the pages that lead to their rows.
const WRITE_AMPLIFICATION: u64 = 4;

impl StoreThread {
    /// Runs one step of a transfer. Returns the job if it has to wait.
    pub(super) fn transfer(&mut self, job: TransferJob) -> Result<Option<OrderedJob>, StoreError> {
        if jobs::conflicts_with_flush(&job) && self.flush.is_running() {
            // Waits for `FlushDone`.
            return Ok(Some(OrderedJob::Transfer(job)));
        }

        match self.run_transfer_step(&job) {
            Ok(done) => {
                self.finish_transfer_step(done)?;
                Ok(None)
            }
            Err(StoreError::Full { what }) => {
                if !self.work.transfer_blocked {
                    self.work.transfer_blocked = true;
                    self.inbox.send(ThreadReport::TransferDiskFull(what));
                }
                self.work.not_before = Some(Instant::now() + SPACE_CHECK_INTERVAL);
                Ok(Some(OrderedJob::Transfer(job)))
            }
            Err(error) => Err(error),
        }
    }

    fn run_transfer_step(&mut self, job: &TransferJob) -> Result<Option<TransferDone>, StoreError> {
        // Fail before the disk is completely full, because the WAL and other programs need some
        // space. The start of a transfer is exempt, since it may free space.
        if matches!(job, TransferJob::Store { .. }) {
            // Tests can hold the process here, in the middle of a copy.
            pause_point("store copy");
            self.store.reserve_space_for(WRITE_AMPLIFICATION * self.options.chunk_bytes)?;
        }

        if matches!(job, TransferJob::Begin { .. }) && self.store.receive_mark().is_none() {
            SavedAccess::save(&self.store, &self.options.tls_dir)?;
        }
        jobs::transfer(&mut self.store, job.clone(), self.options.chunk_bytes)
    }

    fn finish_transfer_step(&mut self, done: Option<TransferDone>) -> Result<(), StoreError> {
        self.work.transfer_blocked = false;

        if let Some(done) = done {
            let is_finished = matches!(done, TransferDone::Finished { .. });

            // Report the step first, so that Raft knows that its log restarts after the last
            // applied entry.
            self.inbox.send(ThreadReport::Transfer(done));
            if is_finished {
                self.report_replaced()?;
                SavedAccess::remove(&self.options.tls_dir);
            }
        }

        let is_readable = self.store.receive_mark().is_none();
        if is_readable && let Some(query) = self.queries.deferred.take() {
            self.queries.waiting.push(query);
        }
        Ok(())
    }
}
