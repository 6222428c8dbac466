//! Lists the faults of the cluster simulator, and decides when and where each one strikes.
//!
//! Each kind of [`Fault`] that the run's config enables repeats at random intervals, independently
//! of the other kinds, as with Jepsen's nemesis. The submodules carry the faults out. Faults never
//! exceed what Solder promises to tolerate. In particular, a quorum of voters is never lost
//! permanently, except through damaged storage.

mod basic;
mod damage;
mod disk;
mod lost_writes;
mod membership;
mod overwrite_then_crash;
mod rollback;
mod targeted;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use solder_base::types::{EntryId, Membership, NodeId};

pub use self::damage::InjectedDamage;
use self::rollback::RollbackState;
use super::config::FaultIntervals;
use super::queue::SimEvent;
use super::rng::RngExt;
use super::simulation::{Phase, Simulation};
use super::{Micros, SimResult, trace};

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Cuts some network links for a while.
    Partition,
    /// Cuts the power of one node or of all nodes, and restarts them later.
    Crash,
    /// Suspends a node's process for a while.
    Pause,
    /// Makes a node's WAL syncs very slow for a while.
    SlowDisk,
    /// Prevents a node's WAL from growing for a while.
    FullWal,
    /// Makes a node's WAL syncs fail.
    FailingSync,
    /// Makes a node's database writes fail for a while.
    FullDatabase,
    /// Destroys a voter permanently.
    LostDisk,
    /// A simulated operator adds, removes, promotes or demotes a member.
    MembershipChange,
    /// The operator moves the leadership to another node.
    LeaderTransfer,
    /// Makes a new leader overwrite the old leader's unsynced entries, and then crashes all nodes.
    OverwriteThenCrash,
    /// Notifies a running node's peers that its connections have closed.
    ConnectionReset,
    /// The operator changes the cluster's timeouts.
    TimeoutChange,
    /// Alternately backs up a node's storage and restores that backup.
    Rollback,
    /// Fills the disks of a random minority, and frees all other disks.
    FullMinority,
    /// Changes or drops rows in a node's database.
    StoreDamage,
    /// Damages synced blocks of a node's WAL, or deletes the WAL.
    WalDamage,
    /// Cuts the power, and drops the last synced batches of one or more WALs.
    LostWrites,
    /// Makes all writes of a node fail until it restarts.
    ReadOnlyDisk,
    /// Keeps a node's writes from finishing for a while.
    HungDisk,
    /// Makes the reads of a node's database fail for a while.
    FailingReads,
    /// Damages an old version of a key in LMDB's file.
    HistoryDamage,
    /// Makes a node apply one entry wrongly.
    WrongResult,

    // Later steps of the faults above. They do not repeat.
    HealNetwork,
    FreeWal(NodeId),
    FreeDatabase(NodeId),
    RestoreReads(NodeId),
    RestoreBackup,
    ReconnectOldLeader {
        old_leader: NodeId,
    },
    CrashAfterOverwrite {
        new_leader: NodeId,
    },
}

const REPEATING_FAULTS: [Fault; 23] = [
    Fault::Partition,
    Fault::Crash,
    Fault::Pause,
    Fault::SlowDisk,
    Fault::FullWal,
    Fault::FailingSync,
    Fault::FullDatabase,
    Fault::LostDisk,
    Fault::MembershipChange,
    Fault::LeaderTransfer,
    Fault::OverwriteThenCrash,
    Fault::ConnectionReset,
    Fault::TimeoutChange,
    Fault::Rollback,
    Fault::FullMinority,
    Fault::StoreDamage,
    Fault::WalDamage,
    Fault::LostWrites,
    Fault::ReadOnlyDisk,
    Fault::HungDisk,
    Fault::FailingReads,
    Fault::HistoryDamage,
    Fault::WrongResult,
];

impl Fault {
    /// Returns `None` if the fault is disabled or does not repeat.
    fn mean_interval(self, intervals: &FaultIntervals) -> Option<Micros> {
        match self {
            Fault::Partition => intervals.partition,
            Fault::Crash => intervals.crash,
            Fault::Pause => intervals.pause,
            Fault::SlowDisk => intervals.slow_disk,
            Fault::FullWal => intervals.full_wal,
            Fault::FailingSync => intervals.failing_sync,
            Fault::FullDatabase => intervals.full_database,
            Fault::LostDisk => intervals.lost_disk,
            Fault::MembershipChange => intervals.membership_change,
            Fault::LeaderTransfer => intervals.leader_transfer,
            Fault::OverwriteThenCrash => intervals.overwrite_then_crash,
            Fault::ConnectionReset => intervals.connection_reset,
            Fault::TimeoutChange => intervals.timeout_change,
            Fault::Rollback => intervals.rollback,
            Fault::FullMinority => intervals.full_minority,
            Fault::StoreDamage => intervals.store_damage,
            Fault::WalDamage => intervals.wal_damage,
            Fault::LostWrites => intervals.lost_writes,
            Fault::ReadOnlyDisk => intervals.read_only_disk,
            Fault::HungDisk => intervals.hung_disk,
            Fault::FailingReads => intervals.failing_reads,
            Fault::HistoryDamage => intervals.history_damage,
            Fault::WrongResult => intervals.wrong_result,
            _ => None,
        }
    }
}

