//! Tracks when each member was first seen and how long it has been in its current state, as observed by this board.
//!
//! - Every member, not only the leader, remembers the order in which members joined and when each was last reachable. A
//!   board that rejoins without its data may have been the leader, and the next leader must know which of its two
//!   members came first.
//! - Only the leader measures how long a member is unreachable or eligible, and a new leader starts from zero. That
//!   errs on the side of changing nothing.

use std::{collections::BTreeMap, mem, time::Duration};

use solder_base::types::NodeId;

use super::{Advice, Member, STEADY, Settings, Sighting, plan::Plan, sentence};

/// Autopilot's observations. One instance lives as long as the process.
#[derive(Clone, Debug, Default)]
pub struct Autopilot {
    known: BTreeMap<NodeId, Known>,
    reign: Reign,
}

/// When this board first saw a member and last reached it. This is kept across terms.
#[derive(Clone, Copy, Debug)]
struct Known {
    first_seen: Duration,
    last_reached: Option<Duration>,
}

/// What this board has observed as the leader of the current term.
#[derive(Clone, Debug, Default)]
struct Reign {
    seen: BTreeMap<NodeId, Seen>,
    even_since: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    is_voter: bool,
    role_since: Duration,
    unreached_since: Option<Duration>,
    steady_since: Option<Duration>,
    /// Since when another member with the same hardware ID has also been reachable. A brief overlap proves nothing: a
    /// dead member appears reachable for a moment, and its board may rejoin in that time.
    beside_since: Option<Duration>,
    /// The overlap lasted longer than `moment`, so the two members are different boards.
    is_distinct: bool,
}

impl Autopilot {
    /// Records the current members, and which of them this board can reach. Every member calls this. On the leader,
    /// `look` does. `now` is a monotonic time with any origin.
    pub fn notice(&mut self, now: Duration, members: impl IntoIterator<Item = (NodeId, bool)>) {
        let before = mem::take(&mut self.known);
        let known = members.into_iter().map(|(id, is_reached)| {
            let known = before.get(&id).copied();
            let known = known.unwrap_or(Known { first_seen: now, last_reached: None });
            (id, Known { last_reached: is_reached.then_some(now).or(known.last_reached), ..known })
        });
        self.known = known.collect();
    }

    /// Resets the leader's observations. Call it when this board gains or loses leadership, and at each new term.
    pub fn begin_reign(&mut self) {
        self.reign = Reign::default();
    }

    /// Records the leader's observations and returns the advice. `members` must list all members in ID order, including
    /// the leader `me`.
    pub fn look(&mut self, now: Duration, settings: &Settings, me: NodeId, members: &[Sighting]) -> Advice {
        self.notice(now, members.iter().map(|member| (member.id, member.is_reached)));
        self.reign.see_all(now, settings, members);
        let seen: Vec<Member> =
            members.iter().map(|sighting| self.member(now, settings, sighting, members)).collect();
        let even_for = self.reign.even_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        let plan = Plan { settings, me, members: &seen, even_for };
        let whys = seen.iter().map(|member| (member.id, sentence::of_member(&plan, member)));
        let is_distinct =
            |member: &&Sighting| !member.board.is_empty() && self.reign.seen[&member.id].is_distinct;
        let distinct = members.iter().filter(is_distinct).map(|member| member.id);
        Advice {
            step: plan.step(),
            whys: whys.collect(),
            keyless: plan.keyless(),
            tried: plan.tried(),
            distinct: distinct.collect(),
        }
    }

    fn member(
        &self,
        now: Duration,
        settings: &Settings,
        sighting: &Sighting,
        members: &[Sighting],
    ) -> Member {
        let seen = &self.reign.seen[&sighting.id];
        let time = |since: Option<Duration>| since.map(|since| now.saturating_sub(since));
        let steady_for = |id: NodeId| self.reign.seen.get(&id).and_then(|seen| time(seen.steady_since));
        let is_in = |twin: &&Sighting| steady_for(twin.id).is_some_and(|time| time >= settings.steady);
        let unreached_for = time(seen.unreached_since).filter(|_| !seen.is_distinct);
        let is_gone = |twin: &&Sighting| {
            // Two boards may have the same hardware ID. A member that joined after this one went offline is the
            // same board. A member that was already there may be a different board.
            let came_after = self.came_after(twin.id, sighting.id, moment(settings));
            let patience = if came_after { STEADY } else { settings.replace_after };
            unreached_for.is_some_and(|time| time >= patience.max(settings.steady))
        };
        Member {
            id: sighting.id,
            is_voter: sighting.is_voter,
            is_replica: sighting.is_replica,
            is_caught_up: sighting.is_caught_up,
            has_key: sighting.has_key,
            is_tried: sighting.is_tried,
            cut_from: sighting.cut_from.clone(),
            unreached_for: time(seen.unreached_since),
            steady_for: time(seen.steady_since),
            role_for: now.saturating_sub(seen.role_since),
            back_as: twins(sighting, members).filter(is_gone).find(is_in).map(|twin| twin.id),
        }
    }

    /// Returns whether member `id` joined later than `gone`, and only after `gone` became unreachable.
    fn came_after(&self, id: NodeId, gone: NodeId, moment: Duration) -> bool {
        let (Some(come), Some(gone)) = (self.known.get(&id), self.known.get(&gone)) else { return false };
        let since_it_went = gone.last_reached.is_none_or(|last| come.first_seen + moment >= last);
        come.first_seen > gone.first_seen && since_it_went
    }
}

impl Reign {
    fn see_all(&mut self, now: Duration, settings: &Settings, members: &[Sighting]) {
        self.seen.retain(|id, _| members.iter().any(|member| member.id == *id));
        members.iter().for_each(|sighting| self.see(now, settings, sighting, members));
        let is_even = members.iter().filter(|member| member.is_voter).count().is_multiple_of(2);
        self.even_since = is_even.then(|| self.even_since.unwrap_or(now));
    }

    fn see(&mut self, now: Duration, settings: &Settings, sighting: &Sighting, members: &[Sighting]) {
        let Sighting { is_voter, is_reached, .. } = *sighting;
        let seen = self.seen.entry(sighting.id).or_insert(Seen {
            is_voter,
            role_since: now,
            unreached_since: None,
            steady_since: None,
            beside_since: None,
            is_distinct: false,
        });
        if seen.is_voter != is_voter {
            (seen.is_voter, seen.role_since) = (is_voter, now);
        }
        seen.unreached_since = (!is_reached).then(|| seen.unreached_since.unwrap_or(now));
        let is_steady = is_reached && sighting.is_caught_up;
        seen.steady_since = is_steady.then(|| seen.steady_since.unwrap_or(now));
        let is_beside = is_reached && twins(sighting, members).any(|twin| twin.is_reached);
        seen.beside_since = is_beside.then(|| seen.beside_since.unwrap_or(now));
        let is_long = |since| now.saturating_sub(since) >= moment(settings);
        seen.is_distinct |= seen.beside_since.is_some_and(is_long);
    }
}

/// Two members that are both reachable for longer than this cannot be one board before and after it lost its data.
fn moment(settings: &Settings) -> Duration {
    settings.blind + STEADY
}

/// The other members on the same hardware.
fn twins<'a>(of: &'a Sighting, members: &'a [Sighting]) -> impl Iterator<Item = &'a Sighting> {
    members.iter().filter(|other| !of.board.is_empty() && other.id != of.id && other.board == of.board)
}
