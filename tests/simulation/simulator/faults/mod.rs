//! Injects faults during the fault phase, like Jepsen's nemesis.
//!
//! Each kind of [`Fault`] that the config enables repeats at random intervals, independently of the
//! other kinds. [`targeted`] adds faults at the moments when they are most likely to do harm.
//!
//! Faults never exceed what Solder promises to tolerate. In particular, a quorum of voters is never
//! lost permanently. [`membership`] and [`rollback`] describe their own limits.
//!
//! The fault phase is the first part of a simulated run. Afterwards, all faults are repaired, and
//! the cluster must recover. The operator is a simulated administrator. A relay is a member that
//! forwards entries to learners (members without a vote) in place of the leader.

mod brownout;
mod disk;
mod membership;
mod rollback;
mod targeted;

use solder_base::types::{EntryId, Membership, NodeId};

use self::rollback::RollbackState;
use super::config::{FaultIntervals, Timeouts};
use super::queue::SimEvent;
use super::rng::RngExt;
use super::simulation::{Phase, Simulation};
use super::{MILLI, Micros, SECOND, SimResult, trace};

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
    /// The operator adds, removes, promotes or demotes a member.
    MembershipChange,
    /// The operator moves the leadership to another node.
    LeaderTransfer,
    /// Isolates two successive leaders, and then crashes all nodes.
    Brownout,
    /// Notifies a running node's peers that its connections have closed.
    ConnectionReset,
    /// The operator changes the cluster's timeouts.
    TimeoutChange,
    /// Alternately backs up a node's storage and restores that backup.
    Rollback,
    /// Fills the disks of a random minority, and frees all other disks.
    FullMinority,

    // Later steps of the faults above. They do not repeat.
    HealNetwork,
    FreeWal(NodeId),
    FreeDatabase(NodeId),
    RestoreBackup,
    BrownoutReconnect {
        old_leader: NodeId,
    },
    BrownoutCrash {
        new_leader: NodeId,
    },
}

const REPEATING_FAULTS: [Fault; 15] = [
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
    Fault::Brownout,
    Fault::ConnectionReset,
    Fault::TimeoutChange,
    Fault::Rollback,
    Fault::FullMinority,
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
            Fault::Brownout => intervals.brownout,
            Fault::ConnectionReset => intervals.connection_reset,
            Fault::TimeoutChange => intervals.timeout_change,
            Fault::Rollback => intervals.rollback,
            Fault::FullMinority => intervals.full_minority,
            _ => None,
        }
    }
}

/// What the fault injector remembers between faults.
#[derive(Default)]
pub struct FaultState {
    /// The newest membership that any node has applied, and the entry that contained it.
    membership: Membership,
    membership_entry: EntryId,
    /// The voter whose disk was lost, until the cluster has replaced it.
    lost_voter: Option<NodeId>,
    rollback: RollbackState,
    /// When a node last became the leader. `count_append_to_full_disk` gives a new leader time to
    /// learn about full disks.
    pub last_election_at: Micros,
    /// When `Fault::FullMinority` last freed a full disk.
    last_disk_freed_at: Micros,
}

impl FaultState {
    pub fn new(membership: Membership) -> FaultState {
        FaultState { membership, ..FaultState::default() }
    }

