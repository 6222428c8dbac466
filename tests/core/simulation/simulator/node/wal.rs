//! Simulates the thread that writes a node's write-ahead log (WAL), with Solder's real WAL code on
//! a simulated disk. Each step is a `Task` that the cluster simulator schedules in virtual time.
//!
//! 1. The node's replica (its Raft core) queues appends. The thread writes them as one batch.
//! 2. The sync takes a random time. A crash during that time can lose or tear the batch.
//! 3. The thread tells the checkers what is on disk, and sends `Event::Persisted` to the replica.
//!
//! While the disk is full, the thread keeps the appends and retries periodically.

use std::mem;

use solder_base::types::NodeId;
use solder_raft::WriteTicket;
use solder_replica::{Append, Event};
use solder_wal::{Record, Wal, WalError};
use test_support::checkers::CheckResult;
use test_support::checkers::durability::DurabilityChecker;
use test_support::sim_disk::SimDisk;

use super::Task;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, Micros, SimResult};

/// How often the thread checks whether a full disk has space again.
const RETRY_INTERVAL: Micros = 300 * MILLI;

pub struct WalThread {
    pub wal: Wal<SimDisk>,
    /// The appends that the replica has requested, and that are not written yet.
    pub queue: Vec<Append>,
    /// The batch that has been written, but not synced yet.
    unsynced: Option<Batch>,
    /// Whether the WAL's disk has free space. This is the last value reported to the replica.
    pub has_space: bool,
    /// A model of what is synced. Outgoing votes and acknowledgements are checked against it.
    pub durability: DurabilityChecker,
}

struct Batch {
    records: Vec<Record>,
    /// The ticket of the last append. A ticket identifies an append to the replica, which gets it
    /// back in `Event::Persisted`. Completing it completes all earlier appends.
    ticket: WriteTicket,
}

impl WalThread {
    pub fn new(wal: Wal<SimDisk>, durability: DurabilityChecker) -> WalThread {
        WalThread { wal, queue: Vec::new(), unsynced: None, has_space: true, durability }
    }

    pub fn is_syncing(&self) -> bool {
        self.unsynced.is_some()
    }
}

impl Simulation {
    /// Writes the queued appends, unless a sync is in progress.
    pub(super) fn wake_wal_thread(&mut self, id: NodeId) -> SimResult {
        let process = self.process_mut(id);
        let thread = &mut process.wal_thread;
        if thread.is_syncing() || thread.queue.is_empty() {
            return Ok(());
        }

        let appends = mem::take(&mut thread.queue);
        let batch = build_batch(&appends);
        // There is nothing to sync, but the replica still waits for the ticket.
        if batch.records.is_empty() {
            self.send_completion(id, Event::Persisted(batch.ticket));
            return Ok(());
        }

        match thread.wal.write(&batch.records, process.replica.node().membership()) {
            Ok(()) => {
                thread.unsynced = Some(batch);
                let latency = self.random_sync_latency(id);
                self.schedule_task(id, latency, Task::FinishWalSync);
            }
            Err(WalError::Full { .. }) => {
                // Keep the appends for `retry_wal_write`, which `report_wal_space` schedules.
                thread.queue = appends;
                let has_space = false;
                self.report_wal_space(id, has_space)?;
            }
            Err(WalError::Io { .. }) => self.restart_after_io_error(id),
            Err(error) => return Err(format!("{id} cannot write its WAL: {error}")),
        }
        Ok(())
    }

    /// Returns the duration of a sync, which is much longer during `Fault::SlowDisk`.
    fn random_sync_latency(&mut self, id: NodeId) -> Micros {
        let disk = &self.config.disk;
        let latency = self.rng.u64(disk.sync_min..=disk.sync_max);
        let is_slow = self.nodes[&id].slow_disk_until > self.now;
        if is_slow { latency * 10 + self.rng.u64(..disk.stall_max) } else { latency }
    }

    pub(super) fn finish_wal_sync(&mut self, id: NodeId) -> SimResult {
        let thread = &mut self.process_mut(id).wal_thread;
        let batch = thread.unsynced.take().expect("a sync is in progress");
        if thread.wal.sync().is_err() {
            self.restart_after_io_error(id);
            return Ok(());
        }
        // The WAL keeps a spare segment file. If it cannot allocate that file, the disk is full.
        let has_space = thread.wal.ensure_spare().is_ok();

        self.record_synced(id, batch.records).map_err(|violation| format!("{id} {violation}"))?;
        self.send_completion(id, Event::Persisted(batch.ticket));
        self.wake_wal_thread(id)?;
        self.report_wal_space(id, has_space)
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

    /// Runs periodically while the disk is full. The write may end in an I/O error, which crashes
    /// the node, so the process can be gone afterwards.
    pub(super) fn retry_wal_write(&mut self, id: NodeId) -> SimResult {
        self.wake_wal_thread(id)?;
        let Some(process) = &mut self.node_mut(id).process else { return Ok(()) };

        let thread = &mut process.wal_thread;
        // A successful write reports free space when its sync finishes. With nothing to write, try
        // to allocate the spare segment file instead.
        let is_idle = !thread.is_syncing() && thread.queue.is_empty();
        let has_space = thread.has_space || (is_idle && thread.wal.ensure_spare().is_ok());
        if !has_space {
            self.schedule_task(id, RETRY_INTERVAL, Task::RetryWalWrite);
        }
        self.report_wal_space(id, has_space)
    }

    /// Notifies the replica if the WAL has run out of space, or has space again.
    fn report_wal_space(&mut self, id: NodeId, has_space: bool) -> SimResult {
        let Some(process) = &mut self.node_mut(id).process else { return Ok(()) };
        if process.wal_thread.has_space == has_space {
            return Ok(());
        }

        process.wal_thread.has_space = has_space;
        if !has_space {
            self.schedule_task(id, RETRY_INTERVAL, Task::RetryWalWrite);
        }
        self.step_replica(id, Event::WalSpace(has_space))
    }
}

/// Merges appends into one batch. The batch ends with the newest commit marker, a record which says
/// that the entries up to some index are committed.
fn build_batch(appends: &[Append]) -> Batch {
    let mut records = Vec::new();
    for append in appends {
        records.extend(append.hard_state.map(Record::HardState));
        records.extend(append.log_start.map(Record::LogStart));
        records.extend(append.entries.iter().cloned().map(Record::Entry));
    }

    let newest_commit_marker = appends.iter().rev().find_map(|append| append.committed);
    records.extend(newest_commit_marker.map(Record::Committed));
    Batch { records, ticket: appends.last().expect("the batch is not empty").ticket }
}
