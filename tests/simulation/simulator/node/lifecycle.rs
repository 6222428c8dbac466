//! Creates, starts and crashes nodes. A start runs Solder's real recovery code on whatever the last
//! crash left on the disk.
//!
//! This file is part of the simulator, which runs a whole cluster in one thread, in virtual time.
//! The replica is Solder's Raft core for one member, which does no I/O: it takes events and returns
//! effects. A `NodeProcess` holds the replica and everything else that a crash erases. A node's
//! incarnation increases with each start and crash, which cancels the tasks that its previous
//! process had scheduled.

use std::collections::{BTreeMap, VecDeque};

use solder_base::types::{ClusterId, Membership, NodeId, StartHistory};
use solder_core::raft;
use solder_core::replica::{self, Replica, boot};
use solder_core::store::{self, Store, StoreError};
use solder_core::wal::{self, Record, Recovered, Wal, WalError};
use test_support::checkers::commit_marker::CommitMarkerChecker;
use test_support::checkers::durability::DurabilityChecker;
use test_support::sim_disk::SimDisk;

use super::flush::FlushThread;
use super::store::StoreThread;
use super::wal::WalThread;
use super::{NodeProcess, SimNode, Storage, Task};
use crate::simulator::autopilot::AutopilotDriver;
use crate::simulator::database::Database;
use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::Simulation;
use crate::simulator::workload::Probe;
use crate::simulator::{MILLI, SECOND, SimResult, trace};

const CLUSTER_ID: ClusterId = ClusterId(0x50_1d);

impl Simulation {
    /// Adds a node with an empty disk, without starting it.
    pub fn add_node(&mut self, id: NodeId, initial_membership: Membership) {
        let use_lmdb = self.config.store.use_lmdb;
        let node = SimNode {
            id,
            initial_membership,
            storage: Storage {
                wal_disk: SimDisk::new(),
                database: if use_lmdb { Database::lmdb() } else { Database::in_memory() },
                starts: StartHistory::default(),
                commit_markers: CommitMarkerChecker::default(),
            },
            process: None,
            incarnation: 0,
            clock_slowdown_percent: self.rng.u64(..=self.config.clock_slowdown_percent_max),
            timeouts: self.timeouts,
            ticks: 0,
            paused_until: 0,
            slow_disk_until: 0,
            disk_full_since: None,
            is_disk_lost: false,
            probe: Probe::default(),
        };
        self.nodes.insert(id, node);
    }

    pub fn start_all_nodes(&mut self) -> SimResult {
        for id in self.nodes_with_disk() {
            self.start_node(id)?;
        }
        Ok(())
    }

    /// Starts a node, unless it is already running or has lost its disk.
    pub fn start_node(&mut self, id: NodeId) -> SimResult {
        if self.is_running(id) || self.nodes[&id].is_disk_lost {
            return Ok(());
        }
        let process = match self.boot(id) {
            Ok(process) => process,
            // Treat the failed start as a power cut, which also clears a failing sync.
            Err(BootError::Transient) => {
                let node = self.nodes.get_mut(&id).unwrap();
                node.storage.wal_disk.crash(&mut self.rng);
                self.schedule(SECOND, SimEvent::StartNode(id));
                return Ok(());
            }
            Err(BootError::Fatal(reason)) => return Err(format!("{id} cannot start: {reason}")),
        };
        trace::log(self.now, || format!("{id} starts: {}", trace::describe(process.raft())));
        self.check_recovered_state(id, &process)?;
        self.node_mut(id).process = Some(process);

        // The random offset keeps the nodes from ticking in step.
        let first_tick = self.rng.u64(..self.nodes[&id].tick_interval());
        self.schedule_task(id, first_tick, Task::Tick);
        self.schedule_task(id, first_tick, Task::StartFlush);
        self.connect_to_peers(id);
        Ok(())
    }

    /// Checks that the store has only committed entries, and that the node has restored the commit
    /// index that its WAL recorded. A node that is receiving a snapshot is exempt from the second
    /// check.
    fn check_recovered_state(&mut self, id: NodeId, process: &NodeProcess) -> SimResult {
        self.checkers.raft_safety.on_start(id, process.store.applied().index)?;
        if process.raft().is_catching_up() {
            return Ok(());
        }
        let markers = &self.nodes[&id].storage.commit_markers;
        markers
            .check_start(process.raft().commit())
            .map_err(|violation| format!("{id} {violation}"))
    }

