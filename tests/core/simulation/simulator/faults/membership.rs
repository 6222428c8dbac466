//! Faults that change the members or the leader of the simulated cluster: a voter's disk is lost
//! for good, or a simulated operator changes the membership or moves the leadership.
//!
//! The cluster must never lose its quorum permanently. So a second disk is only lost after the
//! first lost voter has been replaced. In a run with lost disks, the operator also never removes or
//! demotes a healthy member, and adds new members only as learners.
//!
//! Some runs enable autopilot, the part of Solder that promotes and demotes members automatically.

use solder_base::types::{Bytes, Membership, MembershipChange, NodeId};
use solder_engine::{Proposer, Request};

use crate::simulator::SimResult;
use crate::simulator::node::member_row;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;

/// The most nodes in a run, including removed and lost nodes.
const NODES_MAX: usize = 12;

const MEMBERS_MAX: usize = 8;

impl Simulation {
    /// Destroys `target`, or a random node if there is no target, provided that it is a voter.
    pub(super) fn lose_disk(&mut self, target: Option<NodeId>) {
        if self.faults.lost_voter.is_some_and(|id| self.is_replaced(id)) {
            self.faults.lost_voter = None;
        }
        // Fewer than three voters cannot lose one. A replacement also needs room for a new node.
        let voters = self.faults.committed_membership.voters.clone();
        if self.faults.lost_voter.is_some() || voters.len() < 3 || self.nodes.len() >= NODES_MAX {
            return;
        }

        let victim = self.choose_victim(target);
        if voters.contains(&victim) && self.autopilot_tolerates_lost_voter() {
            self.stats.disks_lost += 1;
            self.crash_node(victim);
            self.node_mut(victim).is_disk_lost = true;
            self.faults.lost_voter = Some(victim);
        }
    }

    /// Returns whether the cluster no longer counts on a lost voter: the operator has removed it,
    /// or autopilot has demoted it to a learner.
    fn is_replaced(&self, id: NodeId) -> bool {
        let membership = &self.faults.committed_membership;
        let is_demoted = self.config.autopilot.is_some() && !membership.voters.contains(&id);
        membership.removed.contains(&id) || is_demoted
    }

    /// With autopilot, a voter may only be lost while autopilot has no reason to demote any voter.
    /// Otherwise, a leader that has not noticed the loss could demote a healthy voter, and the
    /// quorum would be lost permanently.
    fn autopilot_tolerates_lost_voter(&self) -> bool {
        let Some(autopilot) = self.config.autopilot else { return true };
        let membership = &self.faults.committed_membership;
        let voters = &membership.voters;

        let is_up_to_date = |id| self.raft(id).is_some_and(|raft| raft.membership() == membership);
        autopilot.allows_voter_count(voters.len())
            && voters.iter().all(|&id| is_up_to_date(id) && !self.is_paused(id))
            && self.network.are_all_connected(voters)
    }

    /// Sends a random membership change to a node. The cluster may reject it.
    pub(super) fn change_membership(&mut self, target: Option<NodeId>) -> SimResult {
        let Some(change) = self.random_membership_change() else { return Ok(()) };
        if let MembershipChange::AddLearner(id) | MembershipChange::AddVoter(id) = change {
            // A joining node starts without a member list, and learns it from the leader.
            self.add_node(id, Membership::default());
            self.start_node(id)?;
        }

        // This node only receives the request. It need not be the leader.
        let receiver = self.choose_victim(target);
        if !self.is_running(receiver) {
            return Ok(());
        }
        self.stats.membership_changes += 1;
        let info = match change {
            MembershipChange::AddLearner(id) | MembershipChange::AddVoter(id) => {
                member_row(id).encode()
            }
            _ => Bytes::new(),
        };
        let now = self.set_clock(receiver);
        let request =
            |slot| Request::ChangeMembers(change, info, Proposer::new("change", slot, now));
        self.request(receiver, request, |_, _| Ok(()))
    }

    pub fn is_removal_committed(&self, id: NodeId) -> bool {
        self.checkers
            .reference
            .as_ref()
            .is_some_and(|it| it.store.membership().removed.contains(&id))
    }

    fn random_membership_change(&mut self) -> Option<MembershipChange> {
        let membership = &self.faults.committed_membership;
        let members: Vec<NodeId> = membership.members().collect();
        let new_id = NodeId(self.nodes.len() as u64 + 1);
        let can_grow = self.nodes.len() < NODES_MAX && members.len() < MEMBERS_MAX;

        // Autopilot makes all promotions and demotions itself.
        if self.config.autopilot.is_some() {
            return can_grow.then_some(MembershipChange::AddLearner(new_id));
        }
        if let Some(lost) = self.faults.lost_voter.filter(|id| members.contains(id)) {
            return Some(MembershipChange::Remove(lost));
        }

        // Tosses a coin for each learner until one wins, so there may be no winner.
        let random_learner = membership.learners.iter().copied().find(|_| self.rng.bool());
        let disks_can_be_lost = self.config.fault_intervals.lost_disk.is_some();

        // Of six draws, two add a learner, one adds a voter, one removes or demotes a member, and
        // two promote a learner. A change that is not allowed now also becomes a promotion.
        match self.rng.u32(..6) {
            0 | 1 if can_grow => Some(MembershipChange::AddLearner(new_id)),
            2 if can_grow && !disks_can_be_lost => Some(MembershipChange::AddVoter(new_id)),
            3 if !disks_can_be_lost => {
                let id = self.rng.pick(&members);
                if self.rng.bool() {
                    Some(MembershipChange::Remove(id))
                } else {
                    Some(MembershipChange::Demote(id))
                }
            }
            _ => random_learner.map(MembershipChange::Promote),
        }
    }

    /// Asks the leader to hand over to a random node, or lets the leader choose the node.
    pub(super) fn transfer_leadership(&mut self) -> SimResult {
        let Some(leader) = self.leader() else { return Ok(()) };
        self.stats.leader_transfers += 1;
        let to = self.rng.bool().then(|| self.random_node());
        self.request_transfer(leader, to)
    }

    pub fn request_transfer(&mut self, leader: NodeId, to: Option<NodeId>) -> SimResult {
        self.request(leader, |slot| Request::TransferLeader(to, slot), |_, _| Ok(()))
    }
}
