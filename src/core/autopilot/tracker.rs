//! Tracks when each member was first seen and how long it has been in its current state, as
//! observed by this board.
//!
//! - Every member, not only the leader, remembers the order in which members joined and when each
//!   was last reachable. A board that rejoins without its data may have been the leader, and the
//!   next leader must know which of its two members came first.
//! - Only the leader measures how long a member is unreachable or eligible, and a new leader starts
//!   from zero. That errs on the side of changing nothing.
//!
//! `advise` turns these times into a `MemberState` for each member, from which `Planner` chooses
//! the next membership change. A member is *stable* while it is reachable and caught up.
//!
//! A board that loses its data rejoins as a new member with the same hardware ID, and its old
//! member should be removed. But two boards may also share a hardware ID. Members that are both
//! reachable for long are therefore marked as *distinct*, and are not removed for that reason.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_base::types::NodeId;

use super::plan::Planner;
use super::{Advice, AutopilotSettings, MemberState, Observation, STABILIZATION_TIME, explain};

/// Autopilot's observations. One instance lives as long as the process.
#[derive(Clone, Debug, Default)]
pub struct Autopilot {
    presence: BTreeMap<NodeId, Presence>,
    leader_view: LeaderView,
}

/// When this board first saw a member and last reached it. This is kept across terms.
#[derive(Clone, Copy, Debug)]
struct Presence {
    first_seen: Duration,
    last_reachable: Option<Duration>,
}

/// What this board has observed as the leader of the current term.
#[derive(Clone, Debug, Default)]
struct LeaderView {
    timers: BTreeMap<NodeId, MemberTimers>,
    even_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct MemberTimers {
    is_voter: bool,
    role_since: Duration,
    unreachable_since: Option<Duration>,
    disconnected_since: Option<Duration>,
    stable_since: Option<Duration>,
    /// Since when another member with the same hardware ID has also been reachable. A brief overlap
    /// proves nothing: a dead member appears reachable for a moment, and its board may rejoin in
    /// that time.
    overlap_since: Option<Duration>,
    /// The overlap lasted longer than `overlap_max`, so the two members are different boards.
    is_distinct: bool,
}

impl Autopilot {
    /// Records the current members, and which of them this board can reach. Every member calls
    /// this. On the leader, `advise` does. `now` is a monotonic time with any origin.
    pub fn record_members(
        &mut self,
        now: Duration,
        members: impl IntoIterator<Item = (NodeId, bool)>,
    ) {
        let before = mem::take(&mut self.presence);
        let presence = members.into_iter().map(|(id, is_reachable)| {
            let old = before
                .get(&id)
                .copied()
                .unwrap_or(Presence { first_seen: now, last_reachable: None });
            let last_reachable = is_reachable.then_some(now).or(old.last_reachable);
            (id, Presence { last_reachable, ..old })
        });
        self.presence = presence.collect();
    }

    /// Resets the leader's observations. Call it when this board gains or loses leadership, and at
    /// each new term.
    pub fn reset_leader_view(&mut self) {
        self.leader_view = LeaderView::default();
    }

    /// Records the leader's observations and returns the advice. `members` must list all members in
    /// ID order, including the leader `leader`.
    pub fn advise(
        &mut self,
        now: Duration,
        settings: &AutopilotSettings,
        leader: NodeId,
        members: &[Observation],
    ) -> Advice {
        self.record_members(now, members.iter().map(|member| (member.id, member.is_reachable)));
        self.leader_view.observe_all(now, settings, members);
        let states: Vec<MemberState> = members
            .iter()
            .map(|observed| self.member_state(now, settings, observed, members))
            .collect();
        let even_for =
            self.leader_view.even_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        let plan = Planner { settings, leader, members: &states, even_for };
        let reasons = states.iter().map(|member| explain::role_reason(&plan, member));
        let is_distinct = |member: &&Observation| {
            !member.hardware_id.is_empty() && self.leader_view.timers[&member.id].is_distinct
        };
        let distinct = members.iter().filter(is_distinct).map(|member| member.id);
        Advice {
            step: plan.step(),
            reasons: reasons.collect(),
            need_ca_key: plan.need_ca_key(),
            to_test: plan.to_test(),
            distinct: distinct.collect(),
        }
    }