    /// Recovers the store and the WAL from disk, and creates a replica from them.
    fn boot(&mut self, id: NodeId) -> Result<NodeProcess, BootError> {
        let node = self.node_mut(id);
        node.incarnation += 1;
        // A rollback replaces the storage with an older backup. To detect that, a node lists its
        // starts on disk, each with a sequence number and a mark, and its peers remember the latest
        // start. A real server uses a random mark. The incarnation serves here, because a rollback
        // does not reset it: a start after a rollback differs from the lost start with the same
        // number.
        node.storage.starts.record_start(node.incarnation);
        let starts = node.storage.starts.clone();
        let start = starts.last();

        let backend = node.storage.database.open()?;
        let mut store = Store::open(backend.clone(), self.store_options(id))?;
        if !store.is_initialised() {
            store.init(CLUSTER_ID, self.nodes[&id].initial_membership.clone())?;
        }

        let (mut wal, log) = self.open_wal(id, &store)?;
        let hard_state = log.hard_state;
        let mut boot =
            boot::reconcile(&store, log).map_err(|gap| BootError::Fatal(gap.to_string()))?;
        // Peers compare the history of starts in handshakes, to detect storage that was restored
        // from a backup. An empty history turns that off.
        boot.restored.starts =
            if self.config.network.handshakes { starts } else { StartHistory::default() };
        // The WAL is older than a snapshot in the store, so it restarts after that snapshot.
        if let Some(log_start) = boot.log_start {
            wal.write(&[Record::LogStart(log_start)], store.membership())?;
            wal.sync()?;
        }

        let durable_entries = boot.restored.entries.iter().map(|entry| entry.id);
        let durability = DurabilityChecker::new(store.applied().index, durable_entries, hard_state);
        Ok(NodeProcess {
            replica: Replica::new(self.replica_options(id), boot, self.rng.fork()),
            store,
            autopilot: AutopilotDriver::default(),
            wal_thread: WalThread::new(wal, durability),
            store_thread: StoreThread::new(),
            flush_thread: FlushThread::new(backend),
            completions: VecDeque::new(),
            last_completion_at: 0,
            start,
            peer_memories: BTreeMap::new(),
        })
    }

    fn open_wal(
        &mut self,
        id: NodeId,
        store: &Store,
    ) -> Result<(Wal<SimDisk>, boot::RecoveredLog), WalError> {
        let options = wal::Options {
            segment_bytes: self.config.limits.wal_segment_bytes,
            cluster: CLUSTER_ID,
            member: id,
            bugs: self.bugs,
        };
        let checkpoint = wal::StoreCheckpoint {
            applied: store.applied().index,
            // The store has a receive mark while a snapshot is partly received. Such a store may
            // end before the WAL starts, which recovery must then accept.
            catching_up: store.receive_mark().is_some(),
            members: store.membership(),
        };
        let disk = self.nodes[&id].storage.wal_disk.clone();
        let (wal, recovered) = Wal::open(disk, options, checkpoint, self.rng.fork())?;

        let Recovered { hard_state, start, entries, committed, warning, .. } = recovered;
        // The WAL returns a warning if it has dropped a partly written batch.
        self.stats.torn_wal_batches += u64::from(warning.is_some());
        Ok((wal, boot::RecoveredLog { hard_state, start, entries, committed }))
    }

    /// Cuts a node's power. Its memory is lost, and unsynced writes may be lost or torn.
    pub fn crash_node(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(process) = node.process.take() else { return };
        trace::log(self.now, || format!("{id} crashes"));

        let stats = &mut self.stats;
        stats.crashes += 1;
        stats.crashes_during_wal_write += u64::from(process.wal_thread.is_syncing());
        stats.crashes_during_partial_apply += u64::from(process.store.partly_applied().is_some());
        stats.crashes_during_snapshot += u64::from(process.is_receiving_snapshot());

        // If a flush has started, half of the crashes strike while it is being written, and the
        // others before it has written anything.
        if self.rng.bool() {
            process.flush_thread.write_partially(&node.storage.database, &mut self.rng);
        }
        drop(process);
        node.incarnation += 1;
        node.storage.wal_disk.crash(&mut self.rng);

        // The node will never respond to these requests, so they must not count as stuck.
        self.workload.pending.retain(|_, request| request.node != id);
        self.notify_peers_of_disconnect(id);
    }

