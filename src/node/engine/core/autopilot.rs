//! Runs autopilot: once a second, the leader checks the members and proposes at most one membership
//! change.
//!
//! `Autopilot::advise` decides which members to promote, demote or remove. This file collects its
//! input and acts on its advice. Besides the change, the advice lists the learners that must first
//! get the CA key (which a voter needs to admit boards), the learners that must test their
//! connections, and the reason for each member's role.
//!
//! A *row* is a member's record in the member table. A member *has served* once it has run and
//! published its name and the id of its data there. The cluster's row holds two settings that
//! matter here: `voters_max` is 0 if autopilot is off, and `forming` has the number of founding
//! boards until the cluster has formed (see `formation`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use solder_base::types::{
    AutopilotChange, Bytes, Command, Error, Forming, MemberRow, MembershipChange, NodeId, Payload,
    RoleChange, Term, scaled_timeout,
};
use solder_core::autopilot::{
    Autopilot, AutopilotSettings, Contact, MembershipStep, Observation, RoleReason,
    STABILIZATION_TIME,
};
use solder_core::replica::{Event, RequestResult};

use super::{Append, Core, RequestWaiter, is_due};
use crate::engine::role_times::issue_stamp;

/// How often the leader checks the members. Boards fail on longer timescales, and each check costs
/// CPU time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The default for the cluster setting `replace_after_s`.
pub(crate) const REPLACE_AFTER_S: u32 = 600;

/// The feature level that introduced autopilot.
pub(crate) const LEVEL: u32 = 2;

/// If a learner cannot be given the CA key for this long, it is promoted anyway. Its vote matters
/// more than the key.
const CA_KEY_TIMEOUT: Duration = Duration::from_secs(60);

/// This member's state for autopilot.
#[derive(Debug, Default)]
pub(super) struct AutopilotState {
    advisor: Autopilot,
    /// The term in which this member leads.
    term: Option<Term>,
    term_since: Option<Instant>,
    checked_at: Option<Instant>,
    /// The first voters are being chosen, and no client uses the cluster yet.
    is_founding: bool,
    /// The reason for each member's role, as shown to operators.
    role_reasons: Vec<RoleReason>,
    /// This board has the CA key and can send it to others.
    can_send_key: bool,
    /// The members that are known to have the CA key.
    key_holders: BTreeSet<NodeId>,
    /// The learners that must have the CA key before they become voters.
    awaiting_key: Vec<NodeId>,
    /// When each of those learners was first seen without the key in this term.
    awaiting_key_since: BTreeMap<NodeId, Instant>,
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
        self.checked_at = None;
        self.role_reasons.clear();
        self.awaiting_key.clear();
        self.awaiting_key_since.clear();
        self.hardware_clashes.clear();
    }
}

impl Core {
    /// Called at each tick.
    pub(super) fn run_autopilot(&mut self, now: Instant) {
        self.log_demotion();

        let term = self.leader_term();
        if term != self.autopilot.term {
            self.clear_link_reports();
        }
        self.autopilot.set_leader_term(term, now);

        if !self.runs_autopilot() {
            self.autopilot.role_reasons.clear();
            self.set_awaiting_key(Vec::new(), now);
        } else if self.autopilot.is_due(now) {
            self.check_members(now);
        }
    }

    /// Returns whether this member is the leader and autopilot is enabled.
    fn runs_autopilot(&self) -> bool {
        self.is_leader() && self.member_table.cluster.voters_max > 0
    }

    /// Returns whether it is time to check which peers are connected. A leader that runs autopilot
    /// skips this check, because it can tell from the peers' responses.
    pub(crate) fn is_link_check_due(&self) -> bool {
        !self.runs_autopilot() && self.has_others() && self.autopilot.is_due(Instant::now())
    }

    /// Every member remembers how long the others have been connected, because it may be the next
    /// leader.
    pub(crate) fn record_connected(&mut self, connected: &[NodeId]) {
        let now = Instant::now();
        let node = self.replica.node();
        let is_reachable =
            |id| id == node.id() || node.leader() == Some(id) || connected.contains(&id);
        let members: Vec<_> =
            node.membership().members().map(|id| (id, is_reachable(id))).collect();

        self.autopilot.checked_at = Some(now);
        let uptime = now.saturating_duration_since(self.peers.started_at);
        self.autopilot.advisor.record_members(uptime, members);
    }

