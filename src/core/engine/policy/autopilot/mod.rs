//! Runs *autopilot*, which keeps the right number of healthy voters without an operator.
//!
//! Once a second, the leader describes each member to the *advisor* in
//! `solder_replica::autopilot`. From its advice:
//!
//! - The leader proposes at most one *step*: a promotion, a demotion or a removal.
//! - It prepares the learners that may be promoted next. They get the key with which voters admit
//!   boards (`ca_key`), and test their connections to the voters (`links`).
//! - It saves the reason for each member's role, for display (`role_reasons`).
//!
//! A *row* is a member's record in the member table. A member *has served* once it has run and
//! published its name there. The cluster's own row has the settings: `voters_max` is 0 if autopilot
//! is off, and `forming` says whether founding boards are still missing.

mod ca_key;
mod demotion;
mod role_reasons;

use std::time::{Duration, Instant};

use solder_base::types::{Bug, Bytes, Command, Error, Forming, MemberRow, NodeId, Term};
use solder_replica::RequestResult;
use solder_replica::autopilot::{
    Autopilot as Advisor, AutopilotSettings, MembershipStep, Observation, RoleReason,
};

use self::ca_key::CaKeyQueue;
pub(crate) use self::demotion::DemotionLog;
use super::links::LinkReports;
use super::quotas;
use super::repair::{RecheckSchedule, may_be_promoted};
use super::{formation, is_due};
use crate::view::View;

/// How often the leader checks the members. Boards fail on longer timescales, and each check costs
/// CPU time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a voter may be unreachable before it is replaced, unless the cluster sets a time.
pub const REPLACE_AFTER_S: u32 = 600;

/// The feature level that introduced autopilot. A cluster reaches a level once the versions of all
/// its members support it.
pub const LEVEL: u32 = 2;

/// This member's state for autopilot.
#[derive(Default)]
pub(crate) struct Autopilot {
    advisor: Advisor,
    /// The term in which this member leads.
    term: Option<Term>,
    term_since: Option<Instant>,
    checked_at: Option<Instant>,
    /// The first voters are being chosen, and no client uses the cluster yet.
    is_founding: bool,
    /// The reason for each member's role, as shown to operators.
    role_reasons: Vec<RoleReason>,
    ca_key: CaKeyQueue,
    /// Different boards that report the same hardware id. The leader proposes to clear the id in
    /// their rows.
    hardware_clashes: Vec<NodeId>,
}

/// The result of a check of the members.
#[derive(Default)]
pub(crate) struct Decision {
    /// The learners whose links are to be tested from now on. `None` leaves the tests as they are.
    pub(crate) to_test: Option<Vec<NodeId>>,
    /// The membership change to propose, and its reason.
    pub(crate) step: Option<(MembershipStep, String)>,
}

impl Autopilot {
    /// Resets the leader's state, and returns true, if this member has gained or lost leadership.
    pub(crate) fn observe_term(&mut self, view: &View) -> bool {
        let term = view.leader_term();
        if self.term == term {
            return false;
        }
        self.term = term;
        self.term_since = Some(view.now);

        self.advisor.reset_leader_view();
        self.checked_at = None;
        self.is_founding = false;
        self.role_reasons.clear();
        self.ca_key.clear_awaiting();
        self.hardware_clashes.clear();
        true
    }

    /// Checks the members, if this member runs autopilot and a check is due.
    pub(crate) fn on_tick(
        &mut self,
        view: &View,
        links: &LinkReports,
        recheck: &RecheckSchedule,
        is_in_conflict: bool,
    ) -> Decision {
        if !view.runs_autopilot() {
            self.role_reasons.clear();
            self.ca_key.set_awaiting_key(Vec::new(), view.now);
            return Decision::default();
        }
        if !self.is_due(view.now) {
            return Decision::default();
        }
        self.checked_at = Some(view.now);

        if view.is_repairing() {
            return Decision { to_test: None, step: self.promote_successor(view, recheck) };
        }
        // A member that an operator has stopped may have the copy to keep.
        if is_in_conflict {
            return Decision::default();
        }
        self.check_members(view, links)
    }

    fn is_due(&self, now: Instant) -> bool {
        is_due(self.checked_at, CHECK_INTERVAL, now)
    }

    /// Returns whether it is time to call `record_connected`. A leader that runs autopilot never
    /// needs to, because `check_members` records which members respond.
    pub(crate) fn is_link_check_due(&self, view: &View) -> bool {
        !view.runs_autopilot() && view.has_others() && self.is_due(view.now)
    }

