//! A simulated machine that runs one member of the cluster.
//!
//! A [`SimNode`] holds what survives a crash, mainly its [`Storage`]. While the node has power, it
//! also has a [`NodeProcess`], which contains Solder's real replica, WAL and store.
//!
//! A real server runs those parts on separate threads. Here, each step of a thread is a [`Task`] in
//! the event queue. Each thread does one thing at a time, with a random delay, and a crash can fall
//! between any two tasks.
//!
//! ```text
//!   ticks, messages, requests --> replica --> messages, responses
//!                                  |   ^
//!                appends, entries  v   |  completions
//!                            wal, store <--> flush --> database
//! ```
//!
//! The replica is Solder's Raft core, which does no I/O. The other threads do the I/O that it
//! requests, and report finished work in events called completions. The flush thread writes the
//! store's in-memory changes to the database.

mod boot;
mod connections;
mod contents;
mod flush;
mod handshakes;
mod idle_ticks;
mod lifecycle;
mod options;
mod outgoing;
mod repair;
mod replica;
mod snapshots;
mod store;
mod wal;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use solder_base::types::{Membership, NodeId, ProcessStart, StartHistory};
use solder_mvcc::store::Store;
use solder_raft::{self as raft, HistoryReport, PeerMemory, Role};
use solder_replica::{Event, Replica, TransferDone};
use test_support::checkers::commit_marker::CommitMarkerChecker;
use test_support::checkers::raft_safety::RaftState;
use test_support::sim_disk::{Faults, SimDisk};

pub use self::boot::CLUSTER_ID;
pub use self::contents::{StoreContents, read_events_from};
use self::flush::FlushThread;
pub use self::handshakes::Handshake;
use self::store::StoreThread;
use self::wal::WalThread;
use super::autopilot::AutopilotDriver;
use super::config::Timeouts;
use super::database::Database;
use super::faults::InjectedDamage;
use super::fork_checks::LogModel;
use super::queue::SimEvent;
use super::simulation::Simulation;
use super::workload::Probe;
use super::{Micros, SimResult};

pub struct SimNode {
    pub id: NodeId,
    /// Initializes an empty store. It is empty for a node that joins later.
    initial_membership: Membership,
    pub storage: Storage,
    /// `None` while the node has no power.
    pub process: Option<NodeProcess>,
    /// Increases with every start and crash. It identifies events that outlived their process.
    incarnation: u64,

    /// Each of this node's ticks is longer than `timeouts.tick` by this percentage.
    pub clock_slowdown_percent: u64,
    /// The timeouts that this node uses. They lag behind the cluster's during a change.
    timeouts: Timeouts,
    /// The number of ticks, over all restarts.
    pub ticks: u64,

    /// Until this time, the event loop defers every event that this node's process would handle.
    pub paused_until: Micros,
    /// Until this time, WAL syncs take at least ten times as long.
    pub slow_disk_until: Micros,
    /// When `Fault::FullMinority` filled this node's disk.
    pub disk_full_since: Option<Micros>,
    /// If set, the node never starts again.
    pub is_disk_lost: bool,
    /// The node's storage has been replaced with a backup at least once.
    was_rolled_back: bool,

    /// The write that this node must acknowledge after the faults have ended.
    pub probe: Probe,
}

/// Everything on a node's disk. The rollback fault replaces all of it with an older backup.
pub struct Storage {
    pub wal_disk: SimDisk,
    pub database: Database,
    pub damage: InjectedDamage,
    /// Only in runs that may fork.
    pub log_model: LogModel,
    /// The node's past starts. Solder compares them with its peers' memory to detect a rollback.
    starts: StartHistory,
    /// Tracks the WAL records which say that an entry is committed.
    commit_markers: CommitMarkerChecker,
}

/// Everything in a node's memory. A crash drops it.
pub struct NodeProcess {
    pub replica: Replica,
    pub store: Store,
    /// Runs the part of Solder that chooses which members are voters.
    pub autopilot: AutopilotDriver,
    wal_thread: WalThread,
    store_thread: StoreThread,
    flush_thread: FlushThread,
    /// Results of the WAL and store threads that the replica has not received yet, in order.
    completions: VecDeque<Event>,
    /// When the newest of `completions` arrives. No later completion may arrive earlier.
    last_completion_at: Micros,
    /// Identifies this process to its peers.
    start: ProcessStart,
    /// What this process has seen of each peer. It sends that to the peer in a handshake.
    peer_memories: BTreeMap<NodeId, PeerMemory>,
    /// The peers whose connection was reset since this process last sent them a handshake.
    owed_handshakes: BTreeSet<NodeId>,
    /// What this process last sent to each incarnation of a peer.
    sent_histories: BTreeMap<(NodeId, u64), HistoryReport>,
    /// It has had a message from a node that has committed other entries.
    pub has_met_fork: bool,
}

