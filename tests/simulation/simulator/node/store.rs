//! Simulates a node's store thread. It applies committed entries, and sends and receives snapshots
//! (which Solder's code calls transfers). It runs one job at a time, each after a random delay.
//!
//! This file is part of the simulator, which runs a whole cluster in one thread, in virtual time.
//! The replica is Solder's Raft core for one member, which does no I/O: it takes events and returns
//! effects. It queues the jobs, and gets their results as completion events. The store keeps
//! applied changes in memory until a flush writes them to the database, and stops applying while
//! that memory is full.
//!
//! The checkers get the store's hash after each entry, which must be equal on all nodes. They also
//! get every change to a key, in the event log.

use std::collections::VecDeque;

use solder_base::types::{Entry, EntryId, Index, KeyRange, KeyRev, NodeId, Payload};
use solder_core::replica::{Event, TransferDone, TransferJob, jobs};
use solder_core::store::{SliceLimits, StoreError};

use super::Task;
use crate::simulator::simulation::Simulation;
use crate::simulator::workload::to_logged_event;
use crate::simulator::{MILLI, Micros, SimResult};

/// How long the thread waits before it continues a job that it could not finish.
const RETRY_INTERVAL: Micros = 20 * MILLI;

pub struct StoreThread {
    pub queue: VecDeque<StoreJob>,
    /// Whether a `Task::RunStoreJob` is in the event queue.
    is_scheduled: bool,
    /// Whether the store accepts more entries. This is about its memory for unflushed changes, not
    /// about the disk. It is the last value reported to the replica.
    pub has_space: bool,
}

pub enum StoreJob {
    Apply(VecDeque<Entry>),
    /// One step of sending or receiving a snapshot.
    Snapshot(TransferJob),
}

impl StoreThread {
    pub fn new() -> StoreThread {
        StoreThread { queue: VecDeque::new(), is_scheduled: false, has_space: true }
    }
}

impl Simulation {
    /// Schedules the next job, if there is one and the thread is idle.
    pub(super) fn wake_store_thread(&mut self, id: NodeId) {
        let Some(process) = &mut self.node_mut(id).process else { return };
        let thread = &mut process.store_thread;
        if !thread.is_scheduled && !thread.queue.is_empty() {
            thread.is_scheduled = true;
            let delay = self.rng.u64(..=self.config.disk.apply_max);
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

    fn retry_store_job_later(&mut self, id: NodeId, job: StoreJob) {
        let thread = &mut self.process_mut(id).store_thread;
        thread.queue.push_front(job);
        thread.is_scheduled = true;
        self.schedule_task(id, RETRY_INTERVAL, Task::RunStoreJob);
    }

    /// Applies entries until the store needs a flush. The checkers run after each entry.
    fn apply_entries(&mut self, id: NodeId, mut entries: VecDeque<Entry>) -> SimResult {
        let mut outcomes = Vec::new();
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
                Err(error) => return Err(format!("{id} cannot apply {}: {error}", entry.id)),
            }
        }

        // Entries remain if the store waits for a flush, or is in the middle of a large command.
        let has_space = entries.is_empty();
        if !has_space {
            self.retry_store_job_later(id, StoreJob::Apply(entries));
        }
        let index = self.process(id).store.applied().index;
        self.send_completion(id, Event::Applied { index, outcomes });
        self.wake_store_thread(id);
        self.report_store_space(id, has_space)
    }

    fn on_entry_applied(&mut self, id: NodeId, entry: &Entry, index: Index) -> SimResult {
        if let Payload::Membership { .. } = entry.payload {
            let membership = self.process(id).store.membership().clone();
            // The fault injector needs the current voters, to avoid destroying the quorum.
            self.faults.record_membership(entry.id, membership);
        }
        self.stats.committed_entries = self.stats.committed_entries.max(index.0);

        let hash = self.process(id).store.state_hash();
        self.checkers.raft_safety.on_apply(id, index, hash)?;
        self.extend_event_log(id)
    }

    /// If this node is the first to reach a revision, copies the new events to the event log.
    fn extend_event_log(&mut self, id: NodeId) -> SimResult {
        let store = &self.process(id).store;
        let last_logged = self.checkers.event_log.last_revision();
        if store.revision() <= last_logged {
            return Ok(());
        }

        let mut events = Vec::new();
        // `main` is the revision, and `sub` is the position of a change within that revision.
        let mut from = KeyRev { main: last_logged.next(), sub: 0 };
        loop {
            let slice = store
                .history(from, &KeyRange::all(), SliceLimits { rows: 1000, bytes: 1 << 20 })
                .map_err(|error| format!("{id} cannot read what it has just applied: {error}"))?;
            events.extend(slice.events.into_iter().map(to_logged_event));
            if slice.done {
                break;
            }
            from = slice.next;
        }
        self.checkers.event_log.merge(&events)?;
        Ok(())
    }

    /// Notifies the replica if the store has stopped or resumed accepting entries.
    fn report_store_space(&mut self, id: NodeId, has_space: bool) -> SimResult {
        let thread = &mut self.process_mut(id).store_thread;
        if thread.has_space == has_space {
            return Ok(());
        }
        thread.has_space = has_space;
        self.step_replica(id, Event::StoreSpace(has_space))
    }

    fn run_snapshot_job(&mut self, id: NodeId, job: TransferJob) -> SimResult {
        let chunk_bytes = self.config.limits.snapshot_chunk_bytes;
        let process = self.process_mut(id);
        // Opening a snapshot and receiving one change data that a flush works on, so Solder
        // requires that no flush is in progress during those steps.
        if jobs::conflicts_with_flush(&job) && process.flush_thread.is_flushing() {
            self.retry_store_job_later(id, StoreJob::Snapshot(job));
            return Ok(());
        }

        match jobs::transfer(&mut process.store, job.clone(), chunk_bytes) {
            // This step has no result for the replica.
            Ok(None) => {}
            Ok(Some(done)) => {
                if let TransferDone::Finished { at, .. } = &done {
                    self.on_snapshot_installed(id, *at)?;
                }
                self.send_completion(id, Event::Transfer(done));
            }
            Err(StoreError::Full { .. }) => self.retry_store_job_later(id, StoreJob::Snapshot(job)),
            Err(error) => return Err(format!("{id} cannot run {job:?}: {error}")),
        }
        self.wake_store_thread(id);
        Ok(())
    }

    fn on_snapshot_installed(&mut self, id: NodeId, last_entry: EntryId) -> SimResult {
        let hash = self.process(id).store.state_hash();
        self.checkers.raft_safety.on_apply(id, last_entry.index, hash)?;

        let process = self.process_mut(id);
        // Installing a snapshot bypasses the WAL, so the store must have flushed it. The node may
        // then acknowledge those entries although its WAL lacks them.
        assert_eq!(process.store.flushed().index, last_entry.index, "the snapshot is not on disk");
        process.wal_thread.durability.on_snapshot_synced(last_entry);
        Ok(())
    }
}
