//! Stands in for the WAL thread: calls Solder's `WalWorker`, which writes to a simulated disk.
//!
//! 1. The worker writes all jobs that have arrived as one batch.
//! 2. The sync takes a random time. A crash during that time can lose or tear the batch.
//! 3. After the sync, the thread tells the checkers what is on disk.

use std::mem;

use solder_base::types::NodeId;
use solder_engine::storage::wal_worker::{SegmentFiller, WalJob, WalWorker};
use solder_wal::{PendingSegment, Record};
use test_support::checkers::CheckResult;
use test_support::checkers::durability::DurabilityChecker;
use test_support::sim_disk::SimDisk;

use super::{NodeProcess, Task};
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SimResult};

/// The replica must limit how many appends it queues, however long the disk stalls. This bound
/// belongs to the test, and only detects a queue that keeps growing.
const QUEUED_APPENDS_MAX: usize = 1024;

pub struct WalThread {
    worker: WalWorker<SimDisk>,
    mailbox: Vec<WalJob>,
    /// When the pending `Task::WriteWal` runs.
    pub wake_at: Option<Micros>,
    /// The records that are written but not synced, and the time of their write.
    unsynced: Option<(Vec<Record>, Micros)>,
    /// The appends since the last sync.
    queued_appends: usize,
    /// A model of what is synced. Outgoing votes and acknowledgements are checked against it.
    pub durability: DurabilityChecker,
}

impl WalThread {
    pub fn new(worker: WalWorker<SimDisk>, durability: DurabilityChecker) -> WalThread {
        WalThread {
            worker,
            mailbox: Vec::new(),
            wake_at: None,
            unsynced: None,
            queued_appends: 0,
            durability,
        }
    }

    pub fn writing_since(&self) -> Option<Micros> {
        self.unsynced.as_ref().map(|(_, since)| *since)
    }

    fn accept_jobs(&mut self) {
        for job in mem::take(&mut self.mailbox) {
            self.worker.accept(job);
        }
    }
}

/// A simulated disk allocates its segments immediately.
struct NoFiller;

impl SegmentFiller for NoFiller {
    fn start(&mut self, _: PendingSegment) {
        unreachable!("a simulated disk allocates nothing later");
    }

    fn is_done(&self) -> bool {
        false
    }

    fn finish(&mut self) -> Option<bool> {
        None
    }
}

impl Simulation {
    pub(super) fn send_wal_job(&mut self, id: NodeId, job: WalJob) -> SimResult {
        let thread = &mut self.process_mut(id).wal_thread;
        thread.queued_appends += usize::from(matches!(job, WalJob::Append(_)));
        if thread.queued_appends > QUEUED_APPENDS_MAX {
            return Err(format!("{id} keeps queueing appends for its WAL"));
        }

        thread.mailbox.push(job);
        self.wake_wal_thread(id, self.now);
        Ok(())
    }

    /// A thread that is syncing takes its jobs afterwards.
    fn wake_wal_thread(&mut self, id: NodeId, at: Micros) {
        if self.process(id).wal_thread.unsynced.is_none() {
            self.wake_by(id, at, Task::WriteWal, |process| &mut process.wal_thread.wake_at);
        }
    }

    pub(super) fn write_wal(&mut self, id: NodeId) -> SimResult {
        let now = self.now;
        let NodeProcess { wal_thread: thread, engine, .. } = self.process_mut(id);
        if thread.worker.has_failed() {
            return Ok(());
        }

        thread.accept_jobs();
        if thread.worker.members() != engine.raft().membership() {
            return Err(format!("the WAL of {id} would record outdated members"));
        }
        let records = thread.worker.write(&mut NoFiller);
        let needs_sync = !records.is_empty();
        thread.unsynced = Some((records, now));
        if !needs_sync {
            return self.finish_wal_turn(id);
        }

        let latency = self.random_sync_latency(id);
        self.schedule_task(id, latency, Task::SyncWal);
        Ok(())
    }

    /// Returns the duration of a sync, which is much longer during `Fault::SlowDisk`.
    fn random_sync_latency(&mut self, id: NodeId) -> Micros {
        let disk = &self.config.disk;
        let latency = self.rng.u64(disk.sync_min..=disk.sync_max);
        let is_slow = self.nodes[&id].slow_disk_until > self.now;
        if is_slow { latency * 10 + self.rng.u64(..disk.stall_max) } else { latency }
    }

    pub(super) fn sync_wal(&mut self, id: NodeId) -> SimResult {
        if self.retry_if_hung(id, Task::SyncWal) {
            return Ok(());
        }
        self.process_mut(id).wal_thread.queued_appends = 0;
        self.finish_wal_turn(id)
    }

    fn finish_wal_turn(&mut self, id: NodeId) -> SimResult {
        let thread = &mut self.process_mut(id).wal_thread;
        let (records, _) = thread.unsynced.take().expect("the worker has written");
        thread.worker.sync();
        if !thread.worker.has_failed() {
            self.record_synced(id, records).map_err(|violation| format!("{id} {violation}"))?;
        }

        let thread = &mut self.process_mut(id).wal_thread;
        thread.accept_jobs();
        thread.worker.maintain(&mut NoFiller);

        let (is_ready, deadline) = (thread.worker.is_ready(), thread.worker.deadline());
        if is_ready {
            // Group commit waits for more entries, unless they arrive earlier.
            let delay = thread.worker.batch_delay().unwrap_or_default();
            self.wake_wal_thread(id, self.now + delay.as_micros() as u64);
        } else if let Some(deadline) = deadline {
            self.wake_wal_thread(id, self.nodes[&id].true_time(deadline));
        }
        self.collect_reports(id)
    }

    /// Tells the node's checkers that these records are durable.
    fn record_synced(&mut self, id: NodeId, records: Vec<Record>) -> CheckResult {
        let node = self.node_mut(id);
        let durability = &mut node.process.as_mut().unwrap().wal_thread.durability;
        let markers = &mut node.storage.commit_markers;
        for record in records {
            match record {
                Record::HardState(hard_state) => durability.on_hard_state_synced(hard_state),
                Record::LogStart(start) => durability.on_log_start_synced(start),
                Record::Entry(entry) => durability.on_entry_synced(entry.id),
                // The marked entry must be on disk, and the next start must treat it as committed.
                Record::Committed(marker) => {
                    markers.on_marker_synced(marker, |entry| durability.is_durable(entry))?;
                }
            }
        }
        Ok(())
    }

    /// Returns true, and repeats the task later, while `Fault::HungDisk` lasts.
    pub(super) fn retry_if_hung(&mut self, id: NodeId, task: Task) -> bool {
        let remaining = self.nodes[&id].hung_disk_until.saturating_sub(self.now);
        if remaining > 0 {
            self.schedule_task(id, remaining, task);
        }
        remaining > 0
    }
}
