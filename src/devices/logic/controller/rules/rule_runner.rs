//! Runs one [`Rule`]: derives its level from its conditions, and reports when that level changes.

use std::time::Duration;

use crate::controller::common::{Deadlines, Note, Origin};
use crate::controller::conditions::{ConditionList, Readings, Truth, WallClock};
use crate::controller::driver::DriverState;
use crate::controller::saved::SavedState;
use crate::{Comparison, Days, IfUnknown, Level, Rule, RuleOptions, TimeOfDay, Window};

/// Windows repeat weekly, so a pulse for a window that ends later than this had a wrong clock.
const PULSE_MEMORY_S: i64 = 8 * 86_400;

/// A rule whose windows never close pulses once in this window.
const ONE_DAY: Window =
    Window { from: TimeOfDay::Clock(0), to: TimeOfDay::Clock(86_399), days: Days::ALL };

/// The result of a rule's last poll, for the report.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Progress {
    /// `None`: the inputs have not been read yet.
    pub(crate) wants: Option<Level>,
    /// See `AutomationStatus::until`.
    pub(crate) until: String,
    pub(crate) note: Option<Note>,
}

/// A [`Rule`] without its conditions, which its [`ConditionList`] owns. A named rule has none of
/// the flags, which `legacy::translate` sets.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct RuleSettings {
    pub(super) options: RuleOptions,
    pub(super) min_on: Duration,
    pub(super) min_off: Duration,
    /// The first condition is not written after `while`. The others only enable it, so it alone
    /// gives the next change.
    pub(super) has_main_condition: bool,
    /// The saved level is the last result of the first comparison, whatever the rule wants.
    pub(super) saves_hysteresis_as_level: bool,
    /// Each start and end of the first condition's windows is a change, even one that an outage has
    /// hidden. The rule pulses once per window, and is no value rule.
    pub(super) follows_windows: bool,
}

