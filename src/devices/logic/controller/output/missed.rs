//! Finds the times at which a rule would have been due, but did not ask for its output. Nothing is
//! decided here: the device history records them, so that it can explain a missed watering.
//!
//! An idle board writes nothing, so it cannot record until when it was running. Instead, an
//! output's saved state has the time at which a window of its rules opens next. If that time has
//! passed at the next start, Solder was not running then.
//!
//! After an outage, the history gets an entry for each missed window, up to ten.

use std::mem;

use super::Output;
use crate::controller::common::Deadlines;
use crate::controller::conditions::{Readings, WallClock};
use crate::controller::rules::StoredAutomations;
use crate::{Calendar, KeyPart, RuleCondition, Window};

/// The history covers a week.
const OUTAGE_MAX_S: i64 = 7 * 86_400;

/// More than the history keeps of one outage.
const MISSED_WINDOWS_MAX: usize = 32;

/// Enough for the daily changes of several conditions in a week.
const SEARCH_STEPS_MAX: usize = 64;

/// A rule that is due according to its windows, or was, but does not want its output on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissedRule {
    /// The rule's `KeyPart::automation_id`.
    pub rule: String,
    pub reason: MissReason,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissReason {
    Paused,
    /// This condition is false.
    Condition(String),
    /// Solder was not running when the window opened. The time counts from the controller's start,
    /// so it is negative.
    Outage {
        opened_at_ms: i64,
    },
}

/// A rule that has windows or is paused.
#[derive(Clone, Debug, PartialEq)]
struct WatchedRule {
    part: KeyPart,
    /// The windows of each condition on the time of day.
    conditions: Vec<Vec<Window>>,
    is_paused: bool,
    is_open: bool,
}

impl WatchedRule {
    /// Tells whether all conditions on the time are true, and when one of them changes.
    fn state_at(&self, calendar: &Calendar, at_s: i64) -> (bool, Option<i64>) {
        let states: Vec<_> = self.conditions.iter().map(|it| calendar.state_at(it, at_s)).collect();
        let is_open = states.iter().all(|(is_open, _)| *is_open);
        (is_open, states.iter().filter_map(|(_, change_s)| *change_s).min())
    }

