//! What one board knows about its *boiler*, an output whose level a model predicts in the
//! `priorities` tests: the settings, readings and driver results that the board has received.
//!
//! This is the model's only input. None of it is read from the real controller under test. The
//! settings are *rules*, which switch the boiler by an input (a *wire*), a sensor or the time of
//! day, and a *limit*, which keeps it off. `longest-on` is the boiler's maximum on time. A [`Fact`]
//! is `Yes`, `No` or `Maybe`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_device_logic::{Level, OutputRules};

use super::logic::{Fact, Maybe, No, Yes};
use super::settings::{CombineMode, Rule, SET_POINT, Setting, Source};
use crate::sim::BoardId;

/// What a board knows about a device or its clock.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Reading {
    /// The process has not read it since its start.
    #[default]
    Unread,
    /// The board knows that it has no value.
    Unknown,
    /// The model cannot tell which value the board has.
    Ambiguous,
    /// A new setting needs the remote device, and the board may not have read it yet.
    Fetching,
    Level(bool),
    Number(i64),
}

impl Reading {
    /// `None` is a failed read.
    pub(crate) fn of_sensor(value: Option<u8>) -> Reading {
        value.map_or(Reading::Unknown, |value| Reading::Number(value.into()))
    }

    pub(crate) fn is_known(self) -> Fact {
        match self {
            Reading::Unread | Reading::Unknown => No,
            Reading::Ambiguous | Reading::Fetching => Maybe,
            Reading::Level(_) | Reading::Number(_) => Yes,
        }
    }

    pub(crate) fn is_unread(self) -> bool {
        matches!(self, Reading::Unread | Reading::Fetching)
    }
}

/// The pause that an output must take after its `longest-on` time has expired, or after a start.
#[derive(Debug, Default)]
pub(crate) struct Rest {
    /// Whether a rest is due or has begun.
    pub(crate) is_due: Fact,
    /// Known once the hardware is off.
    pub(crate) ends_at: Option<Duration>,
}

/// The bounds of the time for which an output has been on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OnTime {
    pub(crate) min: Duration,
    pub(crate) max: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) board_id: BoardId,
    pub(crate) now: Duration,
    pub(crate) started_at: Duration,
    /// The seconds since noon.
    pub(crate) clock: Reading,
    /// The wall clock has jumped in this run, so a restart may misjudge the rest of an `off for`.
    pub(crate) has_clock_jumped: bool,

    pub(crate) settings: Vec<Setting>,
    /// The boiler has `alert = true`, so its rules are alarms.
    pub(crate) is_alert: bool,
    /// Whatever the previous process had known for a second has survived the restart.
    pub(crate) has_kept_files: bool,
    /// The boiler has had a rule in this run, so a restart may restore a level that the rule set.
    pub(crate) has_had_rules: bool,
    /// The board has restarted, and may have lost the last edit of its limit. Until it receives
    /// settings from the cluster again, the model cannot tell whether a limit applies.
    pub(crate) is_limit_in_doubt: bool,

    pub(crate) readings: BTreeMap<Source, Reading>,
    /// The remote outputs whose last report marks their level as uncertain, because their driver
    /// has failed. Such a level does not satisfy a limit.
    pub(crate) uncertain: BTreeSet<Source>,
    /// The remote devices whose value the board may no longer trust.
    pub(crate) unconfirmed: BTreeSet<Source>,
    /// The remote readings that have surely reached their `max-age`.
    pub(crate) expired: BTreeSet<Source>,
    /// What rules make of the other board's set point while no report gives it a value.
    pub(crate) stored_set_point: Reading,
    /// The input of a wire has changed since the last update of the model.
    pub(crate) has_wire_input_changed: bool,
    /// The same, for a wire that gives commands (`toggle` or `set`).
    pub(crate) has_button_changed: bool,
    /// Since that update, this device has changed and changed back, which only its count shows.
    pub(crate) blip: Option<Source>,

    pub(crate) has_quorum: bool,
    /// The failsafe's delay counts from this time, both for its start and for its end.
    pub(crate) quorum_changed_at: Duration,
    /// The process has read a snapshot of its keys from the cluster.
    pub(crate) has_snapshot: bool,
    /// The board started with a saved "on" that the cluster had already replaced. The model then
    /// allows "on" against the rules, until `has_snapshot`.
    pub(crate) has_restored_outdated_on: bool,

    /// Whether the other member of the boiler's interlock is on, or about to come on.
    pub(crate) is_interlocked: Fact,
    /// The last time at which the boiler's driver was running or failing. For `MINIMUM_TIME`
    /// afterwards, the model does not predict a rule that has a minimum on and off time.
    pub(crate) driver_busy_at: Duration,
    /// When the boiler's driver first finished an "on". `longest-on` counts from this time.
    pub(crate) on_since: Option<Duration>,
    /// How much of `longest-on` the current run had used before `off for` interrupted it.
    pub(crate) earlier_on_time: OnTime,
    /// When the last run ended, and how much of `longest-on` it had used by then.
    pub(crate) last_run: Option<(Duration, OnTime)>,
    /// When the boiler went from on to off, or the process started. `min-off` counts from then.
    pub(crate) off_since: Option<Duration>,
    /// The level of the boiler. It is `Maybe` while a driver call runs, and after a failed call.
    pub(crate) is_on: Fact,
    /// The controller may not count `longest-on` as expired when its time comes, because an "off"
    /// was already on its way, or because the "on" has failed.
    pub(crate) is_longest_on_in_doubt: bool,
    pub(crate) rest: Rest,
}

