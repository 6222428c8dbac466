//! Builds the leader's explanation of why each member is a voter or a learner, for operators.
//!
//! If *autopilot* chooses the voters, it supplies the reasons. Otherwise a reason only says whether
//! the member responds to the leader.

use solder_base::types::NodeId;
use solder_replica::autopilot::{Contact, RoleReason};

use super::EngineState;

impl EngineState {
    /// The reason for each member's role, or `None` if this member is not the leader.
    ///
    /// A new leader shows an unreachable member as pending, because it may not have responded yet.
    /// Notes on broken links are appended to each reason, and the number of missing founding boards
    /// to the leader's own.
    pub(crate) fn role_reasons(&self) -> Option<Vec<RoleReason>> {
        if !self.is_leader() {
            return None;
        }

        let mut reasons = if self.runs_autopilot() {
            self.autopilot.role_reasons.clone()
        } else {
            self.membership().members().map(|id| self.describe_contact(id)).collect()
        };

        let is_new_leader = self.is_new_leader();
        for reason in &mut reasons {
            if self.replica.node().has_hung_disk(reason.id) {
                *reason = RoleReason::hung_disk(reason.id, reason.is_voter);
            } else if is_new_leader && reason.contact == Contact::Unreachable {
                *reason = RoleReason::pending(reason.id, reason.is_voter);
            } else if reason.contact == Contact::Reachable && self.is_too_small_to_vote(reason.id) {
                *reason = RoleReason::over_quota(reason.id);
            }

            for note in self.role_notes(reason.id) {
                reason.text.push_str("; ");
                reason.text.push_str(&note);
            }
        }
        Some(reasons)
    }

    fn role_notes(&self, id: NodeId) -> Vec<String> {
        let mut notes = Vec::new();
        if id == self.id()
            && let Some(note) = self.formation_note()
        {
            notes.push(note);
        }

        notes.extend(self.link_notes(id));
        notes
    }

    /// The reason that is shown without autopilot: whether the member responds to this leader.
    fn describe_contact(&self, id: NodeId) -> RoleReason {
        RoleReason::without_autopilot(id, self.is_voter(id), self.is_online(id))
    }
}
