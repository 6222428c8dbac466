//! Stands in for the store thread: calls Solder's `StoreWorker`, after a random delay.

use std::mem;
use std::time::Instant;

use solder_base::types::NodeId;
use solder_engine::storage::store_worker::{StoreJob, StoreWorker};

use super::Task;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SimResult};

/// No command of the workload has so many parts.
const BUSY_STEPS_MAX: u32 = 50;

pub struct StoreThread {
    pub worker: StoreWorker,
    mailbox: Vec<StoreJob>,
    /// When the pending `Task::StepStore` runs.
    pub wake_at: Option<Micros>,
    /// How often in a row the worker has asked for another step immediately, without a job.
    busy_steps: u32,
}

impl StoreThread {
    pub fn new(mut worker: StoreWorker) -> StoreThread {
        worker.start();
        StoreThread { worker, mailbox: Vec::new(), wake_at: None, busy_steps: 0 }
    }
}

impl Simulation {
    pub(super) fn send_store_job(&mut self, id: NodeId, job: StoreJob) {
        let mailbox = &mut self.process_mut(id).store_thread.mailbox;
        mailbox.push(job);
        if mailbox.len() == 1 {
            self.wake_store_thread(id, self.now);
        }
    }

    /// The thread wakes a random time after `due_at`.
    pub(super) fn wake_store_thread(&mut self, id: NodeId, due_at: Micros) {
        let at = due_at + self.rng.u64(1..=self.config.disk.store_job_delay_max);
        self.wake_by(id, at, Task::StepStore, |process| &mut process.store_thread.wake_at);
    }

    pub(super) fn step_store(&mut self, id: NodeId) -> SimResult {
        let StoreThread { worker, mailbox, busy_steps, .. } =
            &mut self.process_mut(id).store_thread;
        if !mailbox.is_empty() {
            *busy_steps = 0;
        }
        let was_damaged = worker.store().is_damaged();
        for job in mailbox.drain(..) {
            worker.accept(job);
        }
        while worker.step() {}

        let tasks = mem::take(worker.flush_tasks());
        let deadline = worker.deadline();
        self.stats.partial_applies +=
            u64::from(self.process(id).store().partly_applied().is_some());

        for task in tasks {
            self.send_flush_task(id, task);
        }
        if let Some(deadline) = deadline {
            self.check_store_thread_rests(id, deadline)?;
            self.wake_store_thread(id, self.nodes[&id].true_time(deadline).max(self.now));
        }
        // The reports may still be about the damaged database.
        self.collect_reports(id)?;
        if was_damaged
            && self.process(id).is_receiving_snapshot()
            && !self.process(id).store().is_damaged()
        {
            // A new database has replaced the damaged one.
            self.node_mut(id).storage.damage.on_replaced();
        }
        Ok(())
    }

    /// A real thread would use a whole core until its next job arrives.
    fn check_store_thread_rests(&mut self, id: NodeId, deadline: Instant) -> SimResult {
        let is_busy = deadline <= self.set_clock(id);
        let busy_steps = &mut self.process_mut(id).store_thread.busy_steps;
        *busy_steps = if is_busy { *busy_steps + 1 } else { 0 };

        if *busy_steps > BUSY_STEPS_MAX {
            return Err(format!("the store thread of {id} spins"));
        }
        Ok(())
    }
}
