//! Runs the steps of a transfer, which sends or receives a copy of the store.
//!
//! The leader sends a copy, in chunks, to a member that is too far behind to catch up from the Raft
//! log. The replica decides on each step, and this module runs it. A step that fails on a full disk
//! is retried. If the database's map is full instead, waiting cannot help, so the transfer ends.

use solder_base::types::pause_point;
use solder_mvcc::store::StoreError;
use solder_replica::{TransferDone, TransferJob, TransferSession, jobs};

use super::{OrderedJob, RepairStage, SPACE_CHECK_INTERVAL, StoreWorker};
use crate::storage::long_commands::LongCommandLog;
use crate::storage::reports::{DatabaseSpace, StorageReport};

/// How much storing one transfer chunk may write, as a multiple of the chunk size. It covers two
/// tables and the pages that lead to their rows.
const WRITE_AMPLIFICATION: u64 = 4;

enum Attempt {
    Done,
    MustWait,
}

impl StoreWorker {
    /// Runs one step of a transfer. Returns the job if it has to wait.
    pub(super) fn transfer(&mut self, job: TransferJob) -> Option<OrderedJob> {
        if !self.can_run(&job) {
            self.report_failure(&job);
            return None;
        }

        match self.try_transfer(&job) {
            Ok(Attempt::Done) => None,
            Ok(Attempt::MustWait) => Some(OrderedJob::Transfer(job)),
            Err(error) => {
                self.fail(error);
                self.report_failure(&job);
                None
            }
        }
    }

    fn try_transfer(&mut self, job: &TransferJob) -> Result<Attempt, StoreError> {
        if jobs::conflicts_with_flush(job) && self.flush.is_running() {
            // Waits for `FlushDone`.
            return Ok(Attempt::MustWait);
        }

        if let TransferJob::Begin { session, .. } | TransferJob::Store { session, .. } = *job
            && self.space == DatabaseSpace::MapFull
        {
            self.report_overflow(session);
            return Ok(Attempt::Done);
        }

        match self.run_transfer_step(job) {
            Ok(done) => {
                // The changes of a failed flush are gone, so no retry would notice free space.
                if matches!(job, TransferJob::Begin { .. } | TransferJob::BeginFresh { .. }) {
                    self.flush.cancel_retry();
                    self.check_space();
                }
                self.finish_transfer_step(done)?;
                Ok(Attempt::Done)
            }
            Err(StoreError::Full { what }) => {
                if let Some(session) = incoming_session(job)
                    && !self.store.is_damaged()
                    && self.store.is_at_capacity()?
                {
                    // A recheck would count the unused pages, which were not enough.
                    self.space_check_at = None;
                    self.report_overflow(session);
                    return Ok(Attempt::Done);
                }

                if !self.work.transfer_blocked {
                    self.work.transfer_blocked = true;
                    self.inbox.send(StorageReport::TransferDiskFull(what));
                }
                self.work.not_before = Some(self.host.now() + SPACE_CHECK_INTERVAL);
                Ok(Attempt::MustWait)
            }
            Err(error) => Err(error),
        }
    }

    fn report_failure(&mut self, job: &TransferJob) {
        if let Some(done) = jobs::failure(job) {
            self.work.transfer_blocked = false;
            self.inbox.send(StorageReport::Transfer(done));
        }
    }

    /// Ends an incoming transfer that does not fit into the map.
    fn report_overflow(&mut self, session: TransferSession) {
        self.work.transfer_blocked = false;
        self.report_space(DatabaseSpace::MapFull);
        self.inbox.send(StorageReport::Transfer(TransferDone::Overflowed { session }));
    }

    /// With a full map, entries may wait forever for a flush. They are not needed once a transfer
    /// is queued: Raft applies nothing until a transfer has finished, and continues from its end.
    pub(super) fn drop_entries_that_block_transfer(&mut self) {
        if self.space != DatabaseSpace::MapFull {
            return;
        }

        let is_incoming = |job: &OrderedJob| match job {
            OrderedJob::Transfer(job) => incoming_session(job).is_some(),
            OrderedJob::Apply { .. } => false,
        };
        if self.work.jobs.iter().any(is_incoming) {
            self.work.jobs.retain(|job| matches!(job, OrderedJob::Transfer(_)));
            self.work.long_command = LongCommandLog::default();
            self.set_waits_for_flush(false);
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

        let begins = matches!(job, TransferJob::Begin { .. } | TransferJob::BeginFresh { .. });
        let replaces_damaged = begins && self.repair == RepairStage::Damaged;
        if replaces_damaged {
            self.prepare_replacement()?;
        } else if begins && self.is_readable() {
            self.refresh_access()?;
            self.access.save_now();
        }

        let done = jobs::transfer(&mut self.store, job.clone(), self.options.chunk_bytes)?;
        if replaces_damaged {
            self.on_copy_begun();
        }
        Ok(done)
    }

    fn finish_transfer_step(&mut self, done: Option<TransferDone>) -> Result<(), StoreError> {
        self.work.transfer_blocked = false;

        match done {
            Some(done @ TransferDone::Finished { .. }) if self.is_repairing() => {
                self.finish_repair(done)?
            }
            Some(done @ TransferDone::Finished { .. }) => {
                self.report_replaced(Some(done))?;
                self.report_flushed(None);
            }
            Some(done) => self.inbox.send(StorageReport::Transfer(done)),
            None => {}
        }

        if self.is_readable()
            && let Some(query) = self.queries.deferred.take()
        {
            self.queries.waiting.push(query);
        }
        Ok(())
    }
}

/// Returns `None` for the jobs of a sender.
fn incoming_session(job: &TransferJob) -> Option<TransferSession> {
    match *job {
        TransferJob::Begin { session, .. }
        | TransferJob::BeginFresh { session, .. }
        | TransferJob::Store { session, .. }
        | TransferJob::Verify { session } => Some(session),
        TransferJob::Open { .. }
        | TransferJob::Check { .. }
        | TransferJob::Read { .. }
        | TransferJob::Close { .. } => None,
    }
}
