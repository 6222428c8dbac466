//! Moves leadership to a better connected voter if the leader's link to a voter is down.
//! `Handover` decides, from the voters' reports (`reports`).
//!
//! Leadership also moves if a learner that has joined by URL reaches only other voters. A leader
//! that an operator chose with `solder move-leader` is no exception. The search for a better leader
//! can delay a short `--replace-after` to 40 seconds.

use solder_base::types::NodeId;
use solder_replica::autopilot::{Handover, HandoverStep, MembershipStep, VoterLinks};

use super::LinkReports;
use crate::policy::alarms::Alarms;
use crate::view::View;

/// Runs on every leader, even if autopilot is off.
#[derive(Default)]
pub(crate) struct LeaderHandover {
    advisor: Handover,
}

impl LeaderHandover {
    pub(crate) fn on_new_term(&mut self) {
        self.advisor.reset_leader_view();
    }

    /// What the leader should do at this tick.
    pub(crate) fn on_tick(
        &mut self,
        view: &View,
        alarms: &Alarms,
        links: &LinkReports,
    ) -> Option<HandoverStep> {
        if !view.is_leader() {
            return None;
        }

        let describe = |&id: &NodeId| VoterLinks {
            id,
            is_reachable: view.is_online(id),
            can_lead: can_lead(view, alarms, id),
            broken: links
                .recent_report(view, id)
                .map(|it| it.iter().map(|(peer, _)| *peer).collect()),
        };
        let others = view.membership.voters.iter().filter(|id| **id != view.id());
        let voters: Vec<VoterLinks> = others.map(describe).collect();
        self.advisor.advise(view.uptime(), &voters)
    }

    /// Returns whether `step` would demote a voter that another leader may be able to reach.
    pub(crate) fn delays(&self, view: &View, step: MembershipStep) -> bool {
        let MembershipStep::Demote(id) = step else { return false };
        !view.is_online(id) && self.advisor.is_pending(view.uptime())
    }

    /// Returns whether a handover for a learner may begin. It may not if the last one is recent.
    pub(crate) fn try_begin(&mut self, view: &View) -> bool {
        view.is_leader() && self.advisor.try_begin(view.uptime())
    }
}

/// On the leader: returns whether the voter is up to date, and its storage is healthy.
pub(crate) fn can_lead(view: &View, alarms: &Alarms, id: NodeId) -> bool {
    view.node().can_hand_over_to(id) && !alarms.has_corrupt_alarm(id)
}
