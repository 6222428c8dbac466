//! Moves leadership to a better connected voter if the leader's link to a voter is down.
//! `Handover` decides, from the voters' reports (`link_reports`).
//!
//! Leadership also moves if a learner that has joined by URL reaches only other voters. A leader
//! that an operator chose with `solder move-leader` is no exception. The search for a better leader
//! can delay a short `--replace-after` to 40 seconds.

use std::time::Instant;

use solder_base::types::{AlarmKind, NodeId};
use solder_replica::Event;
use solder_replica::autopilot::{HandoverStep, MembershipStep, VoterLinks};

use super::{EngineState, RequestWaiter};
use crate::threads::oneshot::Slot;

impl EngineState {
    /// Called at each tick of a leader.
    pub(super) fn check_handover(&mut self, now: Instant) {
        let others = self.membership().voters.iter().filter(|id| **id != self.id());
        let voters: Vec<VoterLinks> = others.map(|&id| self.voter_links(id)).collect();

        let uptime = self.uptime(now);
        match self.autopilot.handover.advise(uptime, &voters) {
            Some(HandoverStep::TestLinks) => self.send_link_tests(now),
            Some(HandoverStep::Transfer { to, cut_off }) => self.hand_over(to, cut_off),
            None => {}
        }
    }

    /// Returns whether `step` would demote a voter that another leader may be able to reach.
    pub(super) fn awaits_handover(&self, step: MembershipStep, now: Instant) -> bool {
        let MembershipStep::Demote(id) = step else { return false };
        !self.is_online(id) && self.autopilot.handover.is_pending(self.uptime(now))
    }

    pub(crate) fn hand_over_for_learner(&mut self, to: NodeId, learner: NodeId) {
        let uptime = self.uptime(Instant::now());
        if self.is_leader() && self.autopilot.handover.try_begin(uptime) {
            self.hand_over(to, learner);
        }
    }

    pub(crate) fn can_lead(&self, id: NodeId) -> bool {
        let is_corrupt = self.alarms.active.contains(&(id, AlarmKind::Corrupt));
        self.replica.node().can_hand_over_to(id) && !is_corrupt
    }

    fn voter_links(&self, id: NodeId) -> VoterLinks {
        let report = self.recent_link_report(id);

        VoterLinks {
            id,
            is_reachable: self.is_online(id),
            can_lead: self.can_lead(id),
            broken: report.map(|broken| broken.iter().map(|(peer, _)| *peer).collect()),
        }
    }

    fn hand_over(&mut self, to: NodeId, cut_off: NodeId) {
        log::warn!(
            "moving the leadership to {}, which reaches {} while this board does not",
            self.display_name(to),
            self.display_name(cut_off)
        );

        let event = |request| Event::TransferLeader { request, to: Some(to) };
        self.submit(RequestWaiter::Done(Slot::new()), event);
    }
}
