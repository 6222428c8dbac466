//! Thresholds and schedules. Each computes the level that it wants now, and acts when that level
//! changes.
//!
//! - A *threshold* switches an output by a sensor's value, and a *schedule* by windows of time.
//!   Either may have a *gate* (the option `while`): another device that must have a given level for
//!   the output to be on.
//! - An *override* is a command or an input that has switched the output since. It lasts until the
//!   automation's level changes. For a threshold, it ends after `OVERRIDE_MAX` at the latest.
//! - To *catch up* is to act on a change of unknown age. Outputs with safety settings never switch
//!   on that way.
//!
//! The *intent* is the level that an output should keep, and an *attempt* is a command that the
//! hardware has not confirmed yet. `timer.is_due` also schedules a wakeup if its time is still
//! ahead.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cause::Cause;
use super::driver::DriverState;
use super::output::Output;
use super::saved::SavedState;
use super::timer::Deadlines;
use super::wire::Origin;
use super::{Controller, MAX_EVENT_AGE};
use crate::device::{
    Action, Automation, AutomationStatus, Calendar, DeviceName, IfUnknown, KeyPart, Level, Rule,
    Threshold, Window,
};

/// How long an override of a threshold lasts. Without this limit, a heater that was switched on in
/// a warm room would stay on, because its threshold would never change.
const OVERRIDE_MAX: Duration = Duration::from_secs(3600);

/// Smaller differences between two readings of the clock are noise, which could undo a change that
/// has just happened.
const CLOCK_STEP_MS: u64 = 1000;