impl View {
    pub(crate) fn reading(&self, source: Source) -> Reading {
        match self.readings.get(&source).copied().unwrap_or_default() {
            Reading::Number(_) if self.expired.contains(&source) => Reading::Unknown,
            Reading::Level(_) | Reading::Number(_) if self.unconfirmed.contains(&source) => {
                Reading::Ambiguous
            }
            reading => reading,
        }
    }

    /// Unlike a limit, a rule needs neither a confirmation nor a report of a set point.
    pub(crate) fn reading_in_rule(&self, source: Source) -> Reading {
        if !self.is_remote_set_point(source) {
            return self.reading(source);
        }
        match self.readings.get(&source).copied().unwrap_or_default() {
            Reading::Unknown => self.stored_set_point,
            reading => reading,
        }
    }

    pub(crate) fn is_remote_set_point(&self, source: Source) -> bool {
        source.name == SET_POINT && source.board != self.board_id
    }

    pub(crate) fn set_confirmed(&mut self, source: Source, is_confirmed: bool) {
        let old_reading = self.reading(source);
        if is_confirmed {
            self.unconfirmed.remove(&source);
        } else {
            self.unconfirmed.insert(source);
        }

        if [old_reading, self.reading(source)].contains(&Reading::Ambiguous) {
            self.record_change(source);
        }
    }

    /// Stores a reading, and records if it may have changed the input of a wire.
    pub(crate) fn set_reading(&mut self, source: Source, reading: Reading) {
        let old_reading = self.readings.insert(source, reading);
        if old_reading != Some(reading) || reading == Reading::Ambiguous {
            self.record_change(source);
        }
    }

    fn record_change(&mut self, source: Source) {
        for setting in &self.settings {
            if let Setting::Rule(rule) = setting
                && rule.is_wire()
                && rule.trigger.subject() == Some(source)
            {
                self.has_wire_input_changed = true;
                self.has_button_changed |= rule.is_button();
            }
        }
    }

    pub(crate) fn clear_input_changes(&mut self) {
        self.has_wire_input_changed = false;
        self.has_button_changed = false;
        self.blip = None;
    }

    pub(crate) fn limit(&self) -> Option<&Setting> {
        self.settings
            .iter()
            .find(|setting| matches!(setting, Setting::Limit(_) | Setting::InvalidLimit))
    }

