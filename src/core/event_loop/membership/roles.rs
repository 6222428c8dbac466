//! Reports why each member is a voter or a learner, and whether it is reachable (its `Contact`).

use solder_base::logging::with_member_names;
use solder_base::types::{Error, NodeId};
use solder_peer::PeerReachability;
use solder_replica::autopilot::Contact;
use solder_replica::{PeerRequest, PeerResponse};

use super::MembershipHandle;

/// Since when a member has its role, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRole {
    pub id: NodeId,
    /// Unix seconds; 0: not known.
    pub since_s: u64,
    pub contact: Contact,
    pub why: String,
}

impl MembershipHandle<'_> {
    /// Asks the leader why each member has its role. The result is sorted by id, and is empty if
    /// autopilot is off. Without a leader, returns this board's local view.
    pub async fn roles(self) -> Result<Vec<MemberRole>, Error> {
        let contacts = self.contacts().await?;
        Ok(if self.has_autopilot() { contacts } else { Vec::new() })
    }

    /// Returns whether the leader chooses the voters automatically.
    pub fn has_autopilot(self) -> bool {
        self.engine.cluster_settings().voters_max > 0
    }

    /// Like `roles`, but also reports which members respond if autopilot is off.
    pub async fn contacts(self) -> Result<Vec<MemberRole>, Error> {
        if !self.engine.status().has_leader() {
            return Ok(self.local_roles());
        }

        self.engine.read_barrier().await?;
        let response = self.engine.peer_calls().call_leader(PeerRequest::Roles).await?;
        let PeerResponse::Roles(reasons) = response else { return Err(Error::NotReady) };

        let roles = reasons.into_iter().map(|reason| MemberRole {
            id: reason.id,
            since_s: self.engine.status().role_since_s(reason.id),
            contact: reason.contact,
            why: with_member_names(reason.text),
        });
        Ok(roles.collect())
    }

    /// This board's local view of each member's role, for use when there is no leader.
    fn local_roles(self) -> Vec<MemberRole> {
        let links = self.engine.connections.links();
        let membership = self.engine.membership();

        let mut roles = Vec::new();
        for id in membership.members() {
            let role = if membership.voters.contains(&id) { "voter" } else { "learner" };
            let (contact, status) = self.local_contact(id, &links);
            let since_s = self.engine.status().role_since_s(id);
            roles.push(MemberRole { id, since_s, contact, why: format!("{role}: {status}") });
        }
        roles
    }

    /// Returns whether this board reaches a member, and a description for operators.
    fn local_contact(self, id: NodeId, links: &[PeerReachability]) -> (Contact, String) {
        if id == self.engine.id() {
            return (Contact::Reachable, "this board".to_owned());
        }
        let Some(link) = links.iter().find(|link| link.id == id) else {
            return (Contact::Unreachable, "not reached".to_owned());
        };

        let is_connected = link.disconnected_for.is_none();
        let is_trying = link.tried_for.is_some();
        if is_connected {
            (Contact::Reachable, "connected to this board".to_owned())
        } else if is_trying {
            let details = self.engine.status().describe_unreachable(link);
            (Contact::Unreachable, format!("not reached ({details})"))
        } else {
            let status = "no answer yet: only a leader connects to this member";
            (Contact::Pending, status.to_owned())
        }
    }
}