/// Why an automation cannot work, or why its output has another level.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
enum Note {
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
struct Progress {
    /// `None`: the inputs have not been read yet.
    wants_on: Option<bool>,
    /// See `AutomationStatus::until`.
    until: String,
    note: Option<Note>,
}

/// Tracks when an output's thresholds take over from an override.
#[derive(Clone, Debug, Default)]
pub(super) struct Takeover {
    at: Option<Duration>,
    /// `Output::decisions` when `at` was last updated.
    decisions_seen: u64,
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
        let number =
            || state.parse().ok().filter(|number: &f64| number.is_finite()).map(Reading::Number);
        let level = Level::parse(state).map(|level| Reading::Level(level.is_on()));
        level.or_else(number).unwrap_or(Reading::Unknown)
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
    is_planned: bool,
    /// The level that the runner last acted on. With `None`, it acts on its next level even if that
    /// is not a change.
    last_level: Option<bool>,
    /// The inputs were known at the last poll.
    was_known: bool,
    /// A client has just requested this automation, so its next change does not count as catching
    /// up.
    is_requested: bool,
    /// A command has succeeded since the last poll. It is newer than any change that the next poll
    /// finds.
    is_overridden: bool,
    progress: Progress,
}

impl AutomationRunner {
    fn new(automation: Automation, rule_result: bool, is_requested: bool) -> AutomationRunner {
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

    fn is_threshold(&self) -> bool {
        matches!(self.automation.rule, Rule::Threshold(_))
    }

    /// Continues from the state before a restart. `restores`: the output resumes its level.
    ///
    /// A threshold always takes over after a restart, because the board cannot tell how old an
    /// override is.
    pub(super) fn restore(&mut self, part: &KeyPart, saved: &SavedState, restores: bool) {
        let value = saved.wires.get(&part.automation_id()).copied();
        *self = AutomationRunner::new(self.automation.clone(), value == Some(true), false);
        if restores && !self.is_threshold() {
            (self.last_level, self.next_change_s) =
                (value.map(|value| value && !saved.timed), saved.until);
        }
    }

    pub(super) fn save(&self, part: &KeyPart, saved: &mut SavedState) {
        let value = if self.is_threshold() { Some(self.rule_result) } else { self.last_level };
        saved.wires.extend(value.map(|value| (part.automation_id(), value)));
        saved.until = saved.until.or(self.next_change_s);
    }

    /// The output goes off because Solder stops, so "on" is a change after the restart.
    pub(super) fn interrupt(&mut self) {
        self.last_level = Some(false);
    }

    /// Returns the level to act on, if it has changed. Does nothing until its inputs have been
    /// read. In order:
    ///
    /// 1. If the gate is closed or the rule says "off", the level is "off".
    /// 2. If the rule or the gate is unknown, a threshold follows its `if_unknown`, and a schedule
    ///    wants "off".
    /// 3. Otherwise the level is "on".
    ///
    /// A threshold then delays the change until the output has had its level for `min-on` or
    /// `min-off`.
    fn poll(
        &mut self,
        part: &KeyPart,
        inputs: &AutomationInputs,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> Option<(bool, Origin)> {
        let gate = match &self.automation.gate {
            None => Ok(true),
            Some(gate) => match inputs.readings.get(&gate.device)? {
                Reading::Level(is_on) => Ok(*is_on == gate.is_on),
                _ => Err(Note::UnknownInput(gate.device.clone())),
            },
        };
        let (rule_result, threshold) = match (self.automation.rule.clone(), part.input()) {
            (Rule::Threshold(threshold), Some(sensor)) => (
                self.evaluate_threshold(&threshold, sensor, *inputs.readings.get(sensor)?),
                Some(threshold),
            ),
            (Rule::Schedule(windows), _) => {
                (self.evaluate_schedule(&windows, &inputs.clock, timer)?, None)
            }
            _ => return None,
        };
        // `Err` holds the reason why a value is unknown.
        let (wanted, is_known, mut note) = match (&rule_result, &gate, &self.automation.gate) {
            (Ok(true) | Err(_), Ok(false), Some(gate)) => {
                let level = Level::from(!gate.is_on);
                (false, true, Some(Note::GateClosed { device: gate.device.clone(), level }))
            }
            (Ok(false), ..) => (false, true, None),
            (Err(note), ..) | (_, Err(note), _) => {
                match threshold.map(|threshold| threshold.if_unknown) {
                    Some(IfUnknown::Hold) => {
                        (self.last_level.unwrap_or(self.rule_result), false, Some(note.clone()))
                    }
                    fallback => (fallback == Some(IfUnknown::On), false, Some(note.clone())),
                }
            }
            _ => (true, true, None),
        };
        if std::mem::take(&mut self.is_overridden) {
            self.last_level = Some(wanted);
        }
        // A failed sensor and `while` are limits, so they do not wait for `min-on`.
        let is_limit = !wanted && (rule_result.is_err() || gate != Ok(true));
        let minimum =
            threshold.map(|threshold| if wanted { threshold.min_off } else { threshold.min_on });
        let (is_on, since) = driver.last_switch(timer.now);
        let is_waiting = self.last_level != Some(wanted)
            && is_on != wanted
            && !is_limit
            && minimum.is_some_and(|minimum| !timer.is_due(since + minimum));
        if is_waiting {
            note = Some(if wanted { Note::MinOff } else { Note::MinOn });
        }
        self.progress.wants_on = Some(wanted);
        self.progress.note = note;
        let is_timely = self.was_known && !inputs.is_late;
        self.was_known = if is_waiting { self.was_known } else { is_known };
        if is_waiting {
            return None;
        }
        // A new automation and an unknown input give a fallback. Any other change is timely if the
        // previous poll knew the inputs too, and no reading was late.
        let origin = match (std::mem::take(&mut self.is_requested), is_known, is_timely) {
            (false, true, true) => Origin::Timely,
            (false, true, false) => Origin::CatchUp,
            _ => Origin::Fallback,
        };
        (self.last_level.replace(wanted) != Some(wanted)).then_some((wanted, origin))
    }

    /// Compares a reading with the threshold, and returns whether the output should be on.
    fn evaluate_threshold(
        &mut self,
        threshold: &Threshold,
        sensor: &DeviceName,
        reading: Reading,
    ) -> Result<bool, Note> {
        self.progress.until.clear();
        let Reading::Number(value) = reading else {
            return Err(Note::UnknownInput(sensor.clone()));
        };
        self.rule_result = threshold.wants_on(value, self.rule_result);
        self.progress.until =
            if self.rule_result { threshold.end } else { threshold.start }.to_string();
        Ok(self.rule_result)
    }

    /// Returns whether a window is open, or `None` until the clock has been checked.
    fn evaluate_schedule(
        &mut self,
        windows: &[Window],
        clock: &WallClock,
        timer: &mut Deadlines,
    ) -> Option<Result<bool, Note>> {
        let (zero_ms, calendar) = match clock {
            WallClock::Unchecked => return None,
            WallClock::Untrusted => return Some(self.drop_plan(Note::NoClock)),
            WallClock::Trusted(_, Calendar { location: None, .. })
                if windows.iter().any(Window::needs_location) =>
            {
                return Some(self.drop_plan(Note::NoLocation));
            }
            WallClock::Trusted(zero_ms, calendar) => (*zero_ms, calendar),
        };
        let now_s = (zero_ms + timer.now.as_millis() as i64) / 1000;
        let overdue_s =
            self.next_change_s.map(|until_s| now_s - until_s).filter(|overdue_s| *overdue_s >= 0);
        if overdue_s.is_some() || !self.is_planned {
            // The change that was due ends an override, even if an outage has hidden a whole
            // window.
            self.last_level = self.last_level.filter(|_| overdue_s.is_none());
            self.was_known &=
                overdue_s.is_some_and(|overdue_s| overdue_s <= MAX_EVENT_AGE.as_secs() as i64);
            (self.rule_result, self.next_change_s) = calendar.state_at(windows, now_s);
            self.progress.until =
                self.next_change_s.map(|at_s| calendar.format(at_s)).unwrap_or_default();
            self.is_planned = true;
        }
        let wakeup_ms =
            self.next_change_s.and_then(|until_s| u64::try_from(until_s * 1000 - zero_ms).ok());
        wakeup_ms.inspect(|wakeup_ms| _ = timer.is_due(Duration::from_millis(*wakeup_ms)));
        let ever_opens = self.rule_result || self.next_change_s.is_some();
        Some(if ever_opens { Ok(self.rule_result) } else { Err(Note::NeverOpens) })
    }

    /// Discards the plan when the schedule cannot be evaluated. Its next change counts as passed,
    /// which ends an override.
    fn drop_plan(&mut self, reason: Note) -> Result<bool, Note> {
        self.last_level = self.last_level.filter(|_| self.next_change_s.take().is_none());
        (self.next_change_s, self.is_planned, self.progress.until) = (None, false, String::new());
        Err(reason)
    }
}

fn is_below(automation: &Automation) -> bool {
    matches!(automation.rule, Rule::Threshold(Threshold { is_below: true, .. }))
}

impl Output {
    /// Tells whether the output is meant to be on, and only a running automation would switch it
    /// off.
    pub(super) fn depends_on_automation(&self) -> bool {
        self.intent.action.level().is_on()
            && (matches!(self.intent.cause, Cause::Automation(_))
                || self.runners.values().any(AutomationRunner::is_threshold))
    }

    /// Replaces the thresholds and the schedule. Returns the devices that must be read for them. An
    /// unchanged automation keeps its runner.
    ///
    /// `saved` supplies the hysteresis just after a restart. `is_requested`: a client has just made
    /// this change.
    pub(super) fn set_automations(
        &mut self,
        automations: BTreeMap<KeyPart, Automation>,
        saved: Option<&SavedState>,
        is_requested: bool,
    ) -> Vec<DeviceName> {
        let (mut previous, mut inputs) = (std::mem::take(&mut self.runners), Vec::new());
        for (part, automation) in &automations {
            // If an equal automation's key was deleted, its sensor was renamed.
            let is_same = |(old, runner): &(&KeyPart, &AutomationRunner)| {
                runner.automation == *automation && (*old == part || !automations.contains_key(old))
            };
            let old = previous.iter().find(is_same).map(|(old, _)| old.clone());
            if old.as_ref() != Some(part) {
                inputs.extend(automation.inputs(part).cloned());
            }
            if old.clone().is_some_and(|old| self.intent.cause == Cause::Automation(old)) {
                self.intent.cause = Cause::Automation(part.clone());
            }
            let runner = old.and_then(|old| previous.remove(&old)).unwrap_or_else(|| {
                // An edit keeps the hysteresis, unless it reverses the threshold.
                let keeps_side =
                    |old: &AutomationRunner| is_below(&old.automation) == is_below(automation);
                let kept = previous.get(part).is_some_and(|old| old.rule_result && keeps_side(old));
                let was_saved = saved
                    .is_some_and(|saved| saved.wires.get(&part.automation_id()) == Some(&true));
                AutomationRunner::new(automation.clone(), kept || was_saved, is_requested)
            });
            self.runners.insert(part.clone(), runner);
        }
        inputs
    }

    /// Tells whether a restored "on" must wait for the clock check. The schedule decides whether
    /// that level still applies.
    pub(super) fn awaits_clock(&self, inputs: &AutomationInputs) -> bool {
        let is_restored_on = !self.is_decided && !self.has_attempt() && self.wanted().is_on();
        is_restored_on
            && matches!(inputs.clock, WallClock::Unchecked)
            && self.runners.contains_key(&KeyPart::Schedule)
    }

    /// Applies the changes of all runners. An output whose automation was removed or paused after
    /// switching it goes off.
    pub(super) fn poll_automations(&mut self, inputs: &AutomationInputs, timer: &mut Deadlines) {
        let is_orphan = matches!(&self.intent.cause, Cause::Automation(part) if !self.runners.contains_key(part));
        if is_orphan && !self.has_attempt() {
            self.decide(Action::Level(Level::OFF), Cause::AutomationEnded);
        }
        self.end_override(timer);
        let mut runners = std::mem::take(&mut self.runners);
        for (part, runner) in &mut runners {
            if let Some((is_on, origin)) = runner.poll(part, inputs, &self.driver, timer) {
                let cause = Cause::Automation(part.clone());
                self.apply_change(timer.now, Action::Level(is_on.into()), cause, origin);
            }
        }
        self.runners = runners;
        // A schedule overrides a threshold, too.
        self.end_override(timer);
    }

    /// Lets automations act again when a timer ends, and thresholds also after [`OVERRIDE_MAX`].
    ///
    /// First this notes whether the output has a new intent, and whether that is an override. To
    /// end an override, it clears a runner's `last_level`, so that the runner acts on its next
    /// level.
    fn end_override(&mut self, timer: &mut Deadlines) {
        let is_new =
            std::mem::replace(&mut self.takeover.decisions_seen, self.decisions) != self.decisions;
        let has_ended = is_new && self.has_timer_ended();
        if is_new {
            let is_override = matches!(
                self.intent.cause,
                Cause::Command(..) | Cause::Wire(_) | Cause::Automation(KeyPart::Schedule)
            ) && matches!(self.intent.action, Action::Level(_))
                && self.runners.values().any(AutomationRunner::is_threshold);
            self.takeover.at = is_override.then(|| timer.now + OVERRIDE_MAX);
            let is_command = matches!(self.intent.cause, Cause::Command(..));
            self.runners.values_mut().for_each(|runner| runner.is_overridden = is_command);
        }
        let is_due =
            !self.has_attempt() && self.takeover.at.take_if(|at| timer.is_due(*at)).is_some();
        let (is_on, was_on) = (self.intent.action.level().is_on(), self.driver.on_since.is_some());
        for runner in
            self.runners.values_mut().filter(|runner| has_ended || is_due && runner.is_threshold())
        {
            runner.is_overridden = false;
            if is_on || runner.last_level == Some(true) {
                // After a timed "on", outputs with safety settings go off as promised.
                (runner.last_level, runner.was_known, runner.is_requested) = (None, false, !was_on);
            }
        }
    }

    /// The status of each automation for the report. If the output differs from what an automation
    /// wants, a note says why.
    pub(super) fn progress(&self) -> BTreeMap<String, AutomationStatus> {
        let is_on = self.wanted().is_on();
        let mut statuses = BTreeMap::new();

        for (part, runner) in &self.runners {
            let Some(wants_on) = runner.progress.wants_on else { continue };
            let differs = runner.last_level == Some(!is_on)
                && wants_on != is_on
                && self.rules.pulse.is_none();
            let note = match self.cause() {
                _ if !differs => runner.progress.note.clone(),
                Cause::Start(_) | Cause::Deadline if !self.rules.resumes_level() => {
                    Some(Note::NoCatchUp)
                }
                Cause::Automation(own) if own == part => Some(Note::NoCatchUp),
                cause => Some(Note::Overridden(cause.clone())),
            };

            let status = AutomationStatus {
                wants: Level::from(wants_on).to_string(),
                until: runner.progress.until.clone(),
                note: note.map(|note| note.to_string()).unwrap_or_default(),
            };
            statuses.insert(part.automation_id(), status);
        }
        statuses
    }
}

impl Controller {
    pub fn has_schedules(&self) -> bool {
        self.outputs().any(|output| output.runners.contains_key(&KeyPart::Schedule))
    }

    /// Call this before each `poll`, so that a jump of the clock is noticed.
    pub fn set_wall_clock(&mut self, clock: WallClock) {
        if let (WallClock::Trusted(before_ms, previous), WallClock::Trusted(zero_ms, calendar)) =
            (&self.inputs.clock, &clock)
            && before_ms.abs_diff(*zero_ms) < CLOCK_STEP_MS
            && previous == calendar
        {
            return;
        }
        self.inputs.clock = clock;
        for output in self.devices.values_mut().filter_map(|device| device.output.as_mut()) {
            output.runners.values_mut().for_each(|runner| runner.is_planned = false);
        }
    }

    /// Brings the readings of this board's own devices up to date, and forgets those that no
    /// automation needs.
    pub(super) fn read_inputs(&mut self) {
        let runners = self.outputs().flat_map(|output| &output.runners);
        let reading = |name: &DeviceName| match self.devices.get(&name.name) {
            _ if name.board != self.config.board => self.inputs.readings.get(name).copied(),
            Some(device) => device.reading(),
            None => Some(Reading::Unknown),
        };
        let names = runners.flat_map(|(part, runner)| runner.automation.inputs(part));
        self.inputs.readings =
            names.filter_map(|name| Some((name.clone(), reading(name)?))).collect();
    }
}
