//! A simulated machine that runs one member of the cluster.
//!
//! A [`SimNode`] holds what survives a crash, mainly its [`Storage`]. While the node has power, it
//! also has a [`NodeProcess`], which contains Solder's real engine and storage workers.
//!
//! A real server runs those parts on separate threads. Here, each step of a thread is a [`Task`] in
//! the event queue. Each thread does one thing at a time, with a random delay, and a crash can fall
//! between any two tasks.
//!
//! ```text
//!   time, messages, requests --> engine --> messages, calls, responses
//!                                 |   ^
//!                            jobs v   | reports
//!                           wal, store <--> flush --> database
//! ```
//!
//! This module decides nothing for Solder. It stands in for threads, sockets and files.

mod boot;
mod calls;
mod connections;
mod contents;
mod engine;
mod flush;
mod handshakes;
mod host;
mod lifecycle;
mod options;
mod outgoing;
mod reports;
mod requests;
mod store;
mod wal;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use solder_base::types::{Membership, NodeId, ProcessStart, StartHistory};
use solder_engine::storage::repair_log::RepairLog;
use solder_engine::storage::reports::{ReportInbox, StorageReport};
use solder_engine::{Difference, Engine, Inputs};
use solder_mvcc::store::Store;
use solder_raft::{self as raft, HistoryReport, PeerMemory, Role};
use test_support::checkers::commit_marker::CommitMarkerChecker;
use test_support::checkers::raft_safety::RaftState;
use test_support::sim_disk::{Faults, SimDisk};

pub use self::boot::CLUSTER_ID;
pub use self::calls::CallMessage;
use self::connections::Links;
pub use self::contents::{StoreContents, read_events_from};
pub use self::engine::WRITE_OVERDUE;
use self::flush::FlushThread;
pub use self::handshakes::Handshake;
use self::host::{SimHost, StoredFile};
pub use self::options::member_row;
use self::requests::Waiter;
use self::store::StoreThread;
use self::wal::WalThread;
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
    pub incarnation: u64,

    /// The node's clock runs slower than the true time by this percentage.
    pub clock_slowdown_percent: u64,
    /// The number of turns with a tick, over all restarts.
    pub ticks: u64,

    /// Until this time, the event loop defers every event that this node's process would handle.
    pub paused_until: Micros,
    /// Until this time, WAL syncs take at least ten times as long.
    pub slow_disk_until: Micros,
    /// Until this time, no write finishes.
    pub hung_disk_until: Micros,
    /// When `Fault::FullMinority` filled this node's disk.
    pub disk_full_since: Option<Micros>,
    /// If set, the node never starts again.
    pub is_disk_lost: bool,
    /// The node's storage has been replaced with a backup at least once.
    pub was_rolled_back: bool,

    /// The write that this node must acknowledge after the faults have ended.
    pub probe: Probe,
}

/// Everything on a node's disk. The rollback fault replaces all of it with an older backup.
pub struct Storage {
    pub wal_disk: SimDisk,
    pub database: Database,
    repairs_file: Arc<StoredFile>,
    access_file: Arc<StoredFile>,
    /// The conflicts that the engine has asked to remember.
    pub conflicts: Vec<(NodeId, Difference)>,
    /// The node's past starts. Solder compares them with its peers' memory to detect a rollback.
    starts: StartHistory,

    // What the checkers know about this disk.
    pub damage: InjectedDamage,
    /// Only in runs that may fork.
    pub log_model: LogModel,
    /// Tracks the WAL records which say that an entry is committed.
    commit_markers: CommitMarkerChecker,
    /// The access tokens that the node has stopped accepting.
    pub withdrawn_tokens: BTreeSet<String>,
}

/// Everything in a node's memory. A crash drops it.
pub struct NodeProcess {
    pub engine: Engine,
    /// What has arrived for the engine's next turn.
    inputs: Inputs,
    /// When the pending `Task::Turn` runs.
    turn_at: Option<Micros>,
    /// The storage has failed. The process only rejects requests, and has no connections.
    pub is_halted: bool,
    /// The requests whose results have not arrived.
    pub waiters: Vec<Waiter>,
    /// The access tokens that the engine has last reported.
    pub tokens: BTreeSet<String>,

    host: Arc<SimHost>,
    pub repairs: Arc<RepairLog>,
    wal_thread: WalThread,
    store_thread: StoreThread,
    flush_thread: FlushThread,
    inbox: Arc<ReportInbox>,
    /// The workers' reports that the engine has not received yet, in order.
    reports: VecDeque<StorageReport>,
    /// When the newest of `reports` arrives. No later report may arrive earlier.
    last_report_at: Micros,

    links: Links,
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
    /// The node was in conflict before this start, and has had no new evidence since.
    pub has_old_conflict: bool,
}

/// One step of one of a node's threads.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    Turn,
    DeliverReport,
    WriteWal,
    SyncWal,
    StepStore,
    RunFlush,
    FinishFlush,
    Scan,
    /// An operator restarts a process that has halted.
    Restart,
}

impl SimNode {
    /// The time on the node's clock.
    fn local_time(&self, now: Micros) -> Micros {
        now * 100 / (100 + self.clock_slowdown_percent)
    }

    /// The first true time at which the node's clock shows `instant`.
    fn true_time(&self, instant: Instant) -> Micros {
        self.true_duration(host::from_instant(instant))
    }

