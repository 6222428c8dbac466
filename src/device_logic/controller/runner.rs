//! Runs one threshold or schedule. Its *runner* computes the level that it wants now, and reports
//! when that level changes. Nothing is written to the SD card between two such changes.
//!
//! - If the [`Automation`](crate::Automation) has gates, they must hold for it to want "on".
//! - Some outputs never switch on by [catching up](crate#terms).
//! - A schedule's *plan* is its current level and the time of its next change.
//!
//! `timer.is_due` also schedules a wakeup if its time is still ahead.

use std::time::Duration;

use super::MAX_EVENT_AGE;
use super::driver::DriverState;
use super::gates::{Gates, Truth};
use super::observation::Origin;
use super::readings::{AutomationInputs, Reading, WallClock};
use super::saved::SavedState;
use super::status::Note;
use super::timer::Deadlines;
use crate::{
    Calendar, Days, DeviceName, IfUnknown, KeyPart, Level, Rule, Threshold, TimeOfDay, Window,
};

/// Windows repeat weekly, so a pulse for a window that ends later than this had a wrong clock.
const PULSE_MEMORY_S: i64 = 8 * 86_400;

/// A schedule that never closes pulses once in this window.
const ONE_DAY: Window =
    Window { from: TimeOfDay::Clock(0), to: TimeOfDay::Clock(86_399), days: Days::ALL };

/// The result of a rule's last poll, for the report.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// `None`: the inputs have not been read yet.
    pub(super) wants: Option<Level>,
    /// See `AutomationStatus::until`.
    pub(super) until: String,
    pub(super) note: Option<Note>,
}

/// Whether a rule wants the output on, or the reason why that is unknown.
type Evaluation = Result<bool, Note>;

/// What the rule and its gates want together.
struct Verdict {
    wants_on: bool,
    /// False if the level is only the fallback for an unknown input.
    is_known: bool,
    note: Option<Note>,
}

/// The running state of one threshold or schedule of an output.
#[derive(Clone, Debug)]
pub(super) struct AutomationRunner {
    rule: Rule,
    /// The result of the rule alone, before `while` and the minimum times apply. A threshold keeps
    /// its hysteresis here.
    pub(super) rule_result: bool,
    /// The Unix time of a schedule's next change.
    next_change_s: Option<i64>,
    /// The version of the clock from which the plan was computed.
    clock_version: Option<u64>,
    /// The Unix time at which the window of the schedule's last pulse ends.
    pulsed_until_s: Option<i64>,
    /// The level that the runner last reported.
    pub(super) last_level: Option<bool>,
    /// The next level counts as a change, even if it equals `last_level`.
    pub(super) must_report: bool,
    /// The inputs were known at the last poll.
    pub(super) was_known: bool,
    /// A client has just requested this automation, so its next change does not count as catching
    /// up.
    is_requested: bool,
    /// A command has succeeded since the last poll. It is newer than any change that the next poll
    /// finds.
    pub(super) is_overridden: bool,
    pub(super) progress: Progress,
}

impl AutomationRunner {
    pub(super) fn new(rule: Rule, is_requested: bool) -> AutomationRunner {
        AutomationRunner {
            rule,
            rule_result: false,
            next_change_s: None,
            clock_version: None,
            pulsed_until_s: None,
            last_level: None,
            must_report: false,
            was_known: false,
            is_requested,
            is_overridden: false,
            progress: Progress::default(),
        }
    }

    fn is_threshold(&self) -> bool {
        matches!(self.rule, Rule::Threshold(_))
    }

    /// Applies an edit of the rule or its gates. A threshold keeps its hysteresis, unless the edit
    /// reverses it.
    pub(super) fn edit(&mut self, rule: &Rule, is_requested: bool) {
        self.is_requested = is_requested;
        self.was_known = false;

        if self.rule != *rule {
            *self = AutomationRunner {
                rule_result: self.rule_result && is_below(&self.rule) == is_below(rule),
                last_level: self.last_level,
                must_report: true,
                ..AutomationRunner::new(rule.clone(), is_requested)
            };
        }
    }

