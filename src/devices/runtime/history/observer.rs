//! Turns the successive reports of one device into [entries](StateChange). This module does no I/O
//! and reads no clock.
//!
//! An output is *held off* if its rule does not switch it on because of a limit, a safety setting,
//! a command, an unknown condition, a pause, or a false condition during the rule's time window. A
//! temporary cause gets an entry only if it lasts five seconds.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use solder_device_logic::controller::{MissedRule, STARTUP_CAUSE};
use solder_device_logic::{Report, UNKNOWN};

use super::{StateChange, reasons};

/// After a startup, a reload or an edit, conditions are unknown until their inputs have been read.
/// What may have only that cause is recorded once it has lasted this long.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// An entry, and when it became true.
type TimedEntry = (Duration, StateChange);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    /// Rules and limits no longer run, so only changes of the level count.
    Stopping,
}

#[derive(Default)]
pub(super) struct DeviceObserver {
    /// The device has existed since the startup, and has no entry yet.
    is_starting: bool,
    /// The state in the last entry.
    state: String,
    /// The counts reveal a change that is already over. A reload may reset them.
    changes: u64,
    presses: u64,
    /// The rules that wanted the output on in the last report.
    wanting: BTreeSet<String>,
    /// The holds that need no further entry.
    known_holds: Vec<StateChange>,
    /// The entries that wait for [`SETTLE_TIME`].
    unsettled: Vec<TimedEntry>,
    has_recorded_outage: bool,
}

impl DeviceObserver {
    pub(super) fn new(is_starting: bool) -> DeviceObserver {
        DeviceObserver { is_starting, ..DeviceObserver::default() }
    }

    pub(super) fn state(&self) -> &str {
        &self.state
    }

