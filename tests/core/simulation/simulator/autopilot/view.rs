//! Builds the leader's view of the members of a simulated cluster: which of them it believes to be
//! reachable and caught up.
//!
//! The view is the input to autopilot, the part of Solder that chooses the voters. As on a real
//! server, it is based on the messages that the leader has received, so it can be outdated.

use solder_base::types::{Bytes, NodeId};
use solder_replica::autopilot::Observation;

use crate::simulator::simulation::Simulation;
use crate::simulator::{Micros, SECOND};

/// The leader considers a voter reachable for this long after its last message.
const CONTACT_TIMEOUT: Micros = 2 * SECOND;

/// How outdated the leader's view of a voter can be: the sum of a delayed message, a pause and
/// `CONTACT_TIMEOUT`.
pub const VIEW_AGE_MAX: Micros = 12 * SECOND;

impl Simulation {
    /// Returns the leader's view of all members, including itself.
    pub(super) fn observe_members(&self, leader: NodeId) -> Vec<Observation> {
        let raft = self.process(leader).raft();
        let membership = raft.membership();
        let reachable_followers: Vec<NodeId> = membership
            .members()
            .filter(|&id| id != leader && self.seems_reachable(leader, id))
            .collect();

        let mut view = Vec::new();
        for id in membership.members() {
            let mut member = unreachable_member(id);
            member.is_voter = membership.voters.contains(&id);
            if id == leader {
                member.is_reachable = true;
                member.is_caught_up = true;
            } else if reachable_followers.contains(&id) {
                member.is_reachable = true;
                member.is_caught_up = raft.is_caught_up(id);
                // A follower reports which other followers it cannot connect to.
                member.unreachable_peers = reachable_followers.clone();
                member.unreachable_peers.retain(|&peer| !self.network.are_connected(id, peer));
            }
            view.push(member);
        }
        view
    }

    /// Returns whether the leader believes that it can reach a follower.
    fn seems_reachable(&self, leader: NodeId, id: NodeId) -> bool {
        let raft = self.process(leader).raft();

        // Another member may relay entries to a learner. The leader then tracks no progress for the
        // learner, and rarely hears from it directly.
        let is_served_by_relay = raft.is_responsive(id) && raft.progress_of(id).is_none();
        if is_served_by_relay {
            return true;
        }

        // A peer whose storage was restored from an old backup does not count until it recovers.
        self.has_recent_contact(leader, id) && !raft.is_peer_rolled_back(id)
    }

    fn has_recent_contact(&self, leader: NodeId, id: NodeId) -> bool {
        let process = self.process(leader);
        let mut timeout = CONTACT_TIMEOUT;
        // The leader contacts a learner less often than a voter, so its responses are rarer too.
        if !process.raft().membership().voters.contains(&id) {
            timeout += self.nodes[&leader].learner_heartbeat_interval();
        }

        let last_contact_at = process.autopilot.last_contact_at.get(&id);
        last_contact_at.is_some_and(|at| self.now - at <= timeout)
    }
}

/// Returns a learner that the leader cannot reach, but that is otherwise fit to become a voter.
fn unreachable_member(id: NodeId) -> Observation {
    Observation {
        id,
        is_voter: false,
        is_reachable: false,
        is_caught_up: false,
        unreachable_peers: Vec::new(),
        // The simulator does not model these conditions for becoming a voter, so every member meets
        // them: it is not configured as a data-only replica, shares no hardware with another
        // member, has the CA key, and has tested its connections.
        is_permanent_learner: false,
        hardware_id: Bytes::new(),
        has_ca_key: true,
        is_tested: true,
    }
}