impl RuleSettings {
    pub(super) fn of(rule: &Rule) -> RuleSettings {
        RuleSettings {
            options: rule.options,
            min_on: rule.min_on,
            min_off: rule.min_off,
            has_main_condition: false,
            saves_hysteresis_as_level: false,
            follows_windows: false,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct RuleRunner {
    settings: RuleSettings,
    /// The Unix time at which the first condition's windows change next.
    next_change_s: Option<i64>,
    /// The Unix time at which the window of the last pulse ends.
    pulsed_until_s: Option<i64>,
    /// The level that the runner last reported.
    last_level: Option<Level>,
    /// The next level counts as a change, even if it equals `last_level`.
    must_report: bool,
    /// The inputs were known at the last poll.
    was_known: bool,
    /// A client has just requested this rule, so its next change does not count as catching up.
    is_requested: bool,
    /// A command has succeeded since the last poll. It is newer than any change that the next poll
    /// finds.
    is_overridden: bool,
    progress: Progress,
}

impl RuleRunner {
    pub(super) fn new(settings: RuleSettings, is_requested: bool) -> RuleRunner {
        RuleRunner {
            settings,
            next_change_s: None,
            pulsed_until_s: None,
            last_level: None,
            must_report: false,
            was_known: false,
            is_requested,
            is_overridden: false,
            progress: Progress::default(),
        }
    }

    pub(super) fn settings(&self) -> &RuleSettings {
        &self.settings
    }

    /// Tells whether the rule regulates a value, as a thermostat does.
    pub(super) fn is_value_rule(&self, conditions: &ConditionList) -> bool {
        !self.settings.follows_windows
            && conditions.iter().any(|condition| condition.comparison().is_some())
    }

    /// Applies an edit. `is_new_form`: more than the conditions after `while` has changed.
    pub(super) fn edit(&mut self, settings: RuleSettings, is_new_form: bool, is_requested: bool) {
        if is_new_form {
            *self = RuleRunner {
                last_level: self.last_level,
                must_report: true,
                ..RuleRunner::new(settings, is_requested)
            };
        } else {
            self.settings = settings;
            self.is_requested = is_requested;
            self.was_known = false;
        }
    }

    /// Continues from the state before a restart. `resumes`: the output resumes its level.
    ///
    /// A value rule's first level is a change, unless that would end a plain "off".
    pub(super) fn restore(
        &mut self,
        id: &str,
        saved: &SavedState,
        resumes: bool,
        conditions: &mut ConditionList,
    ) {
        *self = RuleRunner::new(self.settings, false);
        self.pulsed_until_s = saved.pulsed_until;

        let level = saved.rule_level(id);
        if self.settings.saves_hysteresis_as_level {
            conditions.set_first_hysteresis(level == Some(Level::ON));
        }
        let is_plain_off = saved.is_overridden() && !saved.level().is_on() && !saved.timed;
        if resumes && (is_plain_off || !self.is_value_rule(conditions)) {
            self.last_level = level.map(|level| if saved.timed { Level::OFF } else { level });
            self.next_change_s = saved.until.filter(|_| self.settings.follows_windows);
        }
    }

    pub(super) fn save(&self, id: &str, conditions: &ConditionList, saved: &mut SavedState) {
        saved.pulsed_until = saved.pulsed_until.max(self.pulsed_until_s);
        if self.settings.saves_hysteresis_as_level {
            saved.set_rule_level(id, conditions.was_first_true().into());
        }
        if self.settings.follows_windows {
            saved.until = self.next_change_s;
        }
    }

    /// Records a pulse of a momentary output. Returns false if the clock alone triggers the rule,
    /// and the open window has had its pulse already.
    pub(super) fn claim_pulse(
        &mut self,
        now: Duration,
        conditions: &ConditionList,
        clock: &WallClock,
    ) -> bool {
        let Some(windows) = self.pulse_windows(conditions) else { return true };
        let Some((calendar, now_s)) = clock.calendar().zip(clock.unix_s(now)) else { return false };
        let window_end = |windows| calendar.window_end(windows, now_s);
        let Some(end_s) = window_end(windows).or_else(|| window_end(&[ONE_DAY])) else {
            return false;
        };

        let covered = end_s..=now_s + PULSE_MEMORY_S;
        if self.pulsed_until_s.is_some_and(|until_s| covered.contains(&until_s)) {
            return false;
        }
        self.pulsed_until_s = Some(end_s);
        true
    }

    fn pulse_windows<'a>(&self, conditions: &'a ConditionList) -> Option<&'a [Window]> {
        let reads_devices = conditions.iter().any(|condition| condition.subject().is_some());
        conditions.first().windows().filter(|_| self.settings.follows_windows || !reads_devices)
    }

    /// Returns the level, if it has changed. Does nothing until its inputs have been read.
    pub(super) fn poll(
        &mut self,
        conditions: &ConditionList,
        inputs: &Readings,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> Option<(Level, Origin)> {
        let truth = conditions.truth_so_far();
        let wants_on =
            truth == Truth::True || (truth == Truth::Unknown && self.is_on_if_unknown(conditions));
        let level = if wants_on { self.settings.options.level } else { Level::OFF };

        // A rule that is on does not wait for all of its inputs in order to go off.
        let is_going_off = !wants_on && self.last_level.is_some_and(Level::is_on);
        if conditions.truth() == Truth::Unread && !is_going_off {
            return None;
        }
        self.follow_windows(conditions, inputs.clock(), timer.now());
        self.update_progress(level, conditions, inputs.clock());

        // A failed sensor and `while` do not wait for `min-on`.
        let is_known = truth != Truth::Unknown;
        let is_forced_off = !wants_on && (!is_known || !conditions.are_others_true());
        let has_changed = self.must_report || self.last_level != Some(level);
        let may_wait = has_changed && !is_forced_off && !self.is_overridden;
        if may_wait && self.awaits_minimum_time(wants_on, driver, timer) {
            self.progress.note = Some(if wants_on { Note::MinOff } else { Note::MinOn });
            return None;
        }

        let origin = self.origin(is_known, inputs);
        self.was_known = is_known;
        self.is_requested = false;
        self.is_overridden = false;
        self.must_report = false;
        self.last_level = Some(level);
        has_changed.then_some((level, origin))
    }

    fn is_on_if_unknown(&self, conditions: &ConditionList) -> bool {
        match (self.settings.options.if_unknown, self.last_level) {
            (IfUnknown::Off, _) => false,
            (IfUnknown::On, _) => true,
            (IfUnknown::Hold, Some(level)) => level.is_on(),
            (IfUnknown::Hold, None) => {
                self.settings.saves_hysteresis_as_level && conditions.was_first_true()
            }
        }
    }

    /// With `follows_windows`, reports a change that an outage or the loss of the clock has hidden.
    /// A rule whose other conditions do not hold has missed nothing.
    fn follow_windows(&mut self, conditions: &ConditionList, clock: &WallClock, now: Duration) {
        let is_lost = match conditions.first_truth() {
            Truth::Unread => return,
            truth => truth == Truth::Unknown,
        };
        let planned = conditions.first_change_s().filter(|_| !is_lost);
        let previous = std::mem::replace(&mut self.next_change_s, planned);

        let has_passed = previous.is_some() && (is_lost || previous <= clock.unix_s(now));
        if has_passed && self.settings.follows_windows && conditions.are_others_true() {
            self.must_report = true;
            // Without a change of the level, the boundary cannot have been seen in time.
            self.was_known &=
                self.last_level.map(Level::is_on) != Some(conditions.was_first_true());
        }
    }

    fn update_progress(&mut self, level: Level, conditions: &ConditionList, clock: &WallClock) {
        let first = conditions.first();
        let is_first_known = matches!(conditions.first_truth(), Truth::True | Truth::False);
        let is_first_decisive = self.settings.has_main_condition
            || (conditions.iter().len() == 1 && first.timer.is_none());

        let until = if !is_first_known || !is_first_decisive {
            None
        } else if let Some((start, end)) = first.comparison().and_then(Comparison::fixed_bounds) {
            Some(if conditions.was_first_true() { end } else { start }.to_string())
        } else {
            clock.calendar().zip(self.next_change_s).map(|(calendar, at_s)| calendar.format(at_s))
        };

        let is_explained = until.is_some() && conditions.first_truth() == Truth::False;
        let note = conditions.note().filter(|_| !is_explained);
        self.progress = Progress { wants: Some(level), until: until.unwrap_or_default(), note };
    }

    /// A change waits until the output has had its level for the rule's own `min-on` or `min-off`.
    fn awaits_minimum_time(
        &self,
        wants_on: bool,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> bool {
        let minimum = if wants_on { self.settings.min_off } else { self.settings.min_on };
        driver.may_be_on() != wants_on && !timer.is_due(driver.switched_at(timer.now()) + minimum)
    }

    /// A new rule and an unknown input give a fallback. Any other change is timely if the
    /// previous poll knew the inputs too, and no reading was late.
    fn origin(&self, is_known: bool, inputs: &Readings) -> Origin {
        if self.is_overridden {
            Origin::Superseded
        } else if self.is_requested || !is_known {
            Origin::Fallback
        } else if self.was_known && !inputs.is_late() {
            Origin::Timely
        } else {
            Origin::CatchUp
        }
    }

    pub(super) fn last_level(&self) -> Option<Level> {
        self.last_level
    }

    pub(super) fn was_known(&self) -> bool {
        self.was_known
    }

    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Records whether a command is newer than what the runner has yet to find out.
    pub(super) fn set_overridden(&mut self, is_overridden: bool) {
        self.is_overridden = is_overridden;
    }

    /// The output has gone off, so the next "on" is a change.
    pub(super) fn interrupt(&mut self) {
        self.last_level = Some(Level::OFF);
    }

    /// Lets the next poll report the level, even if it is the same.
    pub(super) fn repeat_level(&mut self) {
        self.must_report = true;
    }

    /// The conditions have changed at an unknown time, so the next level is catching up.
    pub(super) fn mark_late(&mut self) {
        self.was_known = false;
    }
}
