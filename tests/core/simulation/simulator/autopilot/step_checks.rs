//! Checks each step that autopilot advises: the promotion of a learner, or the demotion of a voter.
//!
//! Autopilot runs on the leader, and decides from the leader's view of the members, which can be
//! outdated. The cluster simulator knows the true state of the network, and compares the step with
//! that state. An `Err` describes a harmful step, and ends the run.

use solder_base::types::NodeId;
use solder_replica::autopilot::{MembershipStep, Observation};
use test_support::checkers::roles::{self, Topology};

use super::VIEW_AGE_MAX;
use crate::simulator::SimResult;
use crate::simulator::config::AutopilotConfig;
use crate::simulator::simulation::Simulation;

impl Simulation {
    /// A promoted learner must be connected to the voters. A reachable voter may only be demoted
    /// after the waiting time, and only if a learner is better connected: the voter cannot reach
    /// all other voters, but the learner can.
    pub(super) fn check_step_fits_topology(
        &mut self,
        leader: NodeId,
        step: MembershipStep,
        view: &[Observation],
        config: AutopilotConfig,
    ) -> SimResult {
        let are_connected = |a, b| self.network.are_connected(a, b);
        let reachable = reachable_followers(leader, view, &are_connected);

        match step {
            MembershipStep::Promote(learner) if !reachable.reaches_voters(learner, None) => {
                Err("the learner cannot reach all voters".into())
            }
            MembershipStep::Promote(_) | MembershipStep::Remove(_) => Ok(()),
            MembershipStep::Demote(voter) => {
                // Autopilot needs no further reason to demote an unreachable voter, or to correct
                // a number of voters that is even or too high.
                let process = self.process(leader);
                let voter_count = process.raft().membership().voters.len();
                if !reachable.voters.contains(&voter) || !config.allows_voter_count(voter_count) {
                    return Ok(());
                }

                let time_as_leader = self.now - process.autopilot.leader_since;
                if time_as_leader < config.replace_after {
                    return Err("the leader has not waited long enough".into());
                }
                if !reachable.has_better_learner(voter) {
                    return Err("no learner is better connected than the voter".into());
                }
                self.stats.disconnected_voters_demoted += 1;
                Ok(())
            }
        }
    }

    /// Checks that the step keeps a quorum of voters that were really available recently. The
    /// leader cannot know of a failure immediately, so a member counts as available if it was
    /// connected to the leader at any time within the age that the leader's view can have.
    pub(super) fn check_step_keeps_quorum(
        &self,
        leader: NodeId,
        step: MembershipStep,
    ) -> SimResult {
        let before = self.process(leader).raft().membership();
        let Some(after) = before.with_change(step.change()) else {
            return Err(format!("the change is invalid for {before:?}"));
        };

        let mut view_age_max = VIEW_AGE_MAX;
        // The leader contacts learners less often, so its view of a learner can be older.
        if let MembershipStep::Promote(_) = step {
            view_age_max += self.nodes[&leader].learner_heartbeat_interval();
        }
        let was_available = |id| {
            let connected_at = self.network.last_connected_at.get(&(leader, id));
            id == leader || connected_at.is_some_and(|at| self.now - at <= view_age_max)
        };
        roles::check_quorum_kept(&before.voters, &after.voters, was_available)?;
        Ok(())
    }

    /// Records the peers that a node could really exchange messages with now, for
    /// `check_step_keeps_quorum`.
    pub(super) fn record_connections(&mut self, id: NodeId) {
        for peer in self.node_ids() {
            let is_up = self.is_running(peer) && !self.is_paused(peer);
            if peer != id && is_up && self.network.are_connected(id, peer) {
                self.network.last_connected_at.insert((id, peer), self.now);
            }
        }
    }
}

/// Returns the followers that the leader believes to be reachable, with their true connections.
fn reachable_followers<'a>(
    leader: NodeId,
    view: &[Observation],
    are_connected: &'a dyn Fn(NodeId, NodeId) -> bool,
) -> Topology<'a> {
    let mut topology = Topology { voters: Vec::new(), learners: Vec::new(), are_connected };
    for member in view.iter().filter(|member| member.is_reachable && member.id != leader) {
        if member.is_voter {
            topology.voters.push(member.id);
        } else {
            topology.learners.push(member.id);
        }
    }
    topology
}
