//! Stands in for the flush thread: runs one `FlushTask` at a time. Each has a random delay before
//! it and after it, so the store keeps applying entries in between, and the node may crash.

use std::collections::VecDeque;
use std::sync::Arc;

use fastrand::Rng;
use solder_base::types::NodeId;
use solder_engine::storage::flush_task::FlushTask;
use solder_engine::storage::store_worker::StoreJob;
use solder_mvcc::store::Backend;

use super::{NodeProcess, Task};
use crate::simulator::database::Database;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SimResult};

pub struct FlushThread {
    backend: Arc<dyn Backend>,
    tasks: VecDeque<FlushTask>,
    /// The result of the task that has just run.
    result: Option<StoreJob>,
    is_busy: bool,
    /// When the thread began the task that it is about to run.
    pub writing_since: Option<Micros>,
}

impl FlushThread {
    pub fn new(backend: Arc<dyn Backend>) -> FlushThread {
        FlushThread {
            backend,
            tasks: VecDeque::new(),
            result: None,
            is_busy: false,
            writing_since: None,
        }
    }
}

impl NodeProcess {
    /// Simulates a crash in the middle of a flush: only its first 0 to 7 transactions are
    /// committed.
    ///
    /// A flush is a series of transactions, and only the last one makes the new rows visible. So an
    /// interrupted flush leaves rows in the database that the restarted store must ignore.
    pub(super) fn flush_partially(&mut self, database: &Database, rng: &mut Rng) {
        let thread = &mut self.flush_thread;
        let Some(task @ FlushTask::Pending { .. }) = thread.tasks.pop_front() else { return };

        // A task cannot be interrupted, so a full database stands in for the crash: it aborts the
        // next transaction, and ends the task with an error.
        let was_full = database.is_full();
        let mut transactions_left = rng.u32(..8);
        let mut fill_database_when_due = || {
            database.set_full(was_full || transactions_left == 0);
            transactions_left = transactions_left.saturating_sub(1);
        };

        // The task pauses between its transactions, but not before the first.
        fill_database_when_due();
        task.run(&*thread.backend, &*self.host, &mut |_| fill_database_when_due());
        database.set_full(was_full);
    }
}

impl Simulation {
    pub(super) fn send_flush_task(&mut self, id: NodeId, task: FlushTask) {
        self.process_mut(id).flush_thread.tasks.push_back(task);
        self.begin_flush_task(id);
    }

    fn begin_flush_task(&mut self, id: NodeId) {
        let now = self.now;
        let thread = &mut self.process_mut(id).flush_thread;
        if !thread.is_busy && !thread.tasks.is_empty() {
            thread.is_busy = true;
            thread.writing_since = Some(now);
            self.schedule_flush_step(id, Task::RunFlush);
        }
    }

    pub(super) fn run_flush_task(&mut self, id: NodeId) -> SimResult {
        if self.retry_if_hung(id, Task::RunFlush) {
            return Ok(());
        }

        let NodeProcess { flush_thread: thread, host, .. } = self.process_mut(id);
        let task = thread.tasks.pop_front().expect("the thread has a task");
        let result = task.run(&*thread.backend, &**host, &mut |_| {});
        thread.writing_since = None;

        match &result {
            Some(StoreJob::RecheckDone(result)) => self.on_rechecked(id, result),
            Some(StoreJob::FlushDone { .. }) => self.maybe_remember_rows(id),
            _ => {}
        }
        self.process_mut(id).flush_thread.result = result;
        self.schedule_flush_step(id, Task::FinishFlush);
        Ok(())
    }

    pub(super) fn finish_flush_task(&mut self, id: NodeId) -> SimResult {
        let thread = &mut self.process_mut(id).flush_thread;
        thread.is_busy = false;
        if let Some(result) = thread.result.take() {
            self.send_store_job(id, result);
        }
        self.begin_flush_task(id);
        Ok(())
    }

    fn schedule_flush_step(&mut self, id: NodeId, step: Task) {
        let delay = self.rng.u64(..=self.config.disk.flush_step_delay_max);
        self.schedule_task(id, delay, step);
    }
}