    /// The first time after `after_s` at which these conditions become true.
    fn next_opening_s(&self, calendar: &Calendar, after_s: i64) -> Option<i64> {
        let (_, mut change_s) = self.state_at(calendar, after_s);
        for _ in 0..SEARCH_STEPS_MAX {
            let (is_open, next_change_s) = self.state_at(calendar, change_s?);
            if is_open {
                return change_s;
            }
            change_s = next_change_s;
        }
        None
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct WindowWatch {
    rules: Vec<WatchedRule>,
    /// The version of the clock from which `is_open` and the two times were computed.
    clock_version: Option<u64>,
    next_change_s: Option<i64>,
    /// When a window of an active rule opens next. It comes from the previous run until
    /// `outage` is known.
    next_opening_s: Option<i64>,
    /// The windows that opened while Solder was not running. `None`: not determined yet.
    outage: Option<Vec<MissedRule>>,
    has_changed: bool,
}

impl WindowWatch {
    pub(super) fn load(&mut self, stored: &StoredAutomations) {
        self.rules.clear();
        for (part, automation) in stored.active().iter().chain(stored.paused()) {
            let Some(rule) = automation.to_rule(part) else { continue };
            let conditions: Vec<_> = rule
                .conditions
                .iter()
                .filter_map(RuleCondition::windows)
                .map(<[Window]>::to_vec)
                .collect();

            let is_paused = automation.is_paused;
            if is_paused || !conditions.is_empty() {
                let is_open = conditions.is_empty();
                self.rules.push(WatchedRule { part: part.clone(), conditions, is_paused, is_open });
            }
        }
        self.clock_version = None;
        self.has_changed = true;
    }

    pub(super) fn has_window(&self) -> bool {
        self.rules.iter().any(|rule| !rule.conditions.is_empty())
    }

    pub(super) fn next_opening_s(&self) -> Option<i64> {
        self.next_opening_s
    }

    /// `has_synced`: the board has read its keys from the cluster. Until then, its rules and the
    /// saved time may be out of date.
    pub(super) fn poll(&mut self, inputs: &Readings, has_synced: bool, timer: &mut Deadlines) {
        let clock = inputs.clock();
        if has_synced && !self.has_window() {
            self.next_opening_s = None;
            self.outage.get_or_insert_default();
            return;
        }
        let WallClock::Trusted(started_at_ms, calendar) = clock else { return };
        let Some(now_s) = clock.unix_s(timer.now()) else { return };

        if has_synced && self.outage.is_none() {
            self.outage = Some(self.find_outage(calendar, *started_at_ms));
            self.clock_version = None;
        }

        let is_due = self.next_change_s.is_some_and(|change_s| change_s <= now_s);
        if is_due || self.clock_version != Some(inputs.clock_version()) {
            self.clock_version = Some(inputs.clock_version());
            self.plan(calendar, now_s);
        }
        clock.wake_at(self.next_change_s, timer);
    }

    fn plan(&mut self, calendar: &Calendar, now_s: i64) {
        self.has_changed = true;
        self.next_change_s = None;
        for rule in &mut self.rules {
            let (is_open, change_s) = rule.state_at(calendar, now_s);
            rule.is_open = is_open;
            self.next_change_s = self.next_change_s.into_iter().chain(change_s).min();
        }

        if self.outage.is_some() {
            let active = self.rules.iter().filter(|rule| !rule.is_paused);
            self.next_opening_s = active.filter_map(|it| it.next_opening_s(calendar, now_s)).min();
        }
    }

    /// Returns the latest windows that opened between the previous run and this one, oldest first.
    fn find_outage(&self, calendar: &Calendar, started_at_ms: i64) -> Vec<MissedRule> {
        let Some(first_s) = self.next_opening_s else { return Vec::new() };
        let started_at_s = started_at_ms / 1000;

        let mut openings = Vec::new();
        for rule in self.rules.iter().filter(|rule| !rule.is_paused) {
            let mut after_s = first_s.max(started_at_s - OUTAGE_MAX_S) - 1;
            while let Some(opening_s) = rule.next_opening_s(calendar, after_s)
                && opening_s <= started_at_s
            {
                openings.push((opening_s, &rule.part));
                after_s = opening_s;
            }
        }
        openings.sort();

        let latest = &openings[openings.len().saturating_sub(MISSED_WINDOWS_MAX)..];
        let missed = |(opening_s, part): &(i64, &KeyPart)| MissedRule {
            rule: part.automation_id(),
            reason: MissReason::Outage { opened_at_ms: opening_s * 1000 - started_at_ms },
        };
        latest.iter().map(missed).collect()
    }
}

impl Output {
    /// Takes `SavedState::next_window_s` from one copy of the state before the restart.
    pub(crate) fn restore_next_window(&mut self, next_window_s: Option<i64>) {
        self.windows.next_opening_s = self.windows.next_opening_s.max(next_window_s);
    }

    /// Tells whether a window or an edit may have changed `missed_rules` since the last call.
    pub(crate) fn take_windows_changed(&mut self) -> bool {
        mem::take(&mut self.windows.has_changed)
    }

    pub(crate) fn missed_rules(&self) -> Vec<MissedRule> {
        let mut missed = self.windows.outage.clone().unwrap_or_default();
        for rule in self.windows.rules.iter().filter(|rule| rule.is_open) {
            let reason = if rule.is_paused {
                Some(MissReason::Paused)
            } else {
                self.false_condition(&rule.part).map(MissReason::Condition)
            };
            let rule = rule.part.automation_id();
            missed.extend(reason.map(|reason| MissedRule { rule, reason }));
        }
        missed
    }

    /// The first false condition of a rule, other than a window.
    fn false_condition(&self, part: &KeyPart) -> Option<String> {
        let conditions = self.rules.get(part)?.conditions();
        let mut statuses = conditions.iter().zip(conditions.statuses());
        let (_, status) = statuses
            .find(|(condition, it)| condition.windows().is_none() && it.holds == Some(false))?;
        Some(status.condition)
    }
}
