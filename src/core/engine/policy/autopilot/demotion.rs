//! Tells the operator of a board that it is no longer a voter, and why.

use solder_base::types::{MembershipChange, Payload, RoleChange};
use solder_replica::Append;

use crate::view::View;

#[derive(Default)]
pub(crate) struct DemotionLog {
    /// This board was a voter at the previous tick.
    was_voter: bool,
    /// Why this board is being demoted.
    reason: String,
}

impl DemotionLog {
    /// Starts with the role stored on disk, because the log may change it before the first tick.
    pub(crate) fn new(view: &View) -> DemotionLog {
        DemotionLog { was_voter: view.is_voter(view.id()), reason: String::new() }
    }

    /// Logs a warning if this board is no longer a voter. If the demotion arrived with a store
    /// transfer from the leader, its reason is unknown.
    pub(crate) fn on_tick(&mut self, view: &View) {
        if self.was_voter && view.is_learner(view.id()) {
            let why = match self.reason.as_str() {
                "" => "the cluster changed its role while it was offline",
                why => why,
            };
            log::warn!("this board is a learner now: {why}");
            self.reason.clear();
        }

        self.was_voter = view.is_voter(view.id());
    }

    /// If the appended entries demote this member, saves the reason for `on_tick`.
    pub(crate) fn on_append(&mut self, view: &View, append: &Append) {
        let own_demotion = MembershipChange::Demote(view.id());
        for entry in &append.entries {
            let Payload::Membership { change, info, .. } = &entry.payload else { continue };
            if *change == own_demotion {
                self.reason = RoleChange::decode(info).map(|role| role.why).unwrap_or_default();
            }
        }
    }
}
