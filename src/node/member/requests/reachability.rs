//! Lists the members that `solder status` shows as unreachable, and those whose state is not known
//! yet.
//!
//! There are two sources: the leader's report on each member (`MembershipHandle::contacts`), and
//! this member's own peer connections.

use solder_base::types::NodeId;
use solder_core::autopilot::Contact;

use super::settings::MemberRole;
use crate::member::engine::handle::HealthHandle;

impl HealthHandle<'_> {
    /// The members that are offline or unreachable. Includes those that the leader reports in
    /// `roles`. On the leader, without a report or without autopilot, also includes those that this
    /// member should be connected to but cannot reach.
    pub fn unreachable_members(self, roles: &[MemberRole]) -> Vec<NodeId> {
        let me = self.member.id();
        let trusts_report = !roles.is_empty() && self.member.membership().has_autopilot();
        let expected_peers: Vec<NodeId> = self.engine.with_core(|core| {
            let members = core.membership();
            // The leader connects to all members. On other members, autopilot's report takes
            // precedence. Otherwise, a voter checks the other voters, and a learner checks only the
            // leader.
            match core.is_leader() {
                true => members.members().collect(),
                false if trusts_report => Vec::new(),
                false if members.voters.contains(&me) => members.voters.iter().copied().collect(),
                false => core.leader().into_iter().collect(),
            }
        });
        let untried = self.untried_learners();
        let is_missing =
            |id: &NodeId| *id != me && !self.engine.is_reachable(*id) && !untried.contains(id);
        let reported =
            roles.iter().filter(|role| role.contact == Contact::Unreachable).map(|role| role.id);
        let mut unreachable: Vec<_> =
            expected_peers.into_iter().filter(is_missing).chain(reported).collect();
        unreachable.sort();
        unreachable.dedup();
        unreachable
    }

    /// The members whose state is not known yet, because the leader was just elected.
    pub fn undecided(self, roles: &[MemberRole]) -> Vec<NodeId> {
        let reported =
            roles.iter().filter(|role| role.contact == Contact::Pending).map(|role| role.id);
        reported.chain(self.untried_learners()).collect()
    }

    /// The learners that a newly elected leader has not tried to connect to yet. Voters are always
    /// connected, but a leader connects to learners only after its election.
    fn untried_learners(self) -> Vec<NodeId> {
        if !self.engine.with_core(|core| core.is_new_leader()) {
            return Vec::new();
        }
        let links = self.engine.peer_links().into_iter();
        let untried =
            links.filter(|link| link.disconnected_for.is_some() && link.tried_for.is_none());
        untried.map(|link| link.id).collect()
    }
}