    /// After an I/O error, a real server exits and its service manager restarts it.
    pub(super) fn restart_after_io_error(&mut self, id: NodeId) {
        self.crash_node(id);
        let downtime = self.rng.u64(10 * MILLI..2 * SECOND);
        self.schedule(downtime, SimEvent::StartNode(id));
    }

    /// Crashes a node and replaces its storage with a backup. Its messages in flight are lost.
    pub fn restore_backup(&mut self, id: NodeId, backup: Storage) {
        self.crash_node(id);
        self.queue.drop_messages(id);

        let start = backup.starts.last().number;
        trace::log(self.now, || format!("{id} is rolled back to a backup from start {start}"));
        self.node_mut(id).storage = backup;
    }

    /// Makes a node use the cluster's newest timeouts.
    pub fn update_timeouts(&mut self, id: NodeId) {
        self.node_mut(id).timeouts = self.timeouts;
        if self.is_running(id) {
            let options = self.replica_options(id);
            self.process_mut(id).replica.set_timeouts(&options);
            self.stats.timeout_updates += 1;
        }
    }

    fn store_options(&self, id: NodeId) -> store::Options {
        // Some nodes flush one page per transaction, so that crashes interrupt their flushes.
        let modulus = self.config.store.tiny_flush_modulus;
        let has_tiny_flushes = modulus.is_some_and(|modulus| id.0.is_multiple_of(modulus));
        store::Options {
            pending_bytes_max: self.config.limits.unflushed_bytes,
            flush_pages_max: if has_tiny_flushes { 1 } else { 64 },
            bugs: self.bugs,
        }
    }

    /// The counts are small, so that a short run reaches them. A relay is a member that forwards
    /// entries to learners, and the fanout is the number of learners that it serves.
    fn replica_options(&self, id: NodeId) -> replica::Options {
        let limits = self.config.limits;
        let timeouts = self.nodes[&id].timeouts;
        replica::Options {
            raft: raft::Options {
                id,
                election_ticks: timeouts.election_ticks,
                heartbeat_ticks: 1,
                append_bytes_max: limits.append_bytes,
                window_bytes: limits.window_bytes,
                uncommitted_bytes_max: limits.uncommitted_bytes,
                tail_bytes_max: limits.tail_bytes,
                lag_bytes_max: limits.tail_bytes,
                apply_bytes_max: limits.unapplied_bytes,
                reads_max: 64,
                // With a fanout of 1 or 2, even a few learners form chains of relays.
                relay_fanout: 1 + id.0 as usize % 2,
                // How often the leader asks a learner that has a relay for its position.
                relay_check_ticks: 40,
                // At this many commits per tick, a large cluster relays only once per tick.
                relay_busy_entries: 2,
                bugs: self.bugs,
            },
            // The idle time after which the commit index is written to the WAL. It is far below the
            // real value, because a run lasts seconds instead of hours.
            mark_idle_ticks: 20,
            request_timeout_ticks: timeouts.request_ticks,
            requests_max: 256,
            // A transfer sends a snapshot to a member, in chunks. The sender repeats a message that
            // gets no response, and gives up after a time without progress.
            transfers_max: 2,
            transfer_chunk_bytes: limits.snapshot_chunk_bytes,
            transfer_resend_ticks: 3,
            transfer_give_up_ticks: 50,
        }
    }
}

enum BootError {
    /// An injected disk fault prevented the start. The node tries again later.
    Transient,
    /// Recovery failed, which is a bug.
    Fatal(String),
}

impl From<WalError> for BootError {
    fn from(error: WalError) -> BootError {
        match error {
            WalError::Full { .. } | WalError::Io { .. } => BootError::Transient,
            error => BootError::Fatal(error.to_string()),
        }
    }
}

impl From<StoreError> for BootError {
    fn from(error: StoreError) -> BootError {
        match error {
            StoreError::Full { .. } => BootError::Transient,
            error => BootError::Fatal(error.to_string()),
        }
    }
}
