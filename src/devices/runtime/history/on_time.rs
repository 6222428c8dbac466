//! Adds up how long an output was on. This module does no I/O and reads no clock.

use serde::{Deserialize, Serialize};
use solder_device_logic::UNKNOWN;
use solder_device_logic::controller::STARTUP_CAUSE;

use super::StateChange;
use super::reasons::is_on;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct OnTime {
    pub on_s: u64,
    /// The time for which the history cannot tell whether the output was on.
    pub unknown_s: u64,
}

/// A change, and its Unix time.
type Entry = (i64, StateChange);

/// The period that is added up, and what is known besides the entries. Times are in Unix seconds.
pub(super) struct Period<'a> {
    pub(super) since_s: i64,
    pub(super) now_s: i64,
    /// The history has dropped the entries before this time.
    pub(super) kept_since_s: i64,
    pub(super) current_state: &'a str,
}

impl OnTime {
    /// `entries` are in order, and still have the repetitions that reveal a restart.
    pub(super) fn of(entries: &[Entry], period: &Period<'_>) -> OnTime {
        let mut total = OnTime::default();
        let mut add = |from_s: i64, to_s: i64, was_on: Option<bool>| {
            let seconds = to_s.min(period.now_s) - from_s.max(period.since_s);
            match was_on {
                Some(true) => total.on_s += seconds.max(0).unsigned_abs(),
                Some(false) => {}
                None => total.unknown_s += seconds.max(0).unsigned_abs(),
            }
        };

        let mut changes = entries.iter().filter(|(_, entry)| !entry.is_hold()).peekable();
        let first = changes.peek();
        let first_s = first.map_or(period.now_s, |(at_s, _)| *at_s);
        let start_s = period.kept_since_s.min(first_s);
        let before_first = match first {
            Some((_, first)) => is_switching_on(first).then_some(false),
            None => level(period.current_state),
        };
        add(period.since_s, start_s, None);
        add(start_s, first_s, before_first);

        while let Some((at_s, change)) = changes.next() {
            match changes.peek() {
                Some((next_s, next)) => add(*at_s, *next_s, between(change, next)),
                None => add(*at_s, period.now_s, level(&change.state)),
            }
        }
        total
    }
}

/// Whether the output is on in this state, if that is known.
fn level(state: &str) -> Option<bool> {
    (state != UNKNOWN).then(|| is_on(state))
}

fn is_switching_on(change: &StateChange) -> bool {
    is_on(&change.state) && change.by != STARTUP_CAUSE && change.omitted == 0
}

/// Whether the output was on between two consecutive changes, if that is known.
fn between(change: &StateChange, next: &StateChange) -> Option<bool> {
    // A power cut leaves no entry, and may lose the entry that switched the output on.
    let was_interrupted = next.by == STARTUP_CAUSE || next.state == change.state;
    let may_have_been_on = is_on(&change.state) || is_on(&next.state);
    if next.omitted > 0 || (was_interrupted && may_have_been_on) {
        return None;
    }
    level(&change.state)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds on and unknown between 100 and 1000.
    fn total(changes: &[(i64, &str, &str)], current_state: &str) -> (u64, u64) {
        let entries: Vec<Entry> =
            changes.iter().map(|&(at_s, state, by)| (at_s, StateChange::new(state, by))).collect();
        let period = Period { since_s: 100, now_s: 1000, kept_since_s: 0, current_state };
        let OnTime { on_s, unknown_s } = OnTime::of(&entries, &period);
        (on_s, unknown_s)
    }

    #[test]
    fn counts_only_the_part_within_the_period() {
        let changes = [(10, "on", "a"), (150, "off", "a"), (400, "40%", "a"), (500, "on", "a")];
        assert_eq!(total(&changes, "on"), (50 + 600, 0));
    }

    #[test]
    fn a_power_cut_while_on_is_unknown() {
        let cut = [(0, "off", STARTUP_CAUSE), (200, "on", "a"), (700, "off", STARTUP_CAUSE)];
        assert_eq!(total(&cut, "off"), (0, 500));

        let resumed = [(0, "off", STARTUP_CAUSE), (200, "on", "a"), (700, "on", "a")];
        assert_eq!(total(&resumed, "on"), (300, 500));

        let lost = [(0, "off", STARTUP_CAUSE), (700, "on", STARTUP_CAUSE)];
        assert_eq!(total(&lost, "on"), (300, 600));
    }

    #[test]
    fn the_time_before_the_first_entry_is_unknown_unless_it_switches_on() {
        assert_eq!(total(&[(300, "off", STARTUP_CAUSE)], "off"), (0, 200));
        assert_eq!(total(&[(300, "on", "a"), (400, "off", "a")], "off"), (100, 0));
    }

    #[test]
    fn without_entries_the_state_has_not_changed_since_the_history_starts() {
        assert_eq!(total(&[], "on"), (900, 0));
        assert_eq!(total(&[], UNKNOWN), (0, 900));

        let period = Period { since_s: 100, now_s: 1000, kept_since_s: 400, current_state: "on" };
        assert_eq!(OnTime::of(&[], &period), OnTime { on_s: 600, unknown_s: 300 });
    }

    #[test]
    fn dropped_changes_are_unknown() {
        let after_gap = StateChange { omitted: 3, ..StateChange::new("on", "a") };
        let entries = [(0, StateChange::new("off", "a")), (600, after_gap)];
        let period = Period { since_s: 100, now_s: 1000, kept_since_s: 0, current_state: "on" };
        assert_eq!(OnTime::of(&entries, &period), OnTime { on_s: 400, unknown_s: 500 });
    }
}
