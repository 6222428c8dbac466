//! Runs one threshold or schedule. Its *runner* computes the level that it wants now, and asks the
//! output to switch when that level changes.
//!
//! - A *threshold* switches an output by a sensor's value, and a *schedule* by windows of time.
//!   Either may have a *gate* (the option `while`): another device that must have a given level for
//!   the output to be on.
//! - An *override* is a command or an input that has switched the output since. It lasts until the
//!   runner's level changes, unless `automation` ends it earlier.
//! - To *catch up* is to act on a change of unknown age. Outputs with safety settings never switch
//!   on that way.
//! - A schedule's *plan* is its current level and the time of its next change.
//!
//! `timer.is_due` also schedules a wakeup if its time is still ahead.

use std::collections::BTreeMap;
use std::time::Duration;

use super::MAX_EVENT_AGE;
use super::cause::Cause;
use super::driver::DriverState;
use super::saved::SavedState;
use super::timer::Deadlines;
use super::wire::{Origin, Timing};
use crate::device::{
    Automation, Calendar, DeviceName, IfUnknown, KeyPart, Level, Rule, Threshold, Window,
};

/// Why an automation cannot work, or why its output has another level.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Note {
    #[display("{_0} is unknown")]
    UnknownInput(DeviceName),
    #[display("{device} is {level}")]
    GateClosed { device: DeviceName, level: Level },
    #[display("waiting for min-on")]
    MinOn,
    #[display("waiting for min-off")]
    MinOff,
    #[display("the board's clock is not synchronized")]
    NoClock,
    #[display("the board has no `location` for sunrise and sunset")]
    NoLocation,
    #[display("no window opens within a year, because each would end before it starts")]
    NeverOpens,
    #[display("the output's safety settings keep it off until a command or the next change")]
    NoCatchUp,
    #[display("overridden by {}", _0.name())]
    Overridden(Cause),
}

/// The result of a runner's last poll, for the report.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// `None`: the inputs have not been read yet.
    pub(super) wants_on: Option<bool>,
    /// See `AutomationStatus::until`.
    pub(super) until: String,
    pub(super) note: Option<Note>,
}

/// Whether a rule or a gate lets the output be on, or the reason why that is unknown.
type Evaluation = Result<bool, Note>;

/// What the rule and the gate want together.
struct Verdict {
    wants_on: bool,
    /// False if the level is only the fallback for an unknown input.
    is_known: bool,
    note: Option<Note>,
}

/// The time of day.
#[derive(Clone, Debug, Default)]
pub enum WallClock {
    /// It has not been checked yet, so schedules wait.
    #[default]
    Unchecked,
    /// It may be wrong, so schedules want "off".
    Untrusted,
    /// The Unix time of the controller's time zero, in milliseconds.
    Trusted(i64, Calendar),
}

/// The state of a device, as an automation reads it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reading {
    Unknown,
    Level(bool),
    Number(f64),
}

impl Reading {
    pub(super) fn parse(state: &str) -> Reading {
        if let Some(level) = Level::parse(state) {
            return Reading::Level(level.is_on());
        }

        match state.parse::<f64>() {
            Ok(number) if number.is_finite() => Reading::Number(number),
            _ => Reading::Unknown,
        }
    }
}

/// What automations read. Devices that have not been read since the start are missing.
#[derive(Default)]
pub(super) struct AutomationInputs {
    pub(super) readings: BTreeMap<DeviceName, Reading>,
    /// A reading has changed at an unknown time.
    pub(super) is_late: bool,
    pub(super) clock: WallClock,
}

impl AutomationInputs {
    /// Stores the reading of another board's device.
    pub(super) fn record(&mut self, device: &DeviceName, reading: Reading, timing: Timing) {
        let previous = self.readings.insert(device.clone(), reading);
        if timing == Timing::Late && previous != Some(reading) {
            self.is_late = true;
        }
    }
}

/// The running state of one threshold or schedule of an output.
#[derive(Clone, Debug)]
pub(super) struct AutomationRunner {
    pub(super) automation: Automation,
    /// The result of the rule alone, before `while` and the minimum times apply. A threshold keeps
    /// its hysteresis here.
    rule_result: bool,
    /// The Unix time of a schedule's next change.
    next_change_s: Option<i64>,
    /// `rule_result` and `next_change_s` were computed with the current clock.
    pub(super) is_planned: bool,
    /// The level that the runner last acted on. With `None`, it acts on its next level even if that
    /// is not a change.
    pub(super) last_level: Option<bool>,
    /// The inputs were known at the last poll.
    was_known: bool,
    /// A client has just requested this automation, so its next change does not count as catching
    /// up.
    is_requested: bool,
    /// A command has succeeded since the last poll. It is newer than any change that the next poll
    /// finds.
    pub(super) is_overridden: bool,
    pub(super) progress: Progress,
}

