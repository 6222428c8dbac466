//! The rollback fault of the cluster simulator. It backs up a node's storage, and later restores
//! that backup, as when a user restores an image of an SD card. The node forgets votes and entries
//! that it has acknowledged.
//!
//! Plain Raft does not tolerate that. Solder does, for one node at a time, because the node's peers
//! remember its acknowledgements and tell it what it has lost. They keep that memory only in RAM.
//! So a backup is only restored into a healthy cluster, and most other faults are skipped until the
//! node has caught up again. Runs that may fork have no such restrictions.

use solder_base::types::{Index, NodeId};

use super::Fault;
use crate::simulator::node::Storage;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{SECOND, SimResult, trace};

#[derive(Default)]
pub struct RollbackState {
    /// The backup that will be restored next.
    backup: Option<Backup>,
    /// The node that was last rolled back. While it is set, most faults are skipped.
    recovering: Option<RecoveringNode>,
}

struct Backup {
    node: NodeId,
    storage: Storage,
}

#[derive(Clone, Copy)]
struct RecoveringNode {
    id: NodeId,
    /// The node has recovered when it has stored and applied the entries up to this index.
    required_index: Index,
}

impl Simulation {
    /// Handles `Fault::Rollback`. Without a target, the calls alternate between making a backup and
    /// restoring it. With a target, one call starts both steps.
    pub(super) fn advance_rollback(&mut self, target: Option<NodeId>) {
        match target {
            Some(target) => self.back_up_and_restore_soon(target),
            None if self.faults.rollback.backup.is_some() => self.try_roll_back(),
            None => self.back_up_random_node(),
        }
    }

    fn back_up_random_node(&mut self) {
        // A leader acknowledges its own entries without sending a message that a peer could
        // remember. That makes its rollback the hardest to detect, so prefer it.
        let voters = &self.faults.committed_membership.voters;
        let victim = match self.leader() {
            Some(leader) if voters.contains(&leader) && self.rng.bool() => leader,
            _ => {
                let candidates = self.rollback_candidates();
                self.rng.pick(&candidates)
            }
        };
        self.back_up(victim);
    }

    /// Makes a backup, and restores it after the node has acknowledged a few more entries.
    fn back_up_and_restore_soon(&mut self, victim: NodeId) {
        self.back_up(victim);

        // `round_trip` is the longest normal time to send an entry, sync it and acknowledge it. An
        // attempt does nothing if the cluster is unhealthy at that moment, so try three times. The
        // first success uses up the backup, so there is at most one rollback.
        let round_trip = 2 * self.config.network.delay_max + self.config.disk.sync_max;
        for _ in 0..3 {
            let delay = self.rng.u64(round_trip..6 * round_trip);
            self.schedule(delay, SimEvent::Fault(Fault::RestoreBackup));
        }
    }

    /// Replaces the stored backup. Only a running node is backed up.
    fn back_up(&mut self, id: NodeId) {
        self.faults.rollback.backup = None;
        if self.is_running(id)
            && let Some(storage) = self.nodes[&id].storage.try_clone()
        {
            trace::log(self.now, || format!("{id} is backed up"));
            self.faults.rollback.backup = Some(Backup { node: id, storage });
        }
    }

    /// Returns the voters, and also the learners in a run in which they forward entries to others.
    fn rollback_candidates(&self) -> Vec<NodeId> {
        let membership = &self.faults.committed_membership;
        let mut candidates: Vec<NodeId> = membership.voters.iter().copied().collect();
        if self.config.relay_learners > 0 {
            candidates.extend(&membership.learners);
        }
        candidates
    }

    /// Restores the stored backup, if there is one and the cluster is healthy.
    pub(super) fn try_roll_back(&mut self) {
        let Some(backup) = self.faults.rollback.backup.take() else { return };
        if !self.config.may_fork() && !self.tolerates_rollback_of(backup.node) {
            self.faults.rollback.backup = Some(backup);
            return;
        }
        self.stats.rollbacks += 1;
        // End all pauses and disk faults, so that the other nodes can help the victim to recover.
        for node in self.nodes.values_mut() {
            node.clear_faults(self.now);
        }

        if !self.config.may_fork() {
            let required_index = self.highest_possibly_committed_index();
            self.faults.rollback.recovering =
                Some(RecoveringNode { id: backup.node, required_index });
        }

        self.restore_backup(backup.node, backup.storage);
        self.schedule_restart(backup.node, SECOND);
    }

    fn highest_possibly_committed_index(&self) -> Index {
        // After restarts, no running node may know the commit index, so ask the checker.
        let committed = self.checkers.raft_safety.commit_index();

        // The leader can still commit the rest of its log with acknowledgements that it has
        // received.
        match self.leader() {
            Some(leader) => committed.max(self.process(leader).raft().last().index),
            None => committed,
        }
    }

    /// Returns whether the cluster is healthy enough for Solder's guarantee.
    fn tolerates_rollback_of(&self, victim: NodeId) -> bool {
        // The other voters must form a quorum without the victim.
        let has_spare_voter = self.faults.committed_membership.voters.len() >= 3;

        let candidates = self.rollback_candidates();
        let is_healthy = |id| self.has_finished_rejoining(id) && !self.is_paused(id);
        has_spare_voter
            && candidates.contains(&victim)
            && candidates.iter().all(|&id| is_healthy(id))
            && self.network.are_all_connected(&candidates.into_iter().collect())
    }

    /// A restarted node first waits for its peers to report what they remember of it. If it has
    /// been rolled back, it then waits for a quorum to confirm the leader. Returns whether the node
    /// is running and past both waits.
    fn has_finished_rejoining(&self, id: NodeId) -> bool {
        self.raft(id).is_some_and(|raft| raft.is_leader_confirmed())
    }

    /// Returns the node that was last rolled back, until it has caught up.
    pub(super) fn node_recovering_from_rollback(&mut self) -> Option<NodeId> {
        let RecoveringNode { id, required_index } = self.faults.rollback.recovering?;
        let has_caught_up = self.raft(id).is_some_and(|raft| {
            let stored_and_applied = raft.durable().min(raft.applied_index());
            !raft.is_rolled_back() && stored_and_applied >= required_index
        });
        if has_caught_up && self.has_finished_rejoining(id) {
            self.faults.rollback.recovering = None;
            return None;
        }
        Some(id)
    }

    /// Injects only the faults that leave all other nodes running and connected.
    pub(super) fn inject_during_rollback(
        &mut self,
        fault: Fault,
        target: Option<NodeId>,
        recovering: NodeId,
    ) -> SimResult {
        match fault {
            Fault::Crash => {
                self.crash_node(recovering);
                self.schedule_restart(recovering, SECOND);
            }
            Fault::SlowDisk => self.slow_down_disk(target),
            Fault::LeaderTransfer => self.transfer_leadership()?,
            Fault::ConnectionReset => self.reset_connections(target),
            _ => trace::log(self.now, || format!("    skipped while {recovering} recovers")),
        }
        Ok(())
    }
}
