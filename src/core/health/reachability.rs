//! Lists the members that `solder status` shows as unreachable, and those whose state is not known
//! yet.
//!
//! There are two sources: the leader's report on each member (`MembershipHandle::contacts`), and
//! this member's own peer connections.
//!
//! For a connection, `disconnected_for` is set while it is down, and `tried_for` is set while this
//! board is also trying to establish it.

use solder_base::types::NodeId;
use solder_engine::Engine;
use solder_event_loop::MemberRole;
use solder_replica::autopilot::Contact;

use crate::Health;

impl Health {
    /// The members that either source finds unreachable. `roles` is the leader's report, and is
    /// empty if there is none.
    pub fn unreachable_members(&self, roles: &[MemberRole]) -> Vec<NodeId> {
        let mut unreachable = members_with_contact(roles, Contact::Unreachable);

        let untried = self.untried_learners();
        for id in self.expected_peers(roles) {
            let is_reachable = id == self.engine.id() || self.engine.connections.is_reachable(id);
            if !is_reachable && !untried.contains(&id) {
                unreachable.push(id);
            }
        }

        unreachable.sort();
        unreachable.dedup();
        unreachable
    }

    /// The members that this member judges by its own connections.
    fn expected_peers(&self, roles: &[MemberRole]) -> Vec<NodeId> {
        // The leader connects to all members.
        if self.engine.status().is_leader {
            return self.engine.membership().members().collect();
        }

        // With autopilot, the leader tracks all members in order to choose the voters. Other
        // members then rely on its report alone.
        let has_autopilot = self.engine.cluster_settings().voters_max > 0;
        if has_autopilot && !roles.is_empty() {
            return Vec::new();
        }

        // A voter checks the other voters, and a learner checks only the leader.
        if self.engine.status().is_voter(self.engine.id()) {
            self.engine.status().voters()
        } else if let Some(leader) = self.engine.status().leader {
            vec![leader]
        } else {
            Vec::new()
        }
    }

    /// The members whose state is not known yet, because the leader was just elected.
    pub fn undecided(&self, roles: &[MemberRole]) -> Vec<NodeId> {
        let mut undecided = members_with_contact(roles, Contact::Pending);
        undecided.extend(self.untried_learners());
        undecided
    }

    /// Returns whether a command can select this member by its name.
    pub fn has_unique_name(&self, id: NodeId) -> bool {
        let table = self.engine.member_table();
        let name = table.name(id);
        if name.is_empty() {
            return false;
        }

        let membership = self.engine.membership();
        membership.members().filter(|other| table.name(*other) == name).count() == 1
    }

    /// Describes the failed connection attempts to a member: the address, the error and the
    /// duration. Returns `None` if the member is reachable, or if this board needs no connection to
    /// it.
    pub fn describe_unreachable(&self, id: NodeId) -> Option<String> {
        let links = self.engine.connections.links();
        let link = links.iter().find(|link| link.id == id && link.disconnected_for.is_some())?;

        // Only a leader needs connections to learners.
        let is_needed = self.engine.status().is_leader || link.tried_for.is_some();
        if !is_needed {
            return None;
        }
        Some(self.engine.status().describe_unreachable(link))
    }

    /// The members that this board refuses for their version.
    pub fn too_old_members(&self) -> Vec<NodeId> {
        let links = self.engine.connections.links();
        links.iter().filter(|link| link.is_too_old).map(|link| link.id).collect()
    }

    /// The learners that a newly elected leader has not tried to connect to yet. Voters are always
    /// connected, but a leader connects to learners only after its election.
    fn untried_learners(&self) -> Vec<NodeId> {
        if !self.engine.read(Engine::is_new_leader) {
            return Vec::new();
        }

        self.engine
            .connections
            .links()
            .into_iter()
            .filter(|link| link.disconnected_for.is_some() && link.tried_for.is_none())
            .map(|link| link.id)
            .collect()
    }
}

fn members_with_contact(roles: &[MemberRole], contact: Contact) -> Vec<NodeId> {
    roles.iter().filter(|role| role.contact == contact).map(|role| role.id).collect()
}