impl AutomationRunner {
    pub(super) fn new(
        automation: Automation,
        rule_result: bool,
        is_requested: bool,
    ) -> AutomationRunner {
        AutomationRunner {
            automation,
            rule_result,
            next_change_s: None,
            is_planned: false,
            last_level: None,
            was_known: false,
            is_requested,
            is_overridden: false,
            progress: Progress::default(),
        }
    }

    pub(super) fn is_threshold(&self) -> bool {
        matches!(self.automation.rule, Rule::Threshold(_))
    }

    /// Tells whether the edited automation starts as "on". An edit keeps the hysteresis, unless it
    /// reverses the threshold.
    pub(super) fn stays_on_after_edit(&self, edited: &Automation) -> bool {
        self.rule_result && is_below(&self.automation) == is_below(edited)
    }

    /// Continues from the state before a restart. `restores`: the output resumes its level.
    ///
    /// A threshold always takes over after a restart, because the board cannot tell how old an
    /// override is.
    pub(super) fn restore(&mut self, part: &KeyPart, saved: &SavedState, restores: bool) {
        let saved_level = saved.automation_level(part);
        *self = AutomationRunner::new(self.automation.clone(), saved_level == Some(true), false);

        if restores && !self.is_threshold() {
            self.last_level = saved_level.map(|is_on| is_on && !saved.timed);
            self.next_change_s = saved.until;
        }
    }

    pub(super) fn save(&self, part: &KeyPart, saved: &mut SavedState) {
        let level = if self.is_threshold() { Some(self.rule_result) } else { self.last_level };
        if let Some(is_on) = level {
            saved.wires.insert(part.automation_id(), is_on);
        }
        saved.until = saved.until.or(self.next_change_s);
    }

    /// The output goes off because Solder stops, so "on" is a change after the restart.
    pub(super) fn interrupt(&mut self) {
        self.last_level = Some(false);
    }

    /// Makes the runner act on its next level, even if that is not a change. This counts as
    /// catching up unless `is_requested`.
    pub(super) fn rearm(&mut self, is_requested: bool) {
        self.last_level = None;
        self.was_known = false;
        self.is_requested = is_requested;
    }

