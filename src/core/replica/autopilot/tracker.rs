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

use super::key_recipients::KeyRecipients;
use super::plan::Planner;
use super::stopwatch::Stopwatch;
use super::{Advice, AutopilotSettings, MemberState, Observation, STABILIZATION_TIME, explain};

/// The observations of autopilot, which chooses the cluster's voters automatically. One instance
/// lives as long as the process.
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
    /// Runs while the number of voters is even.
    even_voters: Stopwatch,
    key_recipients: KeyRecipients,
}

/// How long one member has been in each state, as the leader has observed it.
#[derive(Clone, Copy, Debug)]
struct MemberTimers {
    is_voter: bool,
    role_since: Duration,
    unreachable: Stopwatch,
    /// Runs while this voter lacks a connection to another voter, and the leader reaches both.
    disconnected: Stopwatch,
    stable: Stopwatch,
    /// Runs while this member and another with the same hardware ID are both reachable. A brief
    /// overlap proves nothing: a dead member appears reachable for a moment, and its board may
    /// rejoin in that time.
    overlap: Stopwatch,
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
        // Rebuild the map, so that removed members are forgotten.
        let previous = mem::take(&mut self.presence);
        for (id, is_reachable) in members {
            let mut presence = match previous.get(&id) {
                Some(&presence) => presence,
                None => Presence { first_seen: now, last_reachable: None },
            };
            if is_reachable {
                presence.last_reachable = Some(now);
            }
            self.presence.insert(id, presence);
        }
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
        let even_for = self.leader_view.even_voters.elapsed(now).unwrap_or_default();
        let plan = Planner { settings, leader, members: &states, even_for };

        Advice {
            step: plan.step(),
            reasons: states.iter().map(|member| explain::role_reason(&plan, member)).collect(),
            need_ca_key: self.leader_view.key_recipients.update(now, &plan),
            to_test: plan.to_test(),
            distinct: self.distinct_members(members),
        }
    }

    /// The members that are marked as distinct and still have a hardware ID. The caller of `advise`
    /// should clear that ID.
    fn distinct_members(&self, members: &[Observation]) -> Vec<NodeId> {
        let timers = &self.leader_view.timers;
        members
            .iter()
            .filter(|member| !member.hardware_id.is_empty() && timers[&member.id].is_distinct)
            .map(|member| member.id)
            .collect()
    }

    /// Adds the measured durations to an observation.
    fn member_state(
        &self,
        now: Duration,
        settings: &AutopilotSettings,
        observed: &Observation,
        members: &[Observation],
    ) -> MemberState {
        let timers = &self.leader_view.timers[&observed.id];
        MemberState {
            id: observed.id,
            is_voter: observed.is_voter,
            is_permanent_learner: observed.is_permanent_learner,
            is_caught_up: observed.is_caught_up,
            has_ca_key: observed.has_ca_key,
            is_tested: observed.is_tested,
            unreachable_peers: observed.unreachable_peers.clone(),
            unreachable_for: timers.unreachable.elapsed(now),
            disconnected_for: timers.disconnected.elapsed(now),
            stable_for: timers.stable.elapsed(now),
            role_for: now.saturating_sub(timers.role_since),
            rejoined_as: self.rejoined_as(now, settings, observed, members),
        }
    }

    /// Returns the new member as which this member's board has rejoined. That requires that:
    ///
    /// - this member is not marked as distinct,
    /// - this member has been unreachable for long enough, and
    /// - another member with the same hardware ID has been stable for `stabilization`.
    fn rejoined_as(
        &self,
        now: Duration,
        settings: &AutopilotSettings,
        observed: &Observation,
        members: &[Observation],
    ) -> Option<NodeId> {
        let timers = &self.leader_view.timers[&observed.id];
        if timers.is_distinct {
            return None;
        }
        let unreachable_for = timers.unreachable.elapsed(now)?;

        for other in same_hardware(observed, members) {
            // If `other` joined only after this member went offline, it is very likely the same
            // board, so a short wait is enough. Otherwise it may be a second board with the same
            // hardware ID, and this member gets the full `replace_after` to return.
            let joined_after = self.joined_after(other.id, observed.id, overlap_max(settings));
            let timeout = if joined_after { STABILIZATION_TIME } else { settings.replace_after };
            let has_timed_out = unreachable_for >= timeout.max(settings.stabilization);

            let other_timers = &self.leader_view.timers[&other.id];
            if has_timed_out && other_timers.stable.has_run_for(now, settings.stabilization) {
                return Some(other.id);
            }
        }
        None
    }

    /// Returns whether member `id` joined later than `older`, and only after `older` became
    /// unreachable.
    ///
    /// `older` may still have appeared reachable for up to `overlap_max` after `id` joined.
    fn joined_after(&self, id: NodeId, older: NodeId, overlap_max: Duration) -> bool {
        let Some(newer) = self.presence.get(&id) else { return false };
        let Some(older) = self.presence.get(&older) else { return false };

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
        for observed in members {
            let timers = self
                .timers
                .entry(observed.id)
                .or_insert_with(|| MemberTimers::new(now, observed.is_voter));
            timers.observe(now, settings, observed, members);
        }

        let voters = members.iter().filter(|member| member.is_voter).count();
        self.even_voters.update(now, voters.is_multiple_of(2));
    }
}

impl MemberTimers {
    fn new(now: Duration, is_voter: bool) -> MemberTimers {
        MemberTimers {
            is_voter,
            role_since: now,
            unreachable: Stopwatch::default(),
            disconnected: Stopwatch::default(),
            stable: Stopwatch::default(),
            overlap: Stopwatch::default(),
            is_distinct: false,
        }
    }

    fn observe(
        &mut self,
        now: Duration,
        settings: &AutopilotSettings,
        observed: &Observation,
        members: &[Observation],
    ) {
        let Observation { is_voter, is_reachable, .. } = *observed;
        if self.is_voter != is_voter {
            self.is_voter = is_voter;
            self.role_since = now;
        }

        self.unreachable.update(now, !is_reachable);
        self.stable.update(now, is_reachable && observed.is_caught_up);

        let lacks_link = |other: &Observation| {
            other.is_voter && other.is_reachable && observed.unreachable_peers.contains(&other.id)
        };
        let is_disconnected = is_voter && is_reachable && members.iter().any(lacks_link);
        self.disconnected.update(now, is_disconnected);

        let overlaps =
            is_reachable && same_hardware(observed, members).any(|other| other.is_reachable);
        self.overlap.update(now, overlaps);
        if self.overlap.has_run_for(now, overlap_max(settings)) {
            self.is_distinct = true;
        }
    }
}

/// Two members that are both reachable for longer than this cannot be one board before and after it
/// lost its data. A dead member appears reachable for at most `detection_delay`.
fn overlap_max(settings: &AutopilotSettings) -> Duration {
    settings.detection_delay + STABILIZATION_TIME
}

/// The other members on the same hardware.
fn same_hardware<'a>(
    member: &'a Observation,
    members: &'a [Observation],
) -> impl Iterator<Item = &'a Observation> {
    let is_known = !member.hardware_id.is_empty();
    members.iter().filter(move |other| {
        is_known && other.id != member.id && other.hardware_id == member.hardware_id
    })
}
