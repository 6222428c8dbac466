//! Decides which checks start when. It runs no checks and reads no clock.
//!
//! Checks start in small *rounds*, which spreads them out, and lets checks that are due at almost
//! the same time share one wake-up. Each check waits in a *lane*, which has its own limit on
//! running checks. A check moves to a slow lane after a slow run, so that the checks of a dead
//! machine cannot use up the capacity for the others.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The most checks that one round starts in each lane.
const ROUND_CHECKS_MAX: usize = 32;
/// The least time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// The same after a full round. This is enough for 1000 checks a second.
const BUSY_ROUND_INTERVAL: Duration = Duration::from_millis(25);

const SLOW_RUN: Duration = Duration::from_secs(1);

/// The most running checks in a lane. Each needs a socket and a few kilobytes.
const CONNECTIONS_MAX: usize = 100;
/// The same for programs. They share the command socket's 64 connections with the outputs.
const PROGRAMS_MAX: usize = 8;

/// An instance's ID, and the position of one of its checks.
pub(super) type CheckKey = (Rc<str>, usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    runs_programs: bool,
    is_slow: bool,
}

impl Lane {
    pub(super) fn new(runs_programs: bool, last_run: Duration) -> Lane {
        Lane { runs_programs, is_slow: last_run >= SLOW_RUN }
    }

    fn capacity(self) -> usize {
        if self.runs_programs { PROGRAMS_MAX } else { CONNECTIONS_MAX }
    }
}

#[derive(Default)]
struct LaneState {
    waiting: Deadlines<CheckKey>,
    running: BTreeSet<CheckKey>,
}

#[derive(Default)]
pub(super) struct Schedule {
    lanes: BTreeMap<Lane, LaneState>,
    earliest_round: Duration,
}

impl Schedule {
    /// Schedules a check that is new, or whose run has finished.
    pub(super) fn insert(&mut self, key: CheckKey, lane: Lane, due: Duration) {
        self.remove(&key);
        self.lanes.entry(lane).or_default().waiting.set(key, Some(due));
    }

    pub(super) fn remove(&mut self, key: &CheckKey) {
        for state in self.lanes.values_mut() {
            state.waiting.set(key.clone(), None);
            state.running.remove(key);
        }
    }

    /// Makes a waiting check due by `now`, in the same lane. A running check is not affected.
    pub(super) fn expedite(&mut self, key: &CheckKey, now: Duration) {
        for state in self.lanes.values_mut() {
            if state.waiting.by_key.get(key).is_some_and(|due| *due > now) {
                state.waiting.set(key.clone(), Some(now));
            }
        }
    }

    /// Returns when `start_round` has checks to start.
    pub(super) fn next_round(&self) -> Option<Duration> {
        let open = self.lanes.iter().filter(|(lane, state)| state.running.len() < lane.capacity());
        let due = open.filter_map(|(_, state)| state.waiting.first()).min()?;
        Some(due.max(self.earliest_round))
    }

    /// Returns the checks to start now. They count as running until the next `insert` or `remove`.
    pub(super) fn start_round(&mut self, now: Duration) -> Vec<CheckKey> {
        if self.next_round().is_none_or(|round| round > now) {
            return Vec::new();
        }

        let mut started = Vec::new();
        for (lane, state) in &mut self.lanes {
            let free = lane.capacity() - state.running.len();
            for _ in 0..free.min(ROUND_CHECKS_MAX) {
                let Some(key) = state.waiting.pop_due(now) else { break };
                state.running.insert(key.clone());
                started.push(key);
            }
        }

        let is_full = started.len() >= ROUND_CHECKS_MAX;
        self.earliest_round = now + if is_full { BUSY_ROUND_INTERVAL } else { ROUND_INTERVAL };
        started
    }
}

/// Keys in the order of their deadlines.
#[derive(Default)]
pub(super) struct Deadlines<K> {
    by_key: BTreeMap<K, Duration>,
    by_time: BTreeSet<(Duration, K)>,
}

impl<K: Clone + Ord> Deadlines<K> {
    /// Replaces the key's deadline. `None` removes it.
    pub(super) fn set(&mut self, key: K, deadline: Option<Duration>) {
        if let Some(previous) = self.by_key.remove(&key) {
            self.by_time.remove(&(previous, key.clone()));
        }
        if let Some(deadline) = deadline {
            self.by_key.insert(key.clone(), deadline);
            self.by_time.insert((deadline, key));
        }
    }

    pub(super) fn first(&self) -> Option<Duration> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    pub(super) fn pop_due(&mut self, now: Duration) -> Option<K> {
        if self.first()? > now {
            return None;
        }

        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hanging_checks_are_limited_and_do_not_delay_others() {
        let mut schedule = Schedule::default();
        for index in 0..1000 {
            schedule.insert(("nas".into(), index), Lane::new(false, SLOW_RUN), Duration::ZERO);
        }

        let mut rounds = Vec::new();
        while let Some(now) = schedule.next_round() {
            rounds.push(schedule.start_round(now).len());
        }
        assert_eq!(rounds, [32, 32, 32, 4]);

        let web: CheckKey = ("web".into(), 0);
        let now = Duration::from_secs(1);
        schedule.insert(web.clone(), Lane::new(false, Duration::ZERO), now);
        assert_eq!(schedule.start_round(now), [web]);

        schedule.remove(&("nas".into(), 0));
        assert_eq!(schedule.start_round(2 * now).len(), 1);
    }
}