/// One step of one of a node's threads.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    Tick,
    DeliverCompletion,
    FinishWalSync,
    RetryWalWrite,
    RunStoreJob,
    StartFlush,
    WriteFlush,
    FinishFlush,
    Scan,
}

impl SimNode {
    pub fn tick_interval(&self) -> Micros {
        self.timeouts.tick + self.timeouts.tick * self.clock_slowdown_percent / 100
    }

    /// How often this node, as the leader, contacts a learner that has caught up.
    pub fn learner_heartbeat_interval(&self) -> Micros {
        self.tick_interval() * u64::from(self.timeouts.election_ticks / 2)
    }

    /// Ends a pause and all temporary disk faults.
    pub fn clear_faults(&mut self, now: Micros) {
        self.paused_until = self.paused_until.min(now);
        self.slow_disk_until = self.slow_disk_until.min(now);
        self.disk_full_since = None;
        self.storage.wal_disk.set_faults(Faults::default());
        self.storage.database.set_full(false);
    }
}

impl Storage {
    /// Returns `None` if the database cannot be copied.
    pub fn try_clone(&self) -> Option<Storage> {
        Some(Storage {
            database: self.database.try_clone()?,
            wal_disk: SimDisk::with_files(self.wal_disk.files()),
            damage: InjectedDamage { earlier_rows: None, ..self.damage },
            log_model: self.log_model.clone(),
            starts: self.starts.clone(),
            commit_markers: self.commit_markers,
        })
    }
}

impl NodeProcess {
    pub fn raft(&self) -> &raft::Node {
        self.replica.node()
    }

    pub fn is_leader(&self) -> bool {
        self.raft().role() == Role::Leader
    }

    /// Returns the state that the Raft safety checker needs.
    pub fn raft_state(&self) -> RaftState {
        let raft = self.raft();
        RaftState {
            node: raft.id(),
            term: raft.term(),
            is_leader: self.is_leader(),
            commit: raft.commit(),
            applied: raft.applied_index(),
            last: raft.last(),
        }
    }

    /// While the store receives a snapshot, its contents are incomplete.
    pub fn is_receiving_snapshot(&self) -> bool {
        self.store.receive_mark().is_some()
    }
}

impl Simulation {
    /// Returns whether the node is running, and has not crashed since it had this incarnation.
    fn is_still_running(&self, id: NodeId, incarnation: u64) -> bool {
        self.is_running(id) && self.nodes[&id].incarnation == incarnation
    }

    fn schedule_task(&mut self, id: NodeId, delay: Micros, task: Task) {
        let incarnation = self.nodes[&id].incarnation;
        self.schedule(delay, SimEvent::RunTask { node: id, incarnation, task });
    }

    pub fn run_task(&mut self, id: NodeId, incarnation: u64, task: Task) -> SimResult {
        if !self.is_still_running(id, incarnation) {
            return Ok(());
        }
        match task {
            Task::Tick => self.tick(id)?,
            Task::DeliverCompletion => self.deliver_completion(id)?,
            Task::FinishWalSync => self.finish_wal_sync(id)?,
            Task::RetryWalWrite => self.retry_wal_write(id)?,
            Task::RunStoreJob => self.run_store_job(id)?,
            Task::StartFlush => self.start_flush(id)?,
            Task::WriteFlush => self.write_flush(id),
            Task::FinishFlush => self.finish_flush(id)?,
            Task::Scan => self.scan(id)?,
        }
        Ok(())
    }

    fn tick(&mut self, id: NodeId) -> SimResult {
        self.schedule_task(id, self.nodes[&id].tick_interval(), Task::Tick);
        self.node_mut(id).ticks += 1;
        self.step_replica(id, Event::Tick)?;
        self.maybe_promote_successor(id)?;
        self.tick_autopilot(id)
    }

    /// Sends a thread's result to the replica after a random delay, but never out of order.
    fn send_completion(&mut self, id: NodeId, completion: Event) {
        let earliest = self.now + self.rng.u64(..=self.config.disk.completion_delay_max);
        let process = self.process_mut(id);
        let arrives_at = earliest.max(process.last_completion_at);
        process.last_completion_at = arrives_at;
        process.completions.push_back(completion);
        self.schedule_task(id, arrives_at - self.now, Task::DeliverCompletion);
    }

    fn deliver_completion(&mut self, id: NodeId) -> SimResult {
        let completion = self.process_mut(id).completions.pop_front().unwrap();
        if let Event::Transfer(TransferDone::Finished { at, .. }) = &completion {
            self.stats.snapshots_finished += 1;
            // The checker now expects this node's next committed entry to follow the snapshot.
            if !self.config.may_fork() {
                self.checkers.raft_safety.on_snapshot(id, at.index)?;
            }
        }
        if let Event::StoreDamaged = completion {
            self.checkers.raft_safety.on_store_damaged(id);
        }
        self.step_replica(id, completion)
    }
}