    pub(crate) fn combine_mode(&self) -> CombineMode {
        for setting in &self.settings {
            if let Setting::Combine(mode) = setting {
                return *mode;
            }
        }
        let has_named_rule = self.settings.iter().filter_map(Setting::rule).any(Rule::is_named);
        if has_named_rule { CombineMode::Any } else { CombineMode::Latest }
    }

    pub(crate) fn has_paused_rule(&self) -> bool {
        self.settings
            .iter()
            .any(|setting| matches!(setting, Setting::Paused(rule) if !rule.is_button()))
    }

    /// Returns the active rules. A button wire is not among them, because it gives commands.
    pub(crate) fn rules(&self) -> Vec<&Rule> {
        let mut rules = Vec::new();
        for setting in &self.settings {
            if let Setting::Rule(rule) = setting
                && !rule.is_button()
            {
                rules.push(rule);
            }
        }
        rules
    }

    /// Returns whether the boiler has been on for its maximum on time. The result is `Maybe` if the
    /// boiler may have been going off for another reason at that time.
    pub(crate) fn has_exceeded_longest_on(&self, safety: &OutputRules) -> Fact {
        let (Some(on_since), Some(longest_on)) = (self.on_since, safety.longest_on) else {
            return No;
        };

        let is_over = |earlier| self.now + earlier >= on_since + longest_on;
        if !is_over(self.earlier_on_time.max) {
            No
        } else if self.is_longest_on_in_doubt || !is_over(self.earlier_on_time.min) {
            Maybe
        } else {
            Yes
        }
    }

    pub(crate) fn is_resting(&self) -> Fact {
        let has_ended = self.rest.ends_at.is_some_and(|end| self.now >= end);
        self.rest.is_due.and(!has_ended)
    }

    /// Records the start of a call to the boiler's driver.
    pub(crate) fn drive_started(&mut self, safety: &OutputRules, level: Level) {
        self.is_on = Maybe;
        if level.is_on() {
            self.off_since = None;
        } else if self.has_exceeded_longest_on(safety) == No {
            // A slow "off" can begin before `longest-on` expires, and end afterwards.
            self.is_longest_on_in_doubt = true;
        }
    }

    /// Records the result of a call to the boiler's driver.
    ///
    /// Even a failed "on" may have switched the hardware, so it starts the on time. Only a
    /// successful "off" ends the on time.
    pub(crate) fn drive_finished(&mut self, safety: &OutputRules, level: Level, is_ok: bool) {
        self.driver_busy_at = self.now;
        self.is_on = if is_ok { level.is_on().into() } else { Maybe };
        if level.is_on() {
            self.on_since.get_or_insert(self.now);
            self.is_longest_on_in_doubt = !is_ok;
        } else if is_ok {
            self.switched_off(safety);
        } else if self.rest.ends_at.is_some_and(|end| self.now < end) {
            // The level is in doubt, so the rest may start again at the next successful "off".
            self.rest = Rest { is_due: self.rest.is_due.at_most_maybe(), ends_at: None };
        }
    }

    fn switched_off(&mut self, safety: &OutputRules) {
        if let Some(rest_time) = safety.rest {
            let has_exceeded = self.has_exceeded_longest_on(safety);
            if has_exceeded != No {
                self.rest = Rest { is_due: has_exceeded, ends_at: None };
            }
            // A rest counts from the first successful "off". This also times the rest that is due
            // after a start. If no rest is due, the end has no effect.
            self.rest.ends_at.get_or_insert(self.now + rest_time);
        }
        if let Some(on_since) = self.on_since.take() {
            let OnTime { min, max } = self.earlier_on_time;
            let run = self.now - on_since;
            self.last_run = Some((self.now, OnTime { min: min + run, max: max + run }));
            self.off_since = Some(self.now);
        }
    }
}
