//! Checks each step of autopilot: the promotion of a learner, or the demotion of a voter.
//!
//! Autopilot runs on the leader, and decides from the leader's view of the members, which can be
//! outdated. The cluster simulator knows the true state of the network, and compares the step with
//! that state. An `Err` describes a harmful step, and ends the run.

use solder_base::types::{Membership, MembershipChange, NodeId, Payload};
use solder_engine::storage::wal_worker::WalJob;
use solder_engine::{EngineEvent, Outputs};
use test_support::checkers::roles::{self, Topology};

use super::VIEW_AGE_MAX;
use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SECOND, SimResult};

/// A report of a broken link counts for 30 s on the leader's clock.
const LINK_REPORT_AGE_MAX: Micros = 30 * SECOND;

impl Simulation {
    /// Called after each turn. `before` is the node's membership before that turn.
    pub fn check_autopilot_steps(
        &mut self,
        id: NodeId,
        before: &Membership,
        outputs: &Outputs,
    ) -> SimResult {
        if !outputs.events.iter().any(|event| matches!(event, EngineEvent::RoleStamped(_))) {
            return Ok(());
        }

        for job in &outputs.to_wal {
            let WalJob::Append(append) = job else { continue };
            for entry in &append.entries {
                if let Payload::Membership { change, id: proposal, .. } = entry.payload
                    && let MembershipChange::Promote(_) | MembershipChange::Demote(_) = change
                    && proposal.origin == id
                {
                    self.check_step(id, before, change)
                        .map_err(|reason| format!("{id} requests {change:?}: {reason}"))?;
                }
            }
        }
        Ok(())
    }

    fn check_step(
        &mut self,
        leader: NodeId,
        before: &Membership,
        change: MembershipChange,
    ) -> SimResult {
        self.stats.autopilot_changes += 1;
        self.stats.autopilot_demotions += u64::from(matches!(change, MembershipChange::Demote(_)));
        if self.process(leader).raft().is_caretaker() {
            self.stats.promotions_by_caretakers += 1;
        } else {
            self.check_step_fits_topology(leader, before, change)?;
        }
        self.check_step_keeps_quorum(leader, before, change)
    }

    /// A promoted learner must be able to reach the voters. A healthy voter may only be demoted if
    /// it cannot reach another voter, and a learner is better connected.
    fn check_step_fits_topology(
        &mut self,
        leader: NodeId,
        before: &Membership,
        change: MembershipChange,
    ) -> SimResult {
        let raft = self.process(leader).raft();
        let is_healthy = |&id: &NodeId| {
            id != leader
                && raft.is_responsive(id)
                && !raft.has_hung_disk(id)
                && !raft.is_peer_rolled_back(id)
        };
        let are_connected = |a, b| self.network.are_connected(a, b);
        let reachable = Topology {
            voters: before.voters.iter().copied().filter(is_healthy).collect(),
            learners: before.learners.iter().copied().filter(is_healthy).collect(),
            are_connected: &are_connected,
        };
        // Otherwise a link may have changed since its last test.
        let are_links_fixed = self.config.has_fixed_links();

        match change {
            MembershipChange::Promote(learner)
                if are_links_fixed && !reachable.reaches_voters(learner, None) =>
            {
                Err("the learner cannot reach all voters".into())
            }
            MembershipChange::Demote(voter) => {
                // Autopilot needs no further reason to demote an unreachable voter, or to correct
                // a number of voters that is even or too high.
                let autopilot = self.config.autopilot.ok_or("autopilot is off")?;
                if !reachable.voters.contains(&voter)
                    || !autopilot.allows_voter_count(before.voters.len())
                {
                    return Ok(());
                }

                if !before
                    .voters
                    .iter()
                    .any(|&other| self.were_apart_recently(leader, voter, other))
                {
                    return Err("the voter is connected to all other voters".into());
                }
                if self.now < autopilot.replace_after {
                    return Err("the leader has not waited long enough".into());
                }
                if are_links_fixed && !reachable.has_better_learner(voter) {
                    return Err("no learner is better connected than the voter".into());
                }
                self.stats.disconnected_voters_demoted += 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn were_apart_recently(&self, leader: NodeId, a: NodeId, b: NodeId) -> bool {
        let age_max = self.nodes[&leader].true_duration(LINK_REPORT_AGE_MAX) + VIEW_AGE_MAX;
        [(a, b), (b, a)]
            .iter()
            .filter_map(|link| self.network.last_apart_at.get(link))
            .any(|at| self.now - at <= age_max)
    }

    /// Checks that the step keeps a quorum of voters that were really available recently. The
    /// leader cannot know of a failure immediately, so a member counts as available if it was
    /// connected to the leader at any time within the age that the leader's view can have.
    fn check_step_keeps_quorum(
        &self,
        leader: NodeId,
        before: &Membership,
        change: MembershipChange,
    ) -> SimResult {
        let Some(after) = before.with_change(change) else {
            return Err(format!("the change is invalid for {before:?}"));
        };

        // A silent member counts as responsive for two election timeouts, and a learner is
        // contacted only twice in one. `VIEW_AGE_MAX` includes two seconds of that.
        let election = self.process(leader).engine.timing().election.as_micros() as Micros;
        let half_elections = if let MembershipChange::Promote(_) = change { 5 } else { 4 };
        let silence = self.nodes[&leader].true_duration(election * half_elections / 2);
        let view_age_max = VIEW_AGE_MAX - 2 * SECOND + silence;

        let was_available = |id| {
            let connected_at = self.network.last_connected_at.get(&(leader, id));
            id == leader || connected_at.is_some_and(|at| self.now - at <= view_age_max)
        };
        roles::check_quorum_kept(&before.voters, &after.voters, was_available)?;
        Ok(())
    }

    /// Records the peers that a node could really exchange messages with now.
    pub fn record_connections(&mut self, id: NodeId) {
        for peer in self.peers_of(id) {
            let times = if self.can_exchange(id, peer) {
                &mut self.network.last_connected_at
            } else {
                &mut self.network.last_apart_at
            };
            times.insert((id, peer), self.now);
        }
    }
}
