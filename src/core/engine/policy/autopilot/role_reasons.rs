//! Builds the leader's explanation of why each member is a voter or a learner, for operators.
//!
//! If *autopilot* chooses the voters, it supplies the reasons. Otherwise a reason only says whether
//! the member responds to the leader.

use solder_base::types::NodeId;
use solder_replica::autopilot::{Contact, RoleReason};

use super::Autopilot;
use crate::policy::formation;
use crate::policy::links::{LinkReports, conditions};
use crate::policy::quotas;
use crate::view::View;

impl Autopilot {
    /// The reason for each member's role, or `None` if this member is not the leader.
    ///
    /// A new leader shows an unreachable member as pending, because it may not have responded yet.
    /// Notes on broken links are appended to each reason, and the number of missing founding boards
    /// to the leader's own.
    pub(crate) fn role_reasons(&self, view: &View, links: &LinkReports) -> Option<Vec<RoleReason>> {
        if !view.is_leader() {
            return None;
        }

        let mut reasons = if view.runs_autopilot() {
            self.role_reasons.clone()
        } else {
            view.membership.members().map(|id| describe_contact(view, id)).collect()
        };

        let is_new_leader = self.is_new_leader(view);
        for reason in &mut reasons {
            if view.node().has_hung_disk(reason.id) {
                *reason = RoleReason::hung_disk(reason.id, reason.is_voter);
            } else if is_new_leader && reason.contact == Contact::Unreachable {
                *reason = RoleReason::pending(reason.id, reason.is_voter);
            } else if reason.contact == Contact::Reachable
                && quotas::is_too_small_to_vote(view, reason.id)
            {
                *reason = RoleReason::over_quota(reason.id);
            }

            let own_note = if reason.id == view.id() { formation::note(view) } else { None };
            for note in own_note.into_iter().chain(conditions::notes(view, links, reason.id)) {
                reason.text.push_str("; ");
                reason.text.push_str(&note);
            }
        }
        Some(reasons)
    }
}

/// The reason that is shown without autopilot: whether the member responds to this leader.
fn describe_contact(view: &View, id: NodeId) -> RoleReason {
    RoleReason::without_autopilot(id, view.is_voter(id), view.is_online(id))
}