    /// Returns the level to act on, if it has changed. Does nothing until its inputs have been
    /// read.
    pub(super) fn poll(
        &mut self,
        part: &KeyPart,
        inputs: &AutomationInputs,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> Option<(bool, Origin)> {
        let gate = self.evaluate_gate(inputs)?;
        let rule = self.evaluate_rule(part, inputs, timer)?;
        let Verdict { wants_on, is_known, note } = self.combine(&rule, &gate);
        self.progress.wants_on = Some(wants_on);
        self.progress.note = note;

        if self.is_overridden {
            self.is_overridden = false;
            self.last_level = Some(wants_on);
        }
        let has_changed = self.last_level != Some(wants_on);

        // A failed sensor and `while` are limits, so they do not wait for `min-on`.
        let is_limit = !wants_on && (rule.is_err() || gate != Ok(true));
        if has_changed && !is_limit && self.awaits_minimum_time(wants_on, driver, timer) {
            self.progress.note = Some(if wants_on { Note::MinOff } else { Note::MinOn });
            return None;
        }

        let origin = self.origin(is_known, inputs);
        self.was_known = is_known;
        self.is_requested = false;
        self.last_level = Some(wants_on);

        if has_changed { Some((wants_on, origin)) } else { None }
    }

    /// A rule that says "off" or a closed gate decides alone. Otherwise both must be known.
    fn combine(&self, rule: &Evaluation, gate: &Evaluation) -> Verdict {
        match (rule, gate) {
            (Ok(true), Ok(true)) => Verdict { wants_on: true, is_known: true, note: None },
            (Ok(false), _) => Verdict { wants_on: false, is_known: true, note: None },
            (_, Ok(false)) => {
                let note = self.automation.gate.as_ref().map(|gate| Note::GateClosed {
                    device: gate.device.clone(),
                    level: Level::from(!gate.is_on),
                });
                Verdict { wants_on: false, is_known: true, note }
            }
            (Err(note), _) | (_, Err(note)) => Verdict {
                wants_on: self.is_on_if_unknown(),
                is_known: false,
                note: Some(note.clone()),
            },
        }
    }

    /// With an unknown input, a threshold follows its `if_unknown`, and a schedule wants "off".
    fn is_on_if_unknown(&self) -> bool {
        let Rule::Threshold(threshold) = &self.automation.rule else { return false };
        match threshold.if_unknown {
            IfUnknown::Off => false,
            IfUnknown::On => true,
            IfUnknown::Hold => self.last_level.unwrap_or(self.rule_result),
        }
    }

    /// A threshold delays a change until the output has had its level for `min-on` or `min-off`.
    fn awaits_minimum_time(
        &self,
        wants_on: bool,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> bool {
        let Rule::Threshold(threshold) = &self.automation.rule else { return false };
        if driver.may_be_on() == wants_on {
            return false;
        }

        let minimum = if wants_on { threshold.min_off } else { threshold.min_on };
        !timer.is_due(driver.switched_at(timer.now) + minimum)
    }

    /// A new automation and an unknown input give a fallback. Any other change is timely if the
    /// previous poll knew the inputs too, and no reading was late.
    fn origin(&self, is_known: bool, inputs: &AutomationInputs) -> Origin {
        if self.is_requested || !is_known {
            Origin::Fallback
        } else if self.was_known && !inputs.is_late {
            Origin::Timely
        } else {
            Origin::CatchUp
        }
    }

    /// Returns whether the gate is open, or `None` until its device has been read.
    fn evaluate_gate(&self, inputs: &AutomationInputs) -> Option<Evaluation> {
        let Some(gate) = &self.automation.gate else { return Some(Ok(true)) };
        match inputs.readings.get(&gate.device)? {
            Reading::Level(is_on) => Some(Ok(*is_on == gate.is_on)),
            _ => Some(Err(Note::UnknownInput(gate.device.clone()))),
        }
    }

    /// Returns whether the rule wants "on", or `None` until its sensor or the clock has been read.
    fn evaluate_rule(
        &mut self,
        part: &KeyPart,
        inputs: &AutomationInputs,
        timer: &mut Deadlines,
    ) -> Option<Evaluation> {
        match self.automation.rule.clone() {
            Rule::Threshold(threshold) => {
                let sensor = part.input()?;
                let reading = *inputs.readings.get(sensor)?;
                Some(self.evaluate_threshold(&threshold, sensor, reading))
            }
            Rule::Schedule(windows) => self.evaluate_schedule(&windows, &inputs.clock, timer),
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
        clock: &WallClock,
        timer: &mut Deadlines,
    ) -> Option<Evaluation> {
        let (zero_ms, calendar) = match clock {
            WallClock::Unchecked => return None,
            WallClock::Untrusted => return Some(self.drop_plan(Note::NoClock)),
            WallClock::Trusted(zero_ms, calendar) => (*zero_ms, calendar),
        };
        if calendar.location.is_none() && windows.iter().any(Window::needs_location) {
            return Some(self.drop_plan(Note::NoLocation));
        }

        let now_s = (zero_ms + timer.now.as_millis() as i64) / 1000;
        self.update_plan(windows, calendar, now_s);
        if let Some(change_s) = self.next_change_s
            && let Ok(wakeup_ms) = u64::try_from(change_s * 1000 - zero_ms)
        {
            timer.wake_at(Duration::from_millis(wakeup_ms));
        }

        let ever_opens = self.rule_result || self.next_change_s.is_some();
        Some(if ever_opens { Ok(self.rule_result) } else { Err(Note::NeverOpens) })
    }

    /// Makes a new plan if the next change is due, or if there is no plan for the current clock.
    fn update_plan(&mut self, windows: &[Window], calendar: &Calendar, now_s: i64) {
        match self.next_change_s {
            Some(change_s) if change_s <= now_s => {
                // The change ends an override, even if an outage has hidden a whole window.
                self.last_level = None;
                if now_s - change_s > MAX_EVENT_AGE.as_secs() as i64 {
                    self.was_known = false;
                }
            }
            _ if self.is_planned => return,
            _ => self.was_known = false,
        }

        let (is_open, next_change_s) = calendar.state_at(windows, now_s);
        self.rule_result = is_open;
        self.next_change_s = next_change_s;
        self.progress.until = next_change_s.map(|at_s| calendar.format(at_s)).unwrap_or_default();
        self.is_planned = true;
    }

    /// Discards the plan when the schedule cannot be evaluated. Its next change counts as passed,
    /// which ends an override.
    fn drop_plan(&mut self, reason: Note) -> Evaluation {
        if self.next_change_s.is_some() {
            self.last_level = None;
        }

        self.next_change_s = None;
        self.is_planned = false;
        self.progress.until.clear();
        Err(reason)
    }
}

fn is_below(automation: &Automation) -> bool {
    matches!(automation.rule, Rule::Threshold(Threshold { is_below: true, .. }))
}
