//! Simulates a node's flush thread, which periodically writes the store's in-memory changes to the
//! database.
//!
//! A flush has three steps: the store creates a job, the thread writes the job to the database, and
//! the store receives the result. The cluster simulator schedules each step as a `Task` with a
//! random delay, so the store keeps applying entries in between, and the node may crash.

use std::sync::Arc;

use fastrand::Rng;
use solder_base::types::NodeId;
use solder_mvcc::store::{Backend, FlushJob, FlushReport, StoreError};
use solder_replica::Event;

use super::Task;
use crate::simulator::SimResult;
use crate::simulator::database::Database;
use crate::simulator::simulation::Simulation;

pub struct FlushThread {
    backend: Arc<dyn Backend>,
    /// The flush in progress. Only one runs at a time.
    flush: Option<FlushState>,
    /// Whether the database has free space. This is the last value reported to Raft.
    has_space: bool,
}

enum FlushState {
    Started(FlushJob),
    Written(Result<FlushReport, StoreError>),
}

impl FlushThread {
    pub fn new(backend: Arc<dyn Backend>) -> FlushThread {
        FlushThread { backend, flush: None, has_space: true }
    }

    pub fn is_flushing(&self) -> bool {
        self.flush.is_some()
    }

    /// Simulates a crash in the middle of a flush: only its first 0 to 7 transactions are
    /// committed.
    ///
    /// A flush is a series of transactions, and only the last one makes the new rows visible. So an
    /// interrupted flush leaves rows in the database that the restarted store must ignore.
    pub fn write_partially(&self, database: &Database, rng: &mut Rng) {
        let Some(FlushState::Started(job)) = &self.flush else { return };

        // A job cannot be interrupted, so a full database stands in for the crash: it aborts the
        // next transaction, and ends the job with an error.
        let mut transactions_left = rng.u32(..8);
        let mut fill_database_when_due = || {
            database.set_full(transactions_left == 0);
            transactions_left = transactions_left.saturating_sub(1);
        };

        // The job calls the closure between its transactions, but not before the first.
        fill_database_when_due();
        let _ = job.run_with_pauses(&*self.backend, &mut fill_database_when_due);
        database.set_full(false);
    }
}

impl Simulation {
    /// Step 1: the store creates a job, if it has changes to flush. Also schedules the next flush.
    pub(super) fn start_flush(&mut self, id: NodeId) -> SimResult {
        self.schedule_task(id, self.config.disk.flush_interval, Task::StartFlush);
        self.report_database_space(id)?;

        let process = self.process_mut(id);
        if process.flush_thread.is_flushing() || process.is_receiving_snapshot() {
            return Ok(());
        }
        // The last index that the WAL has synced. The store flushes no changes beyond it, so the
        // database never gets ahead of the WAL through a flush.
        let durable = process.raft().durable();
        if let Some(job) = process.store.start_flush(durable) {
            process.flush_thread.flush = Some(FlushState::Started(job));
            self.schedule_flush_step(id, Task::WriteFlush);
        }
        Ok(())
    }

    /// Step 2: writes the job to the database.
    pub(super) fn write_flush(&mut self, id: NodeId) {
        let thread = &mut self.process_mut(id).flush_thread;
        let Some(FlushState::Started(job)) = thread.flush.take() else {
            unreachable!("no flush has been started")
        };
        thread.flush = Some(FlushState::Written(job.run(&*thread.backend)));
        self.schedule_flush_step(id, Task::FinishFlush);
    }

    /// Step 3: gives the result to the store.
    pub(super) fn finish_flush(&mut self, id: NodeId) -> SimResult {
        let process = self.process_mut(id);
        let Some(FlushState::Written(result)) = process.flush_thread.flush.take() else {
            unreachable!("no flush has been written")
        };
        match process.store.finish_flush(result) {
            // The WAL no longer needs the entries that are in the database.
            Ok(()) => process.wal_thread.wal.release(process.store.flushed().index),
            // The store keeps the changes for the next flush.
            Err(StoreError::Full { .. }) => {}
            Err(StoreError::Io { .. }) => self.restart_after_io_error(id),
            Err(error) => self.on_store_error(id, "flush", &error)?,
        }
        self.maybe_remember_rows(id);
        Ok(())
    }

    fn schedule_flush_step(&mut self, id: NodeId, step: Task) {
        let delay = self.rng.u64(..=self.config.disk.flush_step_delay_max);
        self.schedule_task(id, delay, step);
    }

    /// Tells the node's Raft core if the database has run out of space, or has space again.
    fn report_database_space(&mut self, id: NodeId) -> SimResult {
        let process = self.process_mut(id);
        let has_space = process.store.reserve_space().is_ok();
        if process.flush_thread.has_space == has_space {
            return Ok(());
        }
        process.flush_thread.has_space = has_space;
        self.step_replica(id, Event::DiskSpace(has_space))
    }
}