    /// Autopilot acts only on members that have been online or offline for a while. Followers track
    /// these times too, so that a new leader need not start counting from zero.
    pub(crate) fn record_connected(&mut self, view: &View, connected: &[NodeId]) {
        let node = view.node();
        let is_reachable =
            |id| id == node.id() || node.leader() == Some(id) || connected.contains(&id);
        let members: Vec<_> =
            node.membership().members().map(|id| (id, is_reachable(id))).collect();

        self.checked_at = Some(view.now);
        self.advisor.record_members(view.uptime(), members);
    }

    /// Decides from the advisor's advice. While the cluster is being founded, members need
    /// not be stable for a while before they are promoted. Founding ends when the cluster has
    /// formed, all members are caught up, and autopilot has nothing left to change.
    fn check_members(&mut self, view: &View, links: &LinkReports) -> Decision {
        let is_formed = view.member_table.cluster.forming == Forming::Done;
        if !is_formed {
            self.is_founding = true;
        }

        let observe = |id| self.observe_member(view, links, id);
        let members: Vec<Observation> = view.membership.members().map(observe).collect();
        let settings = self.settings(view);
        let advice = self.advisor.advise(view.uptime(), &settings, view.id(), &members);

        self.role_reasons = advice.reasons;
        self.ca_key.set_awaiting_key(advice.need_ca_key, view.now);
        self.set_hardware_clashes(advice.distinct);
        if advice.step.is_none() && is_formed && members.iter().all(|member| member.is_caught_up) {
            self.is_founding = false;
        }

        let step = advice.step.map(|(step, why)| match step {
            MembershipStep::Demote(id) if view.node().has_hung_disk(id) => {
                (step, "its disk was hung".to_owned())
            }
            _ => (step, why),
        });
        Decision { to_test: Some(advice.to_test), step }
    }

    /// The only step of a damaged leader. The only voter needs a successor.
    fn promote_successor(
        &mut self,
        view: &View,
        recheck: &RecheckSchedule,
    ) -> Option<(MembershipStep, String)> {
        if view.voters() != [view.id()]
            || !recheck.needs_copy(view)
            || view.has_bug(Bug::NoSuccessor)
        {
            return None;
        }

        let node = view.node();
        let is_suitable = |&id: &NodeId| {
            may_be_promoted(view, id)
                && node.is_responsive(id)
                && node.is_caught_up(id)
                && !quotas::is_too_small_to_vote(view, id)
        };
        let id = node.membership().learners.iter().copied().find(is_suitable)?;

        if !self.ca_key.is_key_wait_over(id, view.now) {
            self.ca_key.set_awaiting_key(vec![id], view.now);
            return None;
        }
        Some((MembershipStep::Promote(id), "the only voter's database is damaged".to_owned()))
    }

    /// Autopilot normally takes two members with one hardware id for a board that has lost its data
    /// and joined again, and removes the old member. These members have proved to be distinct
    /// boards, so `next_update` clears their hardware ids.
    fn set_hardware_clashes(&mut self, clashing: Vec<NodeId>) {
        if !clashing.is_empty() && clashing != self.hardware_clashes {
            let ids: Vec<String> = clashing.iter().map(NodeId::to_string).collect();
            log::warn!(
                "members {} are different boards with the same serial number or network address. \
                 If one of these boards loses its data, remove its old member with \
                 `solder member remove`",
                ids.join(" and ")
            );
        }

        self.hardware_clashes = clashing;
    }

    /// Makes autopilot check the members at the next tick, because something it was waiting for has
    /// happened.
    pub(crate) fn schedule_member_check(&mut self) {
        self.checked_at = None;
    }

    /// Describes a member as the leader sees it.
    fn observe_member(&self, view: &View, links: &LinkReports, id: NodeId) -> Observation {
        let node = view.node();
        let row = view.member_table.row(id);
        let is_me = id == node.id();

        // A member whose disk is hung, or has lost acknowledged writes, counts as offline.
        let has_failed = node.has_hung_disk(id) || node.is_peer_rolled_back(id);
        let is_reachable = is_me || (node.is_responsive(id) && !has_failed);
        let has_served = row.is_some_and(MemberRow::has_served);
        let is_caught_up = is_me || (is_reachable && has_served && node.is_caught_up(id));

        Observation {
            id,
            is_voter: view.is_voter(id),
            is_permanent_learner: row.is_some_and(|row| row.is_permanent_learner),
            hardware_id: row.map(|row| row.board.clone()).unwrap_or_default(),
            is_reachable,
            is_caught_up: is_caught_up && !quotas::is_too_small_to_vote(view, id),
            // This and `is_tested` also become true when the wait for them times out.
            has_ca_key: self.ca_key.is_key_wait_over(id, view.now),
            is_tested: links.is_test_done(view, id) || view.has_bug(Bug::PromotesUntested),
            unreachable_peers: links.disconnected_from(view, id),
        }
    }

