//! Aims the cluster simulator's faults at the moments when Raft is most fragile: right after an
//! election, and while a node's log is divergent, that is, ends with entries that the new leader
//! will overwrite. These moments last milliseconds, so faults at random times almost always miss
//! them.
//!
//! A targeted fault is always of a kind that the run's config has enabled.

use solder_base::types::NodeId;
use solder_raft as raft;

use super::Fault;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::{Phase, Simulation};
use crate::simulator::{MILLI, Micros, SECOND, SimResult};

const TARGETABLE_FAULTS: [Fault; 14] = [
    Fault::Partition,
    Fault::Crash,
    Fault::Pause,
    Fault::SlowDisk,
    Fault::FullWal,
    Fault::FullDatabase,
    Fault::ConnectionReset,
    Fault::LeaderTransfer,
    Fault::MembershipChange,
    Fault::StoreDamage,
    Fault::WalDamage,
    Fault::ReadOnlyDisk,
    Fault::HungDisk,
    Fault::FailingReads,
];

impl Simulation {
    /// Called when node `id` learns of a new leader, which may be itself. May aim a fault at `id`.
    pub fn maybe_aim_fault_after_election(&mut self, id: NodeId, leader: NodeId) {
        let rate = self.config.targeted_fault_per_mille;
        if rate == 0 || self.phase != Phase::Faults {
            return;
        }

        let is_leader = id == leader;
        let is_divergent = match (self.raft(id), self.raft(leader)) {
            (Some(follower), Some(leader)) => has_divergent_log(follower, leader),
            _ => false,
        };
        self.stats.divergent_logs += u64::from(is_divergent);
        let is_fragile = is_leader || is_divergent;
        if !is_fragile || !self.rng.per_mille(rate) {
            return;
        }

        let allows_rollbacks = self.config.fault_intervals.rollback.is_some();
        let allows_partitions = self.config.fault_intervals.partition.is_some();
        if is_divergent && allows_rollbacks {
            self.target_divergent_log(id);
        } else if is_leader && allows_partitions && !self.rng.one_in(4) {
            self.target_new_leader(id);
        } else {
            self.target_with_random_fault(id);
        }
    }

    /// Schedules a rollback, which backs up the node's storage and soon restores that backup.
    ///
    /// The backup should fall between the node's next two syncs. The first sync stores the new
    /// leader's term, and the second overwrites the conflicting entries. Restoring such a backup
    /// brings those entries back after the leader has learned that the node's log matches its own.
    fn target_divergent_log(&mut self, id: NodeId) {
        let sync_time = self.config.disk.sync_max.min(200 * MILLI);
        let delay = self.rng.u64(..=2 * sync_time);
        self.schedule_targeted(delay, Fault::Rollback, id);
    }

    /// Reconnects the previous leader while its uncommitted log is still longer than the new
    /// leader's log, and isolates the new leader soon after.
    fn target_new_leader(&mut self, id: NodeId) {
        let heal_delay = self.rng.u64(..self.config.network.delay_max);
        self.schedule(heal_delay, SimEvent::Fault(Fault::HealNetwork));

        let partition_delay = self.rng.u64(300 * MILLI..SECOND);
        self.schedule_targeted(partition_delay, Fault::Partition, id);
    }

    /// Called when a node begins a repair, or begins to send or receive a snapshot.
    pub fn maybe_aim_fault_at_repair(&mut self, id: NodeId) {
        if self.config.injects_damage() && self.rng.one_in(3) {
            self.target_with_random_fault(id);
        }
    }

    fn target_with_random_fault(&mut self, id: NodeId) {
        let mut enabled = TARGETABLE_FAULTS.to_vec();
        enabled.retain(|fault| fault.mean_interval(&self.config.fault_intervals).is_some());
        let Some(fault) = self.rng.choice(enabled) else { return };

        // Strike before the first message, in the first round trips, or after the first commit.
        let delay_max = self.rng.pick(&[MILLI, 3 * self.config.network.delay_max, SECOND]);
        let delay = self.rng.u64(..delay_max);
        self.schedule_targeted(delay, fault, id);
    }

    fn schedule_targeted(&mut self, delay: Micros, fault: Fault, target: NodeId) {
        self.schedule(delay, SimEvent::TargetedFault { fault, target });
    }

    pub fn on_targeted_fault_due(&mut self, fault: Fault, target: NodeId) -> SimResult {
        if self.phase != Phase::Faults || self.nodes[&target].is_disk_lost {
            return Ok(());
        }
        self.stats.targeted_faults += 1;
        self.inject(fault, Some(target))
    }
}

/// Returns whether the follower's log ends with an entry that the leader will overwrite.
fn has_divergent_log(follower: &raft::Node, leader: &raft::Node) -> bool {
    let last = follower.last();
    // A committed entry is never overwritten.
    if last.index <= follower.commit() {
        return false;
    }
    match leader.term_at(last.index) {
        Some(term) => term != last.term,
        // Either the leader's log is shorter, or the leader has dropped that index from memory. It
        // drops only applied entries, so from its applied index on, the log must be shorter. Below
        // that index, the terms cannot be compared, and the log counts as not divergent.
        None => last.index >= leader.applied_index(),
    }
}
