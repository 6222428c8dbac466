//! The entries of a device that is not a sensor, and how a list of them is kept short.
//!
//! A list that is too long loses its frequent repetitions first, so that a rare event survives.

use std::collections::BTreeMap;
use std::mem;

use solder_device_logic::controller::STARTUP_CAUSE;

/// An entry counts as a repetition if an equal entry is at most this much older.
pub(super) const REPETITION_WINDOW_S: i64 = 60 * 60;

/// The newest entries explain the current state, so they are never omitted.
const NEWEST_KEPT: usize = 4;

/// The rules have read their inputs this long after a restart.
const STARTUP_S: i64 = 60;

/// After a restart, an older hold may belong to the previous run of a daily rule.
const HOLD_MEMORY_S: i64 = 12 * 60 * 60;

/// A change of a device's state, or a *hold*: a rule wanted the output on or was due, but the
/// output stayed off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateChange {
    /// `on`, `off`, `40%`, the value of a set point, or `unknown`.
    pub state: String,
    /// What caused it, or why the state is unknown. It may be empty.
    pub by: String,
    /// Explains `by`, for example with the condition of a limit. It may be empty.
    pub detail: String,
    /// For a hold, the rule that wanted the output on.
    pub wanted_by: Option<String>,
    /// How many changes (or holds, if this is a hold) were dropped just before this entry.
    pub omitted: u32,
}

impl StateChange {
    pub fn new(state: &str, by: &str) -> StateChange {
        StateChange { state: state.to_owned(), by: by.to_owned(), ..StateChange::default() }
    }

    pub fn is_hold(&self) -> bool {
        self.wanted_by.is_some()
    }

    /// Tells whether this is a hold whose cause is the rule itself, such as its unknown condition.
    pub(super) fn is_caused_by_own_rule(&self) -> bool {
        self.wanted_by.as_ref() == Some(&self.by)
    }

    /// Tells whether this only repeats an earlier change, as it does after a restart.
    fn repeats(&self, earlier: &StateChange) -> bool {
        let has_same_cause = !self.by.is_empty() && self.by == earlier.by;
        let is_same = self.state == earlier.state && (self.by == STARTUP_CAUSE || has_same_cause);
        is_same && self.omitted == 0
    }

    /// What equal entries have in common.
    fn identity(&self) -> (&str, &str, Option<&str>) {
        (&self.state, &self.by, self.wanted_by.as_deref())
    }
}

/// Removes the entries that only repeat what was true before a restart.
pub(super) fn remove_duplicates(entries: &mut Vec<(i64, StateChange)>) {
    let mut started_at_s: Option<i64> = None;
    // The position of the last change in `entries`.
    let mut last_change: Option<usize> = None;

    for (at_s, entry) in mem::take(entries) {
        if entry.is_hold() {
            let is_starting = started_at_s.is_some_and(|it| at_s.saturating_sub(it) <= STARTUP_S);
            if is_starting && is_explained(at_s, &entry, &entries[last_change.unwrap_or(0)..]) {
                continue;
            }
        } else if last_change.is_some_and(|index| entry.repeats(&entries[index].1)) {
            started_at_s = (entry.by == STARTUP_CAUSE).then_some(at_s);
            continue;
        } else {
            started_at_s = None;
            last_change = Some(entries.len());
        }
        entries.push((at_s, entry));
    }
}

/// Tells whether the latest of the `earlier` entries already give the reason for a hold.
fn is_explained(at_s: i64, hold: &StateChange, earlier: &[(i64, StateChange)]) -> bool {
    let has_same_reason = |(earlier_s, entry): &&(i64, StateChange)| {
        let is_recent = at_s.saturating_sub(*earlier_s) < HOLD_MEMORY_S;
        is_recent && entry.by == hold.by && (entry.detail.is_empty() || entry.detail == hold.detail)
    };
    let mut latest = earlier.iter().rev().take_while(has_same_reason);
    latest.any(|(_, entry)| !entry.is_hold() || entry.wanted_by == hold.wanted_by)
}

/// How many entries of one device a list may have. Holds have their own limit, so that they never
/// displace a change.
#[derive(Clone, Copy)]
pub(super) struct EntryLimits {
    pub(super) changes: usize,
    pub(super) holds: usize,
    /// [`REPETITION_WINDOW_S`] in the unit of the list's times.
    pub(super) window: i64,
}