/// What the fault injector remembers between faults.
#[derive(Default)]
pub struct FaultState {
    /// The newest membership that any node has applied, and the entry that contained it.
    committed_membership: Membership,
    membership_entry: EntryId,
    /// The voter whose disk was lost, until the cluster has replaced it.
    lost_voter: Option<NodeId>,
    rollback: RollbackState,
    /// When a node last became the leader. `count_append_to_full_disk` gives a new leader time to
    /// learn about full disks.
    pub last_election_at: Micros,
    /// When `Fault::FullMinority` last freed a full disk.
    last_disk_freed_at: Micros,
    /// The nodes whose disk has been full at any time.
    pub had_full_disk: BTreeSet<NodeId>,
}

impl FaultState {
    pub fn new(membership: Membership) -> FaultState {
        FaultState { committed_membership: membership, ..FaultState::default() }
    }

    /// Call this when a node has applied a membership change.
    pub fn record_membership(&mut self, entry: EntryId, membership: Membership) {
        if entry > self.membership_entry {
            self.committed_membership = membership;
            self.membership_entry = entry;
        }
    }
}

impl Simulation {
    pub fn start_faults(&mut self) {
        for fault in REPEATING_FAULTS {
            self.schedule_next_occurrence(fault);
        }
    }

    fn schedule_next_occurrence(&mut self, fault: Fault) {
        if let Some(mean) = fault.mean_interval(&self.config.fault_intervals) {
            // A uniform draw below twice the mean averages to the mean.
            let delay = self.rng.u64(..2 * mean);
            self.schedule(delay, SimEvent::Fault(fault));
        }
    }

    pub fn on_fault_due(&mut self, fault: Fault) -> SimResult {
        if self.phase != Phase::Faults {
            return Ok(());
        }
        self.schedule_next_occurrence(fault);
        self.inject(fault, None)
    }

    /// Injects a fault into `target`, or into a random node if there is no target.
    fn inject(&mut self, fault: Fault, target: Option<NodeId>) -> SimResult {
        trace::log(self.now, || format!("fault {fault:?}, target {target:?}"));
        // Until a node that was restored from a backup has caught up, all other nodes must stay
        // running and connected, so most faults are skipped.
        if let Some(recovering) = self.node_recovering_from_rollback() {
            return self.inject_during_rollback(fault, target, recovering);
        }

        match fault {
            Fault::Partition => self.partition(target),
            Fault::HealNetwork => self.network.heal(),
            Fault::Crash => self.crash_one_or_all(target),
            Fault::Pause => self.pause(target),
            Fault::ConnectionReset => self.reset_connections(target),
            Fault::TimeoutChange => self.change_timeouts()?,
            Fault::SlowDisk => self.slow_down_disk(target),
            Fault::FailingSync => self.fail_syncs(target),
            Fault::FullWal => self.fill_wal(target),
            Fault::FreeWal(id) => self.free_wal(id),
            Fault::FullDatabase => self.fill_database(target),
            Fault::FreeDatabase(id) => self.nodes[&id].storage.database.set_full(false),
            Fault::FullMinority => self.fill_minority(),
            Fault::StoreDamage => self.inject_damage(target, Self::damage_store),
            Fault::WalDamage => self.inject_damage(target, Self::damage_wal),
            Fault::ReadOnlyDisk => self.make_read_only(target),
            Fault::HungDisk => self.hang_disk(target),
            Fault::FailingReads => self.inject_damage(target, Self::fail_reads),
            Fault::RestoreReads(id) => {
                self.nodes[&id].storage.database.state.is_unreadable.store(false, Relaxed)
            }
            Fault::HistoryDamage => self.inject_damage(target, Self::damage_history),
            Fault::WrongResult => self.alter_next_put(target),
            Fault::LostWrites => self.lose_last_batches(),
            Fault::LostDisk => self.lose_disk(target),
            Fault::MembershipChange => self.change_membership(target)?,
            Fault::LeaderTransfer => self.transfer_leadership()?,
            Fault::Rollback => self.advance_rollback(target),
            Fault::RestoreBackup => self.try_roll_back(),
            Fault::OverwriteThenCrash => self.isolate_leader_with_slow_disk(),
            Fault::ReconnectOldLeader { old_leader } => self.reconnect_old_leader(old_leader),
            Fault::CrashAfterOverwrite { new_leader } => self.crash_after_overwrite(new_leader),
        }
        Ok(())
    }

    pub fn random_node(&mut self) -> NodeId {
        let nodes = self.nodes_with_disk();
        self.rng.pick(&nodes)
    }

    /// Returns the target if there is one. Otherwise, picks a node at random, but prefers the nodes
    /// whose failure matters most.
    fn choose_victim(&mut self, target: Option<NodeId>) -> NodeId {
        if let Some(target) = target {
            return target;
        }

        if self.config.relay_learners > 0 {
            return self.random_relay_or_node();
        }
        match self.leader() {
            Some(leader) if self.rng.bool() => leader,
            _ => self.random_node(),
        }
    }

    /// Picks a random node. If that node gets its entries from a relay, which is a member other
    /// than the leader, returns the relay instead.
    fn random_relay_or_node(&mut self) -> NodeId {
        let node = self.random_node();
        let Some(source) = self.raft(node).and_then(|raft| raft.source()) else { return node };

        let is_relay = Some(source) != self.leader();
        if is_relay && !self.nodes[&source].is_disk_lost { source } else { node }
    }
}
