//! Simulates a node's store thread, which applies committed entries to Solder's real store.
//!
//! The node's replica (its Raft core) queues jobs. The thread runs one job at a time, each after a
//! random delay, and sends the result back as a completion event. The store keeps applied changes
//! in memory until a flush writes them to the database, and accepts no entries while that memory is
//! full.
//!
//! After each entry, the simulator checks that the store agrees with the stores of the other nodes.

use std::collections::VecDeque;

use solder_base::types::{Entry, Index, NodeId, Payload};
use solder_replica::{Event, TransferJob, jobs};

use super::Task;
use super::contents::read_events_from;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SimResult};

/// How long the thread waits before it continues a job that it could not finish.
const RETRY_INTERVAL: Micros = 20 * MILLI;

pub struct StoreThread {
    pub queue: VecDeque<StoreJob>,
    /// Whether a `Task::RunStoreJob` is in the event queue.
    is_scheduled: bool,
    /// The last value reported to the replica.
    pub accepts_entries: bool,
}

pub enum StoreJob {
    Apply(VecDeque<Entry>),
    /// One step of sending or receiving a snapshot.
    Snapshot(TransferJob),
}

impl StoreThread {
    pub fn new() -> StoreThread {
        StoreThread { queue: VecDeque::new(), is_scheduled: false, accepts_entries: true }
    }
}

impl Simulation {
    /// Schedules the next job, if there is one and the thread is idle.
    pub(super) fn wake_store_thread(&mut self, id: NodeId) {
        let Some(process) = &mut self.node_mut(id).process else { return };
        let thread = &mut process.store_thread;
        if !thread.is_scheduled && !thread.queue.is_empty() {
            thread.is_scheduled = true;
            let delay = self.rng.u64(..=self.config.disk.store_job_delay_max);
            self.schedule_task(id, delay, Task::RunStoreJob);
        }
    }

    pub(super) fn run_store_job(&mut self, id: NodeId) -> SimResult {
        let thread = &mut self.process_mut(id).store_thread;
        thread.is_scheduled = false;
        match thread.queue.pop_front() {
            Some(StoreJob::Apply(entries)) => self.apply_entries(id, entries),
            Some(StoreJob::Snapshot(job)) => self.run_snapshot_job(id, job),
            None => Ok(()),
        }
    }

    pub(super) fn retry_store_job_later(&mut self, id: NodeId, job: StoreJob) {
        let thread = &mut self.process_mut(id).store_thread;
        thread.queue.push_front(job);
        thread.is_scheduled = true;
        self.schedule_task(id, RETRY_INTERVAL, Task::RunStoreJob);
    }

    /// Applies entries until the store needs a flush. The checkers run after each entry.
    fn apply_entries(&mut self, id: NodeId, mut entries: VecDeque<Entry>) -> SimResult {
        let mut outcomes = Vec::new();
        let mut failure = None;
        while let Some(entry) = entries.front() {
            let store = &mut self.process_mut(id).store;
            if store.pending_full() {
                break;
            }
            match jobs::apply(store, entry, id) {
                Ok(Some(Event::Applied { index, outcomes: entry_outcomes })) => {
                    outcomes.extend(entry_outcomes);
                    self.on_entry_applied(id, entry, index)?;
                    entries.pop_front();
                }
                // The store has applied only a part of a large command.
                Ok(None) => {
                    self.stats.partial_applies += 1;
                    break;
                }
                Ok(Some(event)) => unreachable!("applying an entry returned {event:?}"),
                // A damaged store drops all entries.
                Err(error) => {
                    failure = Some((format!("apply {}", entry.id), error));
                    entries.clear();
                }
            }
        }

        // Entries remain if the store waits for a flush, or is in the middle of a large command.
        let accepts_entries = entries.is_empty();
        if !accepts_entries {
            self.retry_store_job_later(id, StoreJob::Apply(entries));
        }
        let store = &self.process(id).store;
        if !store.is_damaged() {
            self.send_completion(id, Event::Applied { index: store.applied().index, outcomes });
        }
        if let Some((action, error)) = failure {
            self.on_store_error(id, &action, &error)?;
        }
        self.wake_store_thread(id);
        self.report_store_readiness(id, accepts_entries)
    }

    fn on_entry_applied(&mut self, id: NodeId, entry: &Entry, index: Index) -> SimResult {
        if let Payload::Membership { .. } = entry.payload {
            let membership = self.process(id).store.membership().clone();
            // The fault injector needs the current voters, to avoid destroying the quorum.
            self.faults.record_membership(entry.id, membership);
        }
        self.stats.committed_entries = self.stats.committed_entries.max(index.0);
        if self.nodes[&id].storage.damage.is_store_suspect || self.config.may_fork() {
            return Ok(());
        }

        // All nodes must have the same hash at the same index.
        let hash = self.process(id).store.state_hash();
        self.checkers.raft_safety.on_apply(id, index, hash)?;
        self.extend_event_log(id)
    }

    /// The event log lists every change to a key, and the clients' results are checked against it.
    /// The first node that reaches a revision adds that revision's events.
    fn extend_event_log(&mut self, id: NodeId) -> SimResult {
        let store = &self.process(id).store;
        let last_logged = self.checkers.event_log.last_revision();
        if store.revision() <= last_logged {
            return Ok(());
        }

        let events = read_events_from(store, last_logged.next())
            .map_err(|error| format!("{id} cannot read what it has just applied: {error}"))?;
        self.checkers.event_log.merge(&events)?;
        Ok(())
    }

    /// Notifies the replica if the store has stopped or resumed accepting entries.
    fn report_store_readiness(&mut self, id: NodeId, accepts_entries: bool) -> SimResult {
        let thread = &mut self.process_mut(id).store_thread;
        if thread.accepts_entries == accepts_entries {
            return Ok(());
        }
        thread.accepts_entries = accepts_entries;
        self.step_replica(id, Event::StoreSpace(accepts_entries))
    }
}
