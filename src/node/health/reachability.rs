//! Lists the members that `solder status` shows as unreachable, and those whose state is not known
//! yet.
//!
//! There are two sources: the leader's report on each member (`MembershipHandle::contacts`), and
//! this member's own peer connections.

use solder_base::types::NodeId;
use solder_core::autopilot::Contact;

use super::Health;
use crate::membership::MemberRole;

impl Health {
    /// The members that are offline or unreachable. Includes those that the leader reports in
    /// `roles`. On the leader, without a report or without autopilot, also includes those that this
    /// member should be connected to but cannot reach.
    pub fn unreachable_members(&self, roles: &[MemberRole]) -> Vec<NodeId> {
        let me = self.engine.id();
        let trusts_report = !roles.is_empty() && self.engine.cluster_settings().voters_max > 0;

        // The leader connects to all members. On other members, autopilot's report takes
        // precedence. Otherwise, a voter checks the other voters, and a learner checks only the
        // leader.
        let expected_peers: Vec<NodeId> = if self.engine.is_leader() {
            self.engine.membership().members().collect()
        } else if trusts_report {
            Vec::new()
        } else if self.engine.is_voter(me) {
            self.engine.voters()
        } else {
            self.engine.leader().into_iter().collect()
        };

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
    pub fn undecided(&self, roles: &[MemberRole]) -> Vec<NodeId> {
        let reported =
            roles.iter().filter(|role| role.contact == Contact::Pending).map(|role| role.id);
        reported.chain(self.untried_learners()).collect()
    }

    /// Returns whether a command can select this member by its name.
    pub fn has_unique_name(&self, id: NodeId) -> bool {
        let table = self.engine.member_table();
        let name = table.name(id);
        let namesakes =
            self.engine.membership().members().filter(|other| table.name(*other) == name).count();
        !name.is_empty() && namesakes == 1
    }

    /// Describes the failed connection attempts to a member: the address, the error and the
    /// duration. Returns `None` if the member is reachable, or if this board needs no connection to
    /// it.
    pub fn describe_unreachable(&self, id: NodeId) -> Option<String> {
        let links = self.engine.peer_links();
        let link = links.iter().find(|link| link.id == id && link.disconnected_for.is_some())?;

        // Only a leader needs connections to learners.
        let is_needed = self.engine.is_leader() || link.tried_for.is_some();
        is_needed.then(|| self.engine.describe_unreachable(link))
    }

    /// The learners that a newly elected leader has not tried to connect to yet. Voters are always
    /// connected, but a leader connects to learners only after its election.
    fn untried_learners(&self) -> Vec<NodeId> {
        if !self.engine.is_new_leader() {
            return Vec::new();
        }
        let links = self.engine.peer_links().into_iter();
        let untried =
            links.filter(|link| link.disconnected_for.is_some() && link.tried_for.is_none());
        untried.map(|link| link.id).collect()
    }
}
