//! Reports why each member has its role, and whether it is reachable.

use solder_base::logging::with_member_names;
use solder_base::types::notes::{REACHABILITY_UNKNOWN, UNREACHABLE};
use solder_base::types::{Error, NodeId};
use solder_core::autopilot::Contact;
use solder_core::replica::{PeerRequest, PeerResponse};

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

    pub fn has_autopilot(self) -> bool {
        self.engine.cluster_settings().voters_max > 0
    }

    /// Like `roles`, but also reports which members respond if autopilot is off. In that case, a
    /// leader older than version 0.3 returns an empty list.
    pub async fn contacts(self) -> Result<Vec<MemberRole>, Error> {
        if !self.engine.has_leader() {
            return Ok(self.local_roles());
        }

        self.engine.read_barrier().await?;
        let PeerResponse::Roles(reasons) = self.engine.call_leader(PeerRequest::Roles).await?
        else {
            return Err(Error::NotReady);
        };

        let roles = reasons.into_iter().map(|reason| MemberRole {
            id: reason.id,
            since_s: self.engine.role_since_s(reason.id),
            contact: reason.contact,
            why: with_member_names(reason.text),
        });
        Ok(roles.collect())
    }

    /// This board's local view of each member's role, for use when there is no leader.
    fn local_roles(self) -> Vec<MemberRole> {
        let links = self.engine.peer_links();
        let me = self.engine.id();
        let membership = self.engine.membership();

        let role = |id| {
            let role = if membership.voters.contains(&id) { "voter" } else { "learner" };
            // `disconnected_for` is `None` while connected. `tried_for` is `None` if this board
            // is not trying to connect, in which case it cannot tell whether the member is
            // reachable.
            let (contact, status) = match links.iter().find(|link| link.id == id) {
                _ if id == me => (Contact::Reachable, "this board".to_owned()),
                Some(link) if link.disconnected_for.is_some() && link.tried_for.is_none() => (
                    Contact::Pending,
                    format!("{REACHABILITY_UNKNOWN}: only a leader connects to this member"),
                ),
                Some(link) if link.disconnected_for.is_some() => (
                    Contact::Unreachable,
                    format!("{UNREACHABLE} ({})", self.engine.describe_unreachable(link)),
                ),
                Some(_) => (Contact::Reachable, "connected to this board".to_owned()),
                None => (Contact::Unreachable, UNREACHABLE.to_owned()),
            };
            let since_s = self.engine.role_since_s(id);
            MemberRole { id, since_s, contact, why: format!("{role}: {status}") }
        };
        membership.members().map(role).collect()
    }
}
