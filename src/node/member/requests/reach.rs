//! Lists the members that `solder status` shows as unreachable, and those whose state is not known yet.
//!
//! There are two sources: the leader's report on each member (`roles`, which is empty if autopilot is off), and this
//! member's own peer connections.

use solder_base::types::NodeId;
use solder_core::autopilot::Contact;

use super::settings::MemberRole;
use crate::{member::engine::handle::HealthHandle, peer::PeerReach};

impl HealthHandle<'_> {
    /// The members that are offline or unreachable. Includes those that the leader reports in `roles`. If this member
    /// is the leader or `roles` is empty, also includes those that this member should be connected to but cannot reach.
    pub fn unreached(self, roles: &[MemberRole]) -> Vec<NodeId> {
        let me = self.member.id();
        let connected: Vec<NodeId> = self.engine.look(|core| {
            let members = core.membership();
            // The leader connects to all members. On other members, its report takes precedence. Without a report, a
            // voter checks the other voters, and a learner checks only the leader.
            match core.is_leader() {
                true => members.members().collect(),
                false if !roles.is_empty() => Vec::new(),
                false if members.voters.contains(&me) => members.voters.iter().copied().collect(),
                false => core.leader().into_iter().collect(),
            }
        });
        let unsure = self.unsure();
        let is_lost = |id: &NodeId| *id != me && !self.engine.is_reached(*id) && !unsure.contains(id);
        let mut lost: Vec<NodeId> = connected.into_iter().filter(is_lost).collect();
        lost.extend(roles.iter().filter(|role| role.contact == Contact::Lost).map(|role| role.id));
        lost.sort_unstable();
        lost.dedup();
        lost
    }

    /// The members whose state is not known yet, because the leader was just elected.
    pub fn awaited(self, roles: &[MemberRole]) -> Vec<NodeId> {
        let told = roles.iter().filter(|role| role.contact == Contact::Awaited).map(|role| role.id);
        told.chain(self.unsure()).collect()
    }

    /// The learners that a newly elected leader has not tried to connect to yet. Voters are always connected, but a
    /// leader connects to learners only after its election.
    fn unsure(self) -> Vec<NodeId> {
        if !self.engine.look(|core| core.leads_newly()) {
            return Vec::new();
        }
        let reach = self.engine.peer_reach().into_iter();
        let is_unsure = |reach: &PeerReach| reach.unreached_for.is_some() && reach.tried_for.is_none();
        reach.filter(is_unsure).map(|reach| reach.id).collect()
    }
}