    /// Continues from the state before a restart. `resumes`: the output resumes its level.
    ///
    /// A threshold's first level is always a change, because the board cannot tell how old an
    /// override is.
    pub(super) fn restore(&mut self, id: &str, saved: &SavedState, resumes: bool) {
        let was_on = saved.rule_level(id).map(Level::is_on);
        *self = AutomationRunner::new(self.rule.clone(), false);
        self.rule_result = was_on == Some(true);
        self.pulsed_until_s = saved.pulsed_until;

        if resumes && !self.is_threshold() {
            self.last_level = was_on.map(|is_on| is_on && !saved.timed);
            self.next_change_s = saved.until;
        }
    }

    /// Saves a schedule's times, or a threshold's hysteresis in place of its level.
    pub(super) fn save(&self, id: &str, saved: &mut SavedState) {
        if self.is_threshold() {
            saved.set_rule_level(id, self.rule_result.into());
        } else {
            saved.until = self.next_change_s;
            saved.pulsed_until = self.pulsed_until_s;
        }
    }

    /// Records a pulse of a momentary output. Returns false if the schedule's open window has had
    /// its pulse already.
    pub(super) fn claim_pulse(&mut self, now: Duration, clock: &WallClock) -> bool {
        let Rule::Schedule(windows) = &self.rule else { return true };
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

    /// Returns the level, if it has changed. Does nothing until its inputs have been read.
    pub(super) fn poll(
        &mut self,
        part: &KeyPart,
        gates: &Gates,
        inputs: &AutomationInputs,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> Option<(Level, Origin)> {
        let awaits_gates = gates.truth() == Truth::Unread;
        if awaits_gates && self.last_level != Some(true) {
            return None;
        }

        // A rule that is on does not wait for its gates in order to go off.
        let rule = self.evaluate_rule(part, inputs, timer)?;
        if awaits_gates && *rule.as_ref().unwrap_or(&self.is_on_if_unknown()) {
            return None;
        }

        let Verdict { wants_on, is_known, note } = self.apply_gates(&rule, gates);
        self.progress.wants = Some(wants_on.into());
        self.progress.note = note;

        // A failed sensor and `while` do not wait for `min-on`.
        let is_forced_off = !wants_on && (rule.is_err() || gates.truth() != Truth::True);
        let has_changed = self.must_report || self.last_level != Some(wants_on);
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
        self.last_level = Some(wants_on);

        has_changed.then_some((wants_on.into(), origin))
    }

    /// A rule that says "off" or a false gate decides alone. Otherwise all must be known.
    fn apply_gates(&self, rule: &Evaluation, gates: &Gates) -> Verdict {
        match (rule, gates.truth()) {
            (Ok(true), Truth::True) => Verdict { wants_on: true, is_known: true, note: None },
            (Ok(false), _) => Verdict { wants_on: false, is_known: true, note: None },
            (_, Truth::False) => Verdict { wants_on: false, is_known: true, note: gates.note() },
            _ => Verdict {
                wants_on: self.is_on_if_unknown(),
                is_known: false,
                note: rule.clone().err().or_else(|| gates.note()),
            },
        }
    }

    /// With an unknown input, a threshold follows its `if_unknown`, and a schedule wants "off".
    fn is_on_if_unknown(&self) -> bool {
        let Rule::Threshold(threshold) = &self.rule else { return false };
        match threshold.if_unknown {
            IfUnknown::Off => false,
            IfUnknown::On => true,
            IfUnknown::Hold => self.last_level.unwrap_or(self.rule_result),
        }
    }

    /// A threshold delays a change until the output has had its level for `min-on` or `min-off`.
    pub(super) fn awaits_minimum_time(
        &self,
        wants_on: bool,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> bool {
        let Rule::Threshold(threshold) = &self.rule else { return false };
        if driver.may_be_on() == wants_on {
            return false;
        }

        let minimum = if wants_on { threshold.min_off } else { threshold.min_on };
        !timer.is_due(driver.switched_at(timer.now) + minimum)
    }

    /// A new automation and an unknown input give a fallback. Any other change is timely if the
    /// previous poll knew the inputs too, and no reading was late.
    fn origin(&self, is_known: bool, inputs: &AutomationInputs) -> Origin {
        if self.is_overridden {
            Origin::Superseded
        } else if self.is_requested || !is_known {
            Origin::Fallback
        } else if self.was_known && !inputs.is_late {
            Origin::Timely
        } else {
            Origin::CatchUp
        }
    }

    /// Returns whether the rule wants "on", or `None` until its sensor or the clock has been read.
    fn evaluate_rule(
        &mut self,
        part: &KeyPart,
        inputs: &AutomationInputs,
        timer: &mut Deadlines,
    ) -> Option<Evaluation> {
        match self.rule.clone() {
            Rule::Threshold(threshold) => {
                let sensor = part.input()?;
                let reading = inputs.reading(sensor)?;
                Some(self.evaluate_threshold(&threshold, sensor, reading))
            }
            Rule::Schedule(windows) => self.evaluate_schedule(&windows, inputs, timer),
            Rule::Wire(_) => None,
        }
    }

    /// Compares a reading with the threshold, and returns whether the output should be on.
    fn evaluate_threshold(
        &mut self,
        threshold: &Threshold,
        sensor: &DeviceName,
        reading: Reading,
    ) -> Evaluation {
        self.progress.until.clear();
        let Reading::Number(value) = reading else {
            return Err(Note::UnknownInput(sensor.clone()));
        };

        self.rule_result = threshold.wants_on(value, self.rule_result);
        let next_limit = if self.rule_result { threshold.end } else { threshold.start };
        self.progress.until = next_limit.to_string();
        Ok(self.rule_result)
    }

    /// Returns whether a window is open, or `None` until the clock has been checked.
    fn evaluate_schedule(
        &mut self,
        windows: &[Window],
        inputs: &AutomationInputs,
        timer: &mut Deadlines,
    ) -> Option<Evaluation> {
        let clock = &inputs.clock;
        let calendar = match clock {
            WallClock::Unchecked => return None,
            WallClock::Untrusted => return Some(self.drop_plan(Note::NoClock)),
            WallClock::Trusted(_, calendar) => calendar,
        };
        if calendar.location.is_none() && windows.iter().any(Window::needs_location) {
            return Some(self.drop_plan(Note::NoLocation));
        }

        self.update_plan(windows, calendar, clock.unix_s(timer.now)?, inputs.clock_version);
        clock.wake_at(self.next_change_s, timer);

        let ever_opens = self.rule_result || self.next_change_s.is_some();
        Some(if ever_opens { Ok(self.rule_result) } else { Err(Note::NeverOpens) })
    }

    /// Makes a new plan if the next change is due, or if there is no plan for the current clock.
    fn update_plan(
        &mut self,
        windows: &[Window],
        calendar: &Calendar,
        now_s: i64,
        clock_version: u64,
    ) {
        match self.next_change_s {
            Some(change_s) if change_s <= now_s => {
                // The change ends an override, even if an outage has hidden a whole window.
                self.must_report = true;
                if now_s - change_s > MAX_EVENT_AGE.as_secs() as i64 {
                    self.was_known = false;
                }
            }
            _ if self.clock_version == Some(clock_version) => return,
            _ => self.was_known = false,
        }

        let (is_open, next_change_s) = calendar.state_at(windows, now_s);
        self.rule_result = is_open;
        self.next_change_s = next_change_s;
        self.progress.until = next_change_s.map(|at_s| calendar.format(at_s)).unwrap_or_default();
        self.clock_version = Some(clock_version);
    }

    /// Discards the plan when the schedule cannot be evaluated. Its next change counts as passed,
    /// which ends an override.
    fn drop_plan(&mut self, reason: Note) -> Evaluation {
        if self.next_change_s.is_some() {
            self.must_report = true;
        }

        self.next_change_s = None;
        self.clock_version = None;
        self.progress.until.clear();
        Err(reason)
    }
}

fn is_below(rule: &Rule) -> bool {
    matches!(rule, Rule::Threshold(Threshold { is_below: true, .. }))
}