impl EntryLimits {
    pub(super) fn apply(self, entries: &mut Vec<(i64, StateChange)>) {
        shorten(entries, self.changes, self.window, |entry| !entry.is_hold());
        shorten(entries, self.holds, self.window, StateChange::is_hold);
    }
}

/// Keeps at most `max` of the selected entries. Repetitions go first, and then the oldest entries.
fn shorten(
    entries: &mut Vec<(i64, StateChange)>,
    max: usize,
    window: i64,
    is_selected: fn(&StateChange) -> bool,
) {
    let selected: Vec<_> = entries.iter().filter(|(_, entry)| is_selected(entry)).collect();
    if selected.len() <= max {
        return;
    }
    let candidates = &selected[..selected.len() - NEWEST_KEPT];
    let mut verdicts = choose_dropped(candidates, selected.len() - max, window).into_iter();

    let mut omitted = 0;
    entries.retain_mut(|(_, entry)| {
        if !is_selected(entry) {
            return true;
        }

        entry.omitted = entry.omitted.saturating_add(mem::take(&mut omitted));
        let is_dropped = verdicts.next().unwrap_or(false);
        if is_dropped {
            omitted = entry.omitted.saturating_add(1);
        }
        !is_dropped
    });
}

/// Chooses `excess` entries, and returns for each entry whether it was chosen. Only the most
/// frequent entries count as repetitions, so a flapping input does not displace a few equal
/// commands.
fn choose_dropped(entries: &[&(i64, StateChange)], mut excess: usize, window: i64) -> Vec<bool> {
    let mut counts = BTreeMap::new();
    for (_, entry) in entries {
        *counts.entry(entry.identity()).or_insert(0_usize) += 1;
    }
    let highest_count = counts.values().copied().max().unwrap_or(0);

    let mut verdicts = Vec::new();
    let mut kept_at = BTreeMap::new();
    for (at, entry) in entries {
        let identity = entry.identity();
        let is_frequent = counts[&identity] * 2 > highest_count;
        let age = kept_at.get(&identity).map(|&kept| at.saturating_sub(kept));
        let is_repetition = is_frequent && age.is_some_and(|it| it <= window);

        let is_dropped = is_repetition && excess > 0;
        if is_dropped {
            excess -= 1;
        } else {
            kept_at.insert(identity, *at);
        }
        verdicts.push(is_dropped);
    }

    for is_dropped in verdicts.iter_mut().filter(|is_dropped| !**is_dropped).take(excess) {
        *is_dropped = true;
    }
    verdicts
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: EntryLimits = EntryLimits { changes: 20, holds: 5, window: REPETITION_WINDOW_S };

    fn hold() -> StateChange {
        StateChange { wanted_by: Some("rule morning".into()), ..StateChange::new("off", "a limit") }
    }

    #[test]
    fn a_flapping_limit_displaces_only_its_own_entries() {
        let commands = ["on", "off", "on", "off"].map(|it| (0, StateChange::new(it, "phone")));
        let mut entries = commands.to_vec();

        for second in 1..=100 {
            let on = StateChange::new("on", "rule morning");
            for entry in [on, StateChange::new("off", "a limit"), hold()] {
                entries.push((second, entry));
                LIMITS.apply(&mut entries);
            }
        }

        assert_eq!(entries.len(), 25);
        assert_eq!(entries[..4], commands);
        assert_eq!((entries[4].0, entries[24].0), (1, 100), "the start and the end remain");
        assert_eq!(entries.iter().map(|(_, entry)| entry.omitted + 1).sum::<u32>(), 304);
    }

    #[test]
    fn without_repetitions_the_oldest_entries_are_dropped() {
        let change = |second: i64| (second, StateChange::new(&second.to_string(), "phone"));
        let mut entries = (0..30).map(change).collect();

        LIMITS.apply(&mut entries);

        assert_eq!((entries.len(), entries[0].0, entries[0].1.omitted), (20, 10, 10));
    }

    #[test]
    fn a_restart_repeats_nothing_but_the_next_morning_has_its_own_hold() {
        let startup = || StateChange::new("off", STARTUP_CAUSE);
        let mut entries = vec![
            (0, startup()),
            (100, hold()),
            (200, startup()),
            (201, hold()),
            (86_490, startup()),
            (86_500, hold()),
        ];

        remove_duplicates(&mut entries);

        assert_eq!(entries, [(0, startup()), (100, hold()), (86_500, hold())]);
    }
}