    /// Takes the device's current report, and returns the new entries.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        report: &Report,
        missed: &[MissedRule],
        phase: Phase,
    ) -> Vec<TimedEntry> {
        let mut entries = self.take_settled(now);
        let was_on = reasons::is_on(&self.state);
        let mut unsettled = Vec::new();

        if report.shown_state() != UNKNOWN || !report.error.is_empty() {
            entries.extend(self.take_change(report).map(|change| (now, change)));
        } else if self.state != UNKNOWN {
            unsettled.push(reasons::change(report));
        }

        if phase == Phase::Stopping {
            self.unsettled.clear();
            return entries;
        }

        let (holds, may_be_transient) = self.new_holds(report, missed);
        if was_on {
            // The change to "off" already names the obstacle.
            self.known_holds = holds;
        } else {
            let is_transient =
                |hold: &StateChange| may_be_transient || hold.is_caused_by_own_rule();
            let (transient, certain): (Vec<_>, Vec<_>) = holds.into_iter().partition(is_transient);
            unsettled.extend(transient);
            self.known_holds.extend_from_slice(&certain);
            entries.extend(certain.into_iter().map(|hold| (now, hold)));
        }

        self.keep_waiting(now, unsettled);
        entries
    }

    /// Returns the entries about the outage before this run, but only once.
    pub(super) fn take_outage(&mut self, missed: &[MissedRule]) -> Vec<(i64, StateChange)> {
        if self.has_recorded_outage {
            return Vec::new();
        }

        let holds = reasons::outage(missed);
        self.has_recorded_outage = !holds.is_empty();
        holds
    }

    fn take_change(&mut self, report: &Report) -> Option<StateChange> {
        let has_counted = report.changes > self.changes || report.presses > self.presses;
        // A set point can have had several values since the last report.
        let is_number = report.device.number.is_some();
        let skipped = if is_number { report.changes.saturating_sub(self.changes + 1) } else { 0 };
        self.changes = report.changes;
        self.presses = report.presses;
        if self.state == report.shown_state() && !has_counted {
            return None;
        }
        self.state = report.shown_state().to_owned();

        // A limit or a rule that has not read its inputs yet has not switched anything off.
        let is_untouched = report.changes == 0 || is_number;
        let is_driven = report.device.is_output() && reasons::is_on(&self.state);
        if mem::take(&mut self.is_starting) && is_untouched && !is_driven && self.state != UNKNOWN {
            return Some(StateChange::new(&self.state, STARTUP_CAUSE));
        }
        Some(StateChange {
            omitted: skipped.try_into().unwrap_or(u32::MAX),
            ..reasons::change(report)
        })
    }

    /// Returns the holds that have no entry yet, and whether they may be transient.
    fn new_holds(&mut self, report: &Report, missed: &[MissedRule]) -> (Vec<StateChange>, bool) {
        let wanted_before = mem::replace(&mut self.wanting, reasons::wanting_rules(report));
        let obstacle = reasons::obstacle(report);

        let mut holds = reasons::unknown_rules(report);
        holds.extend(reasons::idle_rules(report, missed));
        for rule in &self.wanting {
            let Some(obstacle) = &obstacle else { break };
            let hold = StateChange {
                detail: obstacle.detail.clone(),
                wanted_by: Some(rule.clone()),
                ..StateChange::new(&report.state, &obstacle.by)
            };

            // A rule asks for a pulse only at the moment when it changes to "on".
            let is_over = report.device.momentary && wanted_before.contains(rule);
            if !is_over || self.unsettled_since(&hold).is_some() {
                holds.push(hold);
            }
        }

        self.known_holds.retain(|known| holds.contains(known));
        holds.retain(|hold| !self.known_holds.contains(hold));
        (holds, obstacle.is_some_and(|obstacle| obstacle.may_be_transient))
    }

    /// Replaces the unsettled entries. An entry that was waiting before keeps its time.
    fn keep_waiting(&mut self, now: Duration, entries: Vec<StateChange>) {
        let with_time = |entry| (self.unsettled_since(&entry).unwrap_or(now), entry);
        self.unsettled = entries.into_iter().map(with_time).collect();
    }

    fn unsettled_since(&self, entry: &StateChange) -> Option<Duration> {
        self.unsettled.iter().find(|(_, other)| other == entry).map(|(since, _)| *since)
    }

    /// This needs no timer: each change of the report is observed, so the entries were true until
    /// now.
    fn take_settled(&mut self, now: Duration) -> Vec<TimedEntry> {
        let settled: Vec<TimedEntry> =
            self.unsettled.extract_if(.., |(since, _)| now >= *since + SETTLE_TIME).collect();

        for (_, entry) in &settled {
            if entry.is_hold() {
                self.known_holds.push(entry.clone());
            } else {
                self.state.clone_from(&entry.state);
                self.is_starting = false;
            }
        }
        settled
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use solder_device_logic::Trust;

    use super::*;

    const STARTUP: &str = "0 off by the start of its board ()";

    /// The report of a valve with the rule `morning`, and a limit with one condition.
    fn valve(wants: &str, limit_holds: Option<bool>) -> Report {
        let (level, priority, by) = match limit_holds {
            Some(true) => (wants, "rules", "rule morning"),
            _ => ("off", "limit", "a limit"),
        };
        let rules = json!({"priority": "rules", "level": wants, "by": "rule morning"});
        let report = json!({
            "direction": "output", "state": level, "by": by, "cause": by,
            "progress": {"rule morning": {"wants": wants}},
            "control": {
                "level": level,
                "decided_by": priority,
                "rows": [{"priority": "limit"}, rules],
                "limits": [{"condition": "yard/rain off", "holds": limit_holds}],
            },
        });
        serde_json::from_value(report).unwrap()
    }

    /// Observes each report at its second, and describes the resulting entries.
    fn entries(reports: &[(u64, Report)]) -> Vec<String> {
        let mut observer = DeviceObserver::new(true);
        let mut lines = Vec::new();
        for (second, report) in reports {
            let now = Duration::from_secs(*second);
            for (at, entry) in observer.observe(now, report, &[], Phase::Running) {
                let what = entry.wanted_by.map_or(entry.state, |rule| format!("{rule} held"));
                lines.push(format!("{} {what} by {} ({})", at.as_secs(), entry.by, entry.detail));
            }
        }
        lines
    }

    #[test]
    fn a_limit_is_named_once_when_it_holds_a_rule_off_or_switches_off() {
        let reports = [
            (0, valve("off", Some(false))),
            (10, valve("on", Some(false))),
            (20, valve("on", Some(false))),
            (30, valve("on", Some(true))),
            (40, valve("on", Some(false))),
            (50, valve("on", Some(false))),
        ];
        let expected = [
            STARTUP,
            "10 rule morning held by a limit (needs yard/rain off)",
            "30 on by rule morning ()",
            "40 off by a limit (needs yard/rain off)",
        ];
        assert_eq!(entries(&reports), expected);
    }

    #[test]
    fn an_unknown_limit_counts_only_if_it_lasts() {
        let unknown_until = |second| [(0, valve("on", None)), (second, valve("on", Some(true)))];

        assert_eq!(entries(&unknown_until(2)), [STARTUP, "2 on by rule morning ()"]);
        let hold = "0 rule morning held by a limit (needs yard/rain off, which is unknown)";
        assert_eq!(entries(&unknown_until(9)), [STARTUP, hold, "9 on by rule morning ()"]);
    }

    #[test]
    fn a_rule_that_lacks_its_sensor_is_recorded_once() {
        let working = valve("off", Some(true));
        let mut broken = working.clone();
        let status = broken.progress.get_mut("rule morning").unwrap();
        status.is_unknown = true;
        status.note = "yard/soil is unknown".into();

        let reports = [(0, working.clone()), (10, broken.clone()), (20, broken), (30, working)];
        let hold = "10 rule morning held by rule morning (yard/soil is unknown)";
        assert_eq!(entries(&reports), [STARTUP, hold]);
    }

    #[test]
    fn a_virtual_switch_that_reads_its_inputs_has_not_failed() {
        let off = valve("off", Some(true));
        let unread = Report { trust: Trust::Unknown, ..off.clone() };

        let reports = [(0, unread.clone()), (0, off.clone()), (60, unread), (61, off)];
        assert_eq!(entries(&reports), [STARTUP]);
    }

    #[test]
    fn a_limit_that_trips_after_a_pulse_holds_nothing_off() {
        let feeder = |wants, limit_holds| {
            let mut report = Report { state: "off".into(), ..valve(wants, Some(limit_holds)) };
            report.device.momentary = true;
            report
        };

        let reports = [
            (0, feeder("on", true)),
            (10, feeder("on", false)),
            (20, feeder("off", false)),
            (30, feeder("on", false)),
        ];
        let hold = "30 rule morning held by a limit (needs yard/rain off)";
        assert_eq!(entries(&reports), [STARTUP, hold]);
    }
}