    /// Call this when a node has applied a membership change.
    pub fn record_membership(&mut self, entry: EntryId, membership: Membership) {
        if entry > self.membership_entry {
            self.membership = membership;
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
        if let Some(mean) = fault.mean_interval(&self.config.faults) {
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
            Fault::TimeoutChange => self.change_timeouts(),
            Fault::SlowDisk => self.slow_down_disk(target),
            Fault::FailingSync => self.fail_syncs(target),
            Fault::FullWal => self.fill_wal(target),
            Fault::FreeWal(id) => self.free_wal(id),
            Fault::FullDatabase => self.fill_database(target),
            Fault::FreeDatabase(id) => self.nodes[&id].storage.database.set_full(false),
            Fault::FullMinority => self.fill_minority(),
            Fault::LostDisk => self.lose_disk(target),
            Fault::MembershipChange => self.change_membership(target)?,
            Fault::LeaderTransfer => self.transfer_leadership()?,
            Fault::Rollback => self.advance_rollback(target),
            Fault::RestoreBackup => self.try_roll_back(),
            Fault::Brownout => self.start_brownout(),
            Fault::BrownoutReconnect { old_leader } => self.reconnect_old_leader(old_leader),
            Fault::BrownoutCrash { new_leader } => self.finish_brownout(new_leader),
        }
        Ok(())
    }

    fn random_node(&mut self) -> NodeId {
        let nodes = self.nodes_with_disk();
        self.rng.pick(&nodes)
    }

    /// Returns the target if there is one. Otherwise, picks a node at random, but prefers the nodes
    /// whose failure matters most: relays in a run that tests them, or else the leader.
    fn choose_victim(&mut self, target: Option<NodeId>) -> NodeId {
        if let Some(target) = target {
            return target;
        }

        let leader = self.leader();
        if self.config.relay_learners > 0 {
            let node = self.random_node();
            // A node's source is the member that sends it entries: the leader or a relay.
            return match self.raft(node).and_then(|raft| raft.source()) {
                Some(relay) if Some(relay) != leader && !self.nodes[&relay].is_disk_lost => relay,
                _ => node,
            };
        }
        match leader {
            Some(leader) if self.rng.bool() => leader,
            _ => self.random_node(),
        }
    }

    fn partition(&mut self, target: Option<NodeId>) {
        self.stats.partitions += 1;
        // In the other half of the cases, partitions accumulate.
        if self.rng.bool() {
            self.network.heal();
        }

        let duration = if let Some(target) = target {
            self.isolate(&[target]);
            self.rng.u64(500 * MILLI..4 * SECOND)
        } else {
            let nodes = self.nodes_with_disk();
            self.network.partition_randomly(&nodes, &mut self.rng);
            self.rng.u64(200 * MILLI..8 * SECOND)
        };
        self.schedule(duration, SimEvent::Fault(Fault::HealNetwork));
    }

    fn crash_one_or_all(&mut self, target: Option<NodeId>) {
        let crash_all = self.rng.one_in(6);
        let victims =
            if crash_all { self.nodes_with_disk() } else { vec![self.choose_victim(target)] };

        for victim in victims {
            self.crash_node(victim);
            // After the short downtime, the node is back before its peers have noticed.
            let downtime_max = if self.rng.bool() { 50 * MILLI } else { 4 * SECOND };
            self.schedule_restart(victim, downtime_max);
        }
    }

    fn schedule_restart(&mut self, id: NodeId, downtime_max: Micros) {
        let downtime = self.rng.u64(..downtime_max);
        self.schedule(downtime, SimEvent::StartNode(id));
    }

    fn pause(&mut self, target: Option<NodeId>) {
        let victim = self.choose_victim(target);
        let duration = self.rng.u64(100 * MILLI..5 * SECOND);
        self.pause_node(victim, duration);
    }

    pub fn pause_node(&mut self, id: NodeId, duration: Micros) {
        self.stats.pauses += 1;
        self.node_mut(id).paused_until = self.now + duration;
    }

    fn reset_connections(&mut self, target: Option<NodeId>) {
        self.stats.connection_resets += 1;
        let victim = self.choose_victim(target);
        self.notify_peers_of_disconnect(victim);
    }

    /// Each node applies the change at a different time, so their timeouts differ for a while.
    fn change_timeouts(&mut self) {
        self.timeouts = Timeouts::random(&mut self.rng);
        for id in self.nodes_with_disk() {
            let delay = self.rng.u64(..3 * SECOND);
            self.schedule(delay, SimEvent::UpdateTimeouts(id));
        }
    }
}