    /// How long it truly takes until `local` has passed on the node's clock.
    pub fn true_duration(&self, local: Micros) -> Micros {
        (local * (100 + self.clock_slowdown_percent)).div_ceil(100)
    }

    /// Ends a pause and all temporary disk faults.
    pub fn clear_faults(&mut self, now: Micros) {
        self.paused_until = self.paused_until.min(now);
        self.slow_disk_until = self.slow_disk_until.min(now);
        self.hung_disk_until = self.hung_disk_until.min(now);
        self.disk_full_since = None;
        self.storage.wal_disk.set_faults(Faults::default());
        self.storage.database.set_full(false);
        self.storage.database.state.is_unreadable.store(false, Relaxed);
        self.storage.set_read_only(false);
    }
}

impl Storage {
    pub fn new(database: Database) -> Storage {
        Storage {
            wal_disk: SimDisk::new(),
            database,
            repairs_file: Arc::default(),
            access_file: Arc::default(),
            conflicts: Vec::new(),
            starts: StartHistory::default(),
            damage: InjectedDamage::default(),
            log_model: LogModel::default(),
            commit_markers: CommitMarkerChecker::default(),
            withdrawn_tokens: BTreeSet::new(),
        }
    }

    /// Returns `None` if the database cannot be copied.
    pub fn try_clone(&self) -> Option<Storage> {
        Some(Storage {
            wal_disk: SimDisk::with_files(self.wal_disk.files()),
            database: self.database.try_clone()?,
            repairs_file: self.repairs_file.copy(),
            access_file: self.access_file.copy(),
            conflicts: self.conflicts.clone(),
            starts: self.starts.clone(),
            damage: InjectedDamage {
                earlier_rows: None,
                voters_in_damaged_wal: None,
                ..self.damage
            },
            log_model: self.log_model.clone(),
            commit_markers: self.commit_markers,
            withdrawn_tokens: self.withdrawn_tokens.clone(),
        })
    }

    pub fn is_read_only(&self) -> bool {
        self.access_file.is_read_only.load(Relaxed)
    }

    /// Covers the database and the small files. The WAL's disk has its own faults.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.database.state.is_read_only.store(is_read_only, Relaxed);
        self.repairs_file.is_read_only.store(is_read_only, Relaxed);
        self.access_file.is_read_only.store(is_read_only, Relaxed);
    }
}

impl NodeProcess {
    pub fn raft(&self) -> &raft::Node {
        self.engine.raft()
    }

    pub fn store(&self) -> &Store {
        self.store_thread.worker.store()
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
        self.store().receive_mark().is_some()
    }

    pub fn has_readable_store(&self) -> bool {
        !self.store().is_damaged() && !self.is_receiving_snapshot()
    }

    pub fn is_under_repair(&self) -> bool {
        self.raft().is_store_damaged() || self.raft().is_rolled_back()
    }
}

impl Simulation {
    /// Returns whether the node has the process that it had at this incarnation.
    pub fn has_process(&self, id: NodeId, incarnation: u64) -> bool {
        self.nodes[&id].incarnation == incarnation && self.nodes[&id].process.is_some()
    }

    /// Sets the clock of a node's process, and returns its time. Call this before Solder's code.
    pub fn set_clock(&self, id: NodeId) -> Instant {
        let local = self.nodes[&id].local_time(self.now);
        self.process(id).host.clock.store(local, Relaxed);
        host::to_instant(local)
    }

    /// The true time between two ticks of a running node.
    pub fn tick_interval(&self, id: NodeId) -> Micros {
        self.nodes[&id].true_duration(self.process(id).engine.timing().heartbeat.as_micros() as u64)
    }

    fn schedule_task(&mut self, id: NodeId, delay: Micros, task: Task) {
        let incarnation = self.nodes[&id].incarnation;
        self.schedule(delay, SimEvent::RunTask { node: id, incarnation, task });
    }

    /// Makes a thread wake by `at`. `alarm` selects where the thread notes its next wake-up.
    fn wake_by(
        &mut self,
        id: NodeId,
        at: Micros,
        task: Task,
        alarm: fn(&mut NodeProcess) -> &mut Option<Micros>,
    ) {
        let at = at.max(self.now);
        let alarm = alarm(self.process_mut(id));
        if alarm.is_none_or(|earlier| at < earlier) {
            *alarm = Some(at);
            self.schedule_task(id, at - self.now, task);
        }
    }

    pub fn run_task(&mut self, id: NodeId, incarnation: u64, task: Task) -> SimResult {
        if !self.has_process(id, incarnation) {
            return Ok(());
        }
        self.set_clock(id);

        // A wake-up is void if an earlier one has replaced it.
        let now = self.now;
        let process = self.process_mut(id);
        let is_due = |alarm: &mut Option<Micros>| alarm.take_if(|at| *at <= now).is_some();
        match task {
            Task::Turn if is_due(&mut process.turn_at) => self.turn(id),
            Task::WriteWal if is_due(&mut process.wal_thread.wake_at) => self.write_wal(id),
            Task::StepStore if is_due(&mut process.store_thread.wake_at) => self.step_store(id),
            Task::Turn | Task::WriteWal | Task::StepStore => Ok(()),
            Task::DeliverReport => self.deliver_report(id),
            Task::SyncWal => self.sync_wal(id),
            Task::RunFlush => self.run_flush_task(id),
            Task::FinishFlush => self.finish_flush_task(id),
            Task::Scan => self.scan(id),
            Task::Restart => self.restart(id),
        }
    }
}