    /// Computes a member's durations, and whether its board has rejoined as another member. It has
    /// if:
    ///
    /// - this member is not marked as distinct,
    /// - another member with the same hardware ID has been stable for `stabilization`, and
    /// - this member has been unreachable for long enough (see `is_replaced_by`).
    fn member_state(
        &self,
        now: Duration,
        settings: &AutopilotSettings,
        observed: &Observation,
        members: &[Observation],
    ) -> MemberState {
        let timers = &self.leader_view.timers[&observed.id];
        let time = |since: Option<Duration>| since.map(|since| now.saturating_sub(since));
        let stable_for = |id: NodeId| {
            self.leader_view.timers.get(&id).and_then(|timers| time(timers.stable_since))
        };
        let is_stable = |other: &&Observation| {
            stable_for(other.id).is_some_and(|time| time >= settings.stabilization)
        };
        let replaceable_for = time(timers.unreachable_since).filter(|_| !timers.is_distinct);
        let is_replaced_by = |other: &&Observation| {
            // Two boards may have the same hardware ID. A member that joined after this one went
            // offline is the same board. A member that was already there may be a different board.
            let joined_after = self.joined_after(other.id, observed.id, overlap_max(settings));
            let timeout = if joined_after { STABILIZATION_TIME } else { settings.replace_after };
            replaceable_for.is_some_and(|time| time >= timeout.max(settings.stabilization))
        };
        let successor = same_hardware(observed, members).filter(is_replaced_by).find(is_stable);
        MemberState {
            id: observed.id,
            is_voter: observed.is_voter,
            is_replica: observed.is_replica,
            is_caught_up: observed.is_caught_up,
            has_ca_key: observed.has_ca_key,
            is_tested: observed.is_tested,
            unreachable_peers: observed.unreachable_peers.clone(),
            unreachable_for: time(timers.unreachable_since),
            disconnected_for: time(timers.disconnected_since),
            stable_for: time(timers.stable_since),
            role_for: now.saturating_sub(timers.role_since),
            rejoined_as: successor.map(|other| other.id),
        }
    }

    /// Returns whether member `id` joined later than `older`, and only after `older` became
    /// unreachable.
    ///
    /// `older` may still have appeared reachable for up to `overlap_max` after `id` joined.
    fn joined_after(&self, id: NodeId, older: NodeId, overlap_max: Duration) -> bool {
        let (Some(newer), Some(older)) = (self.presence.get(&id), self.presence.get(&older)) else {
            return false;
        };
        let after_outage =
            older.last_reachable.is_none_or(|last| newer.first_seen + overlap_max >= last);
        newer.first_seen > older.first_seen && after_outage
    }
}

impl LeaderView {
    fn observe_all(
        &mut self,
        now: Duration,
        settings: &AutopilotSettings,
        members: &[Observation],
    ) {
        self.timers.retain(|id, _| members.iter().any(|member| member.id == *id));
        members.iter().for_each(|observed| self.observe(now, settings, observed, members));
        let is_even = members.iter().filter(|member| member.is_voter).count().is_multiple_of(2);
        self.even_since = is_even.then(|| self.even_since.unwrap_or(now));
    }

    fn observe(
        &mut self,
        now: Duration,
        settings: &AutopilotSettings,
        observed: &Observation,
        members: &[Observation],
    ) {
        let Observation { is_voter, is_reachable, .. } = *observed;
        let timers = self.timers.entry(observed.id).or_insert(MemberTimers {
            is_voter,
            role_since: now,
            unreachable_since: None,
            disconnected_since: None,
            stable_since: None,
            overlap_since: None,
            is_distinct: false,
        });
        if timers.is_voter != is_voter {
            (timers.is_voter, timers.role_since) = (is_voter, now);
        }
        timers.unreachable_since = (!is_reachable).then(|| timers.unreachable_since.unwrap_or(now));
        let lacks_link = |other: &Observation| {
            other.is_voter && other.is_reachable && observed.unreachable_peers.contains(&other.id)
        };
        let is_disconnected = is_voter && is_reachable && members.iter().any(lacks_link);
        timers.disconnected_since =
            is_disconnected.then(|| timers.disconnected_since.unwrap_or(now));
        let is_healthy = is_reachable && observed.is_caught_up;
        timers.stable_since = is_healthy.then(|| timers.stable_since.unwrap_or(now));
        let overlaps =
            is_reachable && same_hardware(observed, members).any(|other| other.is_reachable);
        timers.overlap_since = overlaps.then(|| timers.overlap_since.unwrap_or(now));
        let is_long = |since| now.saturating_sub(since) >= overlap_max(settings);
        timers.is_distinct |= timers.overlap_since.is_some_and(is_long);
    }
}

/// Two members that are both reachable for longer than this cannot be one board before and after it
/// lost its data.
fn overlap_max(settings: &AutopilotSettings) -> Duration {
    settings.detection_delay + STABILIZATION_TIME
}

/// The other members on the same hardware.
fn same_hardware<'a>(
    of: &'a Observation,
    members: &'a [Observation],
) -> impl Iterator<Item = &'a Observation> {
    let is_known = !of.hardware_id.is_empty();
    members
        .iter()
        .filter(move |other| is_known && other.id != of.id && other.hardware_id == of.hardware_id)
}