    /// Asks autopilot for advice and acts on it. While the cluster is being founded, members need
    /// not be stable for a while before they are promoted. Founding ends when the cluster has
    /// formed, all members are caught up, and autopilot has nothing left to change.
    fn check_members(&mut self, now: Instant) {
        self.autopilot.checked_at = Some(now);
        let is_formed = self.member_table.cluster.forming == Forming::Done;
        if !is_formed {
            self.autopilot.is_founding = true;
        }

        let me = self.id();
        let members: Vec<Observation> =
            self.membership().members().map(|id| self.observe_member(id, now)).collect();
        let settings = self.autopilot_settings();
        let uptime = now.saturating_duration_since(self.peers.started_at);
        let advice = self.autopilot.advisor.advise(uptime, &settings, me, &members);

        self.autopilot.role_reasons = advice.reasons;
        self.set_awaiting_key(advice.need_ca_key, now);
        self.request_link_tests(&advice.to_test, now);
        self.set_hardware_clashes(advice.distinct);

        if let Some((step, why)) = advice.step {
            self.propose_step(step, why);
        } else if is_formed && members.iter().all(|member| member.is_caught_up) {
            self.autopilot.is_founding = false;
        }
    }

    fn set_awaiting_key(&mut self, without_key: Vec<NodeId>, now: Instant) {
        let autopilot = &mut self.autopilot;
        if without_key == autopilot.awaiting_key {
            return;
        }

        for &id in &without_key {
            autopilot.awaiting_key_since.entry(id).or_insert(now);
        }
        autopilot.awaiting_key = without_key;

        // The `peer` module needs to know which members may receive the key.
        self.peers.table_dirty = true;
    }

    /// The members to which this leader must send the CA key.
    pub(crate) fn awaiting_key(&self) -> &[NodeId] {
        if self.is_leader() { &self.autopilot.awaiting_key } else { &[] }
    }

    /// Records whether the member now has the CA key. If it does not, it moves to the end of the
    /// queue.
    pub(crate) fn record_key_result(&mut self, id: NodeId, has_key: bool) {
        let queue = &mut self.autopilot.awaiting_key;
        if !has_key {
            if let Some(index) = queue.iter().position(|queued| *queued == id) {
                queue.remove(index);
                queue.push(id);
            }
            return;
        }

        queue.retain(|queued| *queued != id);
        self.autopilot.key_holders.insert(id);
        self.peers.table_dirty = true;

        // Autopilot may have been waiting for the key.
        self.schedule_member_check();
    }

    /// Autopilot waits for learners to have the CA key only if this board can send it.
    pub(crate) fn set_can_send_key(&mut self, can_send_key: bool) {
        self.autopilot.can_send_key = can_send_key;
    }

    /// Returns whether the member has the CA key, or there is no point in waiting for it any
    /// longer.
    fn has_key(&self, id: NodeId, now: Instant) -> bool {
        let autopilot = &self.autopilot;
        let has_timed_out = match autopilot.awaiting_key_since.get(&id) {
            Some(&since) => now.saturating_duration_since(since) >= CA_KEY_TIMEOUT,
            None => false,
        };

        !autopilot.can_send_key || autopilot.key_holders.contains(&id) || has_timed_out
    }

    fn set_hardware_clashes(&mut self, distinct: Vec<NodeId>) {
        if !distinct.is_empty() && distinct != self.autopilot.hardware_clashes {
            let ids: Vec<String> = distinct.iter().map(NodeId::to_string).collect();
            log::warn!(
                "members {} are different boards with the same serial number or network address. \
                 If one of these boards loses its data, remove its old member with \
                 `solder member remove`",
                ids.join(" and ")
            );
        }

        self.autopilot.hardware_clashes = distinct;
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

        // A member whose storage was rolled back has lost acknowledged writes.
        let is_reachable = is_me || (node.is_responsive(id) && !node.is_peer_rolled_back(id));
        let has_served = row.is_some_and(MemberRow::has_served);
        let is_caught_up = is_me || (is_reachable && has_served && node.is_caught_up(id));

        Observation {
            id,
            is_voter: self.is_voter(id),
            is_replica: row.is_some_and(|row| row.is_replica),
            hardware_id: row.map(|row| row.board.clone()).unwrap_or_default(),
            is_reachable,
            is_caught_up,
            has_ca_key: self.has_key(id, now),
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

    fn propose_step(&mut self, step: MembershipStep, why: String) {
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
            // Check again at the next tick, so that an even number of voters does not last. A
            // learner that received its entries through a relay is ready after one round trip.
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
            if is_new_leader && reason.contact == Contact::Unreachable {
                *reason = RoleReason::pending(reason.id, reason.is_voter);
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
