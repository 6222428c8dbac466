//! Runs *autopilot*, which keeps the right number of healthy voters without an operator.
//!
//! Once a second, the leader describes each member to `Autopilot::advise`, and acts on the advice:
//!
//! - It proposes at most one *step*: a promotion, a demotion or a removal.
//! - It prepares the learners that may be promoted next. They get the key with which voters admit
//!   boards (`ca_key`), and test their connections to the voters (`link_reports`).
//! - It saves the reason for each member's role, for display (`role_reasons`).
//!
//! A *row* is a member's record in the member table. A member *has served* once it has run and
//! published its name there. The cluster's own row has the settings: `voters_max` is 0 if autopilot
//! is off, and `forming` says whether founding boards are still missing.

use std::time::{Duration, Instant};

use solder_base::types::{
    AutopilotChange, Bytes, Command, Error, Forming, MemberRow, MembershipChange, NodeId, Payload,
    RoleChange, Term, scaled_timeout,
};
use solder_replica::autopilot::{
    Autopilot, AutopilotSettings, Handover, MembershipStep, Observation, RoleReason,
    STABILIZATION_TIME,
};
use solder_replica::{Event, RequestResult};

use super::ca_key::CaKeyQueue;
use super::{Append, EngineState, RequestWaiter, is_due};
use crate::engine::role_times::issue_stamp;

/// How often the leader checks the members. Boards fail on longer timescales, and each check costs
/// CPU time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a voter may be unreachable before it is replaced, unless the cluster sets a time.
pub(crate) const REPLACE_AFTER_S: u32 = 600;

/// The feature level that introduced autopilot. A cluster reaches a level once the versions of all
/// its members support it.
pub(crate) const LEVEL: u32 = 2;

/// This member's state for autopilot.
#[derive(Debug, Default)]
pub(super) struct AutopilotState {
    advisor: Autopilot,
    /// Runs even if autopilot is off (see `link_handover`).
    pub(super) handover: Handover,
    /// The term in which this member leads.
    term: Option<Term>,
    term_since: Option<Instant>,
    checked_at: Option<Instant>,
    /// The first voters are being chosen, and no client uses the cluster yet.
    is_founding: bool,
    /// The reason for each member's role, as shown to operators.
    pub(super) role_reasons: Vec<RoleReason>,
    pub(super) ca_key: CaKeyQueue,
    /// Different boards that report the same hardware id. The leader proposes to clear the id in
    /// their rows.
    hardware_clashes: Vec<NodeId>,
    /// This board was a voter at the previous tick.
    was_voter: bool,
    /// Why this board is being demoted.
    demotion_reason: String,
    /// This process has received the cluster's state from a leader.
    pub(super) has_cluster_state: bool,
}

impl AutopilotState {
    /// `was_voter` is the role stored on disk. The caller passes it because the log may change the
    /// role before the first tick.
    pub(super) fn new(was_voter: bool) -> AutopilotState {
        AutopilotState { was_voter, ..AutopilotState::default() }
    }

    fn is_due(&self, now: Instant) -> bool {
        is_due(self.checked_at, CHECK_INTERVAL, now)
    }

    /// Resets the leader's state whenever the term changes.
    fn set_leader_term(&mut self, term: Option<Term>, now: Instant) {
        if self.term == term {
            return;
        }
        self.term = term;
        self.term_since = Some(now);

        self.advisor.reset_leader_view();
        self.handover.reset_leader_view();
        self.checked_at = None;
        self.role_reasons.clear();
        self.ca_key.clear_awaiting();
        self.hardware_clashes.clear();
    }
}

impl EngineState {
    /// Called at each tick.
    pub(super) fn run_autopilot(&mut self, now: Instant) {
        self.log_demotion();

        let term = self.leader_term();
        if term != self.autopilot.term {
            self.clear_link_reports();
        }
        self.autopilot.set_leader_term(term, now);

        if self.is_leader() {
            self.check_handover(now);
        }

        if !self.runs_autopilot() {
            self.autopilot.role_reasons.clear();
            self.set_awaiting_key(Vec::new(), now);
        } else if self.autopilot.is_due(now) {
            self.check_members(now);
        }
    }