    fn settings(&self, view: &View) -> AutopilotSettings {
        let row = &view.member_table.cluster;
        let replace_after_s =
            if row.replace_after_s == 0 { REPLACE_AFTER_S } else { row.replace_after_s };
        let stabilization = view.options.replication.stabilization;

        AutopilotSettings {
            voters_max: row.voters_max as usize,
            replace_after: Duration::from_secs(replace_after_s.into()),
            stabilization: if self.is_founding { Duration::ZERO } else { stabilization },
            detection_delay: contact_timeout(view),
            bugs: view.options.bugs,
        }
    }

    /// Handles the result of a proposed change. A rejected change is reconsidered at the next
    /// check, a second later.
    pub(crate) fn on_step_result(
        &mut self,
        step: MembershipStep,
        why: &str,
        result: &RequestResult,
    ) {
        let is_applied = matches!(result, RequestResult::Applied(_));
        let is_busy = matches!(result, RequestResult::Refused(Error::MembershipBusy));
        if is_applied || is_busy {
            // Do not wait a whole second. A step may leave an even number of voters, which the next
            // step corrects, and Raft is usually busy for only one round trip.
            self.schedule_member_check();
        }

        if !is_applied {
            log::debug!("autopilot: {step:?} failed: {result:?}");
            return;
        }

        let id = step.change().node();
        match step {
            MembershipStep::Promote(_) => log::info!("member {id} is a voter now: {why}"),
            MembershipStep::Demote(_) => log::info!("member {id} is a learner now: {why}"),
            MembershipStep::Remove(_) => log::info!("member {id} was removed: {why}"),
        }
    }

    /// Returns whether this member became the leader so recently that the others may not have
    /// responded yet.
    pub(crate) fn is_new_leader(&self, view: &View) -> bool {
        // `observe_term` records a new term only at the next tick. Until then, the leader counts
        // as new.
        let is_noticed = self.term == view.leader_term();
        let is_recent = self.term_since.is_some_and(|at| view.now - at < contact_timeout(view));
        view.is_leader() && (!is_noticed || is_recent)
    }

    /// The next update that the leader has to propose, once all members support autopilot. In order
    /// of priority:
    ///
    /// 1. Store the founder's autopilot settings.
    /// 2. Clear the hardware id (`board`) in the rows of different boards that report the same id.
    /// 3. End cluster formation, once enough boards have served.
    pub(super) fn next_update(&self, view: &View) -> Option<Command> {
        if view.member_table.cluster.level < LEVEL {
            return None;
        }

        if let Some(change) = formation::pending_settings(view) {
            return Some(Command::Autopilot(change));
        }

        let has_hardware_id =
            |id: &NodeId| view.member_table.row(*id).is_some_and(|row| !row.board.is_empty());
        let members: Vec<_> =
            self.hardware_clashes.iter().copied().filter(has_hardware_id).collect();
        if !members.is_empty() {
            return Some(Command::Amend { members, since_s: None, board: Some(Bytes::default()) });
        }

        formation::next_update(view)
    }
}

/// A member that has not responded to the leader for this long counts as unreachable
/// (`Node::is_responsive`).
fn contact_timeout(view: &View) -> Duration {
    view.timing.election * 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spine::tests::view_of_leader;

    #[test]
    fn a_founder_waits_for_stable_members_in_its_next_term() {
        let view = view_of_leader();
        let mut autopilot = Autopilot { is_founding: true, ..Autopilot::default() };
        assert_eq!(autopilot.settings(&view).stabilization, Duration::ZERO);

        assert!(autopilot.observe_term(&view));
        assert!(autopilot.settings(&view).stabilization > Duration::ZERO);
    }

    #[test]
    fn clashing_hardware_ids_are_cleared_once() {
        let mut view = view_of_leader();
        let twins = [NodeId(2), NodeId(3)];
        let autopilot = Autopilot { hardware_clashes: twins.to_vec(), ..Autopilot::default() };
        let mut next_update_with = |hardware_id: &str| {
            let row = MemberRow { board: hardware_id.into(), ..MemberRow::default() };
            let table = view.member_table_mut();
            table.update(&twins.map(|id| (id, row.encode())));
            table.cluster.level = LEVEL;
            autopilot.next_update(&view)
        };

        assert!(matches!(next_update_with("serial"), Some(Command::Amend { .. })));
        assert_eq!(next_update_with(""), None);
    }
}