    /// The time on autopilot's clock.
    pub(super) fn uptime(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.peers.started_at)
    }

    /// Returns whether this member is the leader and autopilot is enabled.
    pub(super) fn runs_autopilot(&self) -> bool {
        self.is_leader() && self.member_table.cluster.voters_max > 0
    }

    /// Returns whether it is time to call `record_connected`. A leader that runs autopilot never
    /// needs to, because `check_members` records which members respond.
    pub(crate) fn is_link_check_due(&self) -> bool {
        !self.runs_autopilot() && self.has_others() && self.autopilot.is_due(Instant::now())
    }

    /// Autopilot acts only on members that have been online or offline for a while. Followers track
    /// these times too, so that a new leader need not start counting from zero.
    pub(crate) fn record_connected(&mut self, connected: &[NodeId]) {
        let now = Instant::now();
        let node = self.replica.node();
        let is_reachable =
            |id| id == node.id() || node.leader() == Some(id) || connected.contains(&id);
        let members: Vec<_> =
            node.membership().members().map(|id| (id, is_reachable(id))).collect();

        self.autopilot.checked_at = Some(now);
        let uptime = self.uptime(now);
        self.autopilot.advisor.record_members(uptime, members);
    }

    /// Asks autopilot for advice and acts on it. While the cluster is being founded, members need
    /// not be stable for a while before they are promoted. Founding ends when the cluster has
    /// formed, all members are caught up, and autopilot has nothing left to change.
    fn check_members(&mut self, now: Instant) {
        self.autopilot.checked_at = Some(now);
        if self.is_repairing() {
            return self.promote_successor(now);
        }
        // A member that an operator has stopped may have the copy to keep.
        if self.is_in_conflict() {
            return;
        }

        let is_formed = self.member_table.cluster.forming == Forming::Done;
        if !is_formed {
            self.autopilot.is_founding = true;
        }

        let me = self.id();
        let members: Vec<Observation> =
            self.membership().members().map(|id| self.observe_member(id, now)).collect();
        let settings = self.autopilot_settings();
        let uptime = self.uptime(now);
        let advice = self.autopilot.advisor.advise(uptime, &settings, me, &members);

        self.autopilot.role_reasons = advice.reasons;
        self.set_awaiting_key(advice.need_ca_key, now);
        self.request_link_tests(&advice.to_test, now);
        self.set_hardware_clashes(advice.distinct);

        if let Some((step, why)) = advice.step {
            if !self.awaits_handover(step, now) {
                self.propose_step(step, why);
            }
        } else if is_formed && members.iter().all(|member| member.is_caught_up) {
            self.autopilot.is_founding = false;
        }
    }

    /// Autopilot normally takes two members with one hardware id for a board that has lost its data
    /// and joined again, and removes the old member. These members have proved to be distinct
    /// boards, so `next_autopilot_update` clears their hardware ids.
    fn set_hardware_clashes(&mut self, clashing: Vec<NodeId>) {
        if !clashing.is_empty() && clashing != self.autopilot.hardware_clashes {
            let ids: Vec<String> = clashing.iter().map(NodeId::to_string).collect();
            log::warn!(
                "members {} are different boards with the same serial number or network address. \
                 If one of these boards loses its data, remove its old member with \
                 `solder member remove`",
                ids.join(" and ")
            );
        }

        self.autopilot.hardware_clashes = clashing;
    }

    /// Makes autopilot check the members at the next tick, because something it was waiting for has
    /// happened.
    pub(super) fn schedule_member_check(&mut self) {
        self.autopilot.checked_at = None;
    }

    /// Describes a member as the leader sees it.
    fn observe_member(&self, id: NodeId, now: Instant) -> Observation {
        let node = self.replica.node();
        let row = self.member_table.row(id);
        let is_me = id == node.id();

        // A member whose disk is hung, or has lost acknowledged writes, counts as offline.
        let has_failed = node.has_hung_disk(id) || node.is_peer_rolled_back(id);
        let is_reachable = is_me || (node.is_responsive(id) && !has_failed);
        let has_served = row.is_some_and(MemberRow::has_served);
        let is_caught_up = is_me || (is_reachable && has_served && node.is_caught_up(id));

        Observation {
            id,
            is_voter: self.is_voter(id),
            is_permanent_learner: row.is_some_and(|row| row.is_permanent_learner),
            hardware_id: row.map(|row| row.board.clone()).unwrap_or_default(),
            is_reachable,
            is_caught_up: is_caught_up && !self.is_too_small_to_vote(id),
            // This and `is_tested` also become true when the wait for them times out.
            has_ca_key: self.is_key_wait_over(id, now),
            is_tested: self.is_test_done(id, now),
            unreachable_peers: self.disconnected_from(id),
        }
    }

    fn autopilot_settings(&self) -> AutopilotSettings {
        let row = &self.member_table.cluster;
        let replace_after_s =
            if row.replace_after_s == 0 { REPLACE_AFTER_S } else { row.replace_after_s };
        let stabilization = scaled_timeout(STABILIZATION_TIME);

        AutopilotSettings {
            voters_max: row.voters_max as usize,
            replace_after: Duration::from_secs(replace_after_s.into()),
            stabilization: if self.autopilot.is_founding { Duration::ZERO } else { stabilization },
            detection_delay: self.contact_timeout(),
            bugs: self.options.bugs,
        }
    }

    pub(super) fn propose_step(&mut self, step: MembershipStep, mut why: String) {
        if matches!(step, MembershipStep::Demote(id) if self.replica.node().has_hung_disk(id)) {
            why = "its disk was hung".to_owned();
        }

        let change = step.change();
        let info = RoleChange { since_s: issue_stamp(), why: why.clone() }.encode();
        let event = |request| Event::ChangeMembers { request, change, info };
        self.submit(RequestWaiter::Autopilot(step, why), event);
    }

    /// Handles the result of a proposed change. A rejected change is reconsidered at the next
    /// check, a second later.
    pub(super) fn handle_step_result(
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

    /// Logs a warning if this board is no longer a voter. If the demotion arrived with a store
    /// transfer from the leader, its reason is unknown.
    fn log_demotion(&mut self) {
        if self.autopilot.was_voter && self.is_learner(self.id()) {
            let why = match self.autopilot.demotion_reason.as_str() {
                "" => "the cluster changed its role while it was offline",
                why => why,
            };
            log::warn!("this board is a learner now: {why}");
        }

        self.autopilot.was_voter = self.is_voter(self.id());
    }

    /// If the appended entries demote this member, saves the reason for `log_demotion`.
    pub(super) fn record_demotion(&mut self, append: &Append) {
        let own_demotion = MembershipChange::Demote(self.id());
        for entry in &append.entries {
            let Payload::Membership { change, info, .. } = &entry.payload else { continue };
            if *change == own_demotion {
                self.autopilot.demotion_reason =
                    RoleChange::decode(info).map(|role| role.why).unwrap_or_default();
            }
        }
    }

    /// A member that has not responded to the leader for this long counts as unreachable
    /// (`Node::is_responsive`).
    fn contact_timeout(&self) -> Duration {
        self.options.timing.election * 2
    }

    /// Returns whether this member became the leader so recently that the others may not have
    /// responded yet.
    pub(crate) fn is_new_leader(&self) -> bool {
        // `run_autopilot` records a new term only at the next tick. Until then, the leader counts
        // as new.
        let is_noticed = self.autopilot.term == self.leader_term();
        let is_recent =
            self.autopilot.term_since.is_some_and(|at| at.elapsed() < self.contact_timeout());
        self.is_leader() && (!is_noticed || is_recent)
    }

    /// The autopilot settings of a board that founds a cluster alone. Returns `None` once the
    /// cluster has stored its own.
    pub(crate) fn pending_autopilot(&self) -> Option<AutopilotChange> {
        let settings = self.options.membership.autopilot?;

        let is_stored = self.member_table.cluster.voters_max > 0;
        if is_stored || !self.is_alone() { None } else { Some(settings) }
    }

    /// The next update that the leader has to propose, once all members support autopilot. In order
    /// of priority:
    ///
    /// 1. Store the founder's autopilot settings.
    /// 2. Clear the hardware id (`board`) in the rows of different boards that report the same id.
    /// 3. End cluster formation, once enough boards have served.
    pub(super) fn next_autopilot_update(&self) -> Option<Command> {
        if self.member_table.cluster.level < LEVEL {
            return None;
        }

        if let Some(change) = self.pending_autopilot() {
            return Some(Command::Autopilot(change));
        }

        if !self.autopilot.hardware_clashes.is_empty() {
            let members = self.autopilot.hardware_clashes.clone();
            return Some(Command::Amend { members, since_s: None, board: Some(Bytes::default()) });
        }

        self.next_formation_update()
    }
}
