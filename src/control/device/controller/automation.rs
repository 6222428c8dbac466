//! Lets thresholds and schedules switch their output, and ends overrides.
//!
//! - A *threshold* switches an output by a sensor's value, and a *schedule* by windows of time.
//!   Each has a *runner* (see `runner`), which computes its level and acts when that level changes.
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

use super::Controller;
use super::cause::Cause;
use super::output::Output;
use super::runner::{AutomationInputs, AutomationRunner, Note, Reading, WallClock};
use super::timer::Deadlines;
use crate::device::{Action, AutomationStatus, DeviceName, KeyPart, Level};

/// How long an override of a threshold lasts. Without this limit, a heater that was switched on in
/// a warm room would stay on, because its threshold would never change.
const OVERRIDE_MAX: Duration = Duration::from_secs(3600);

/// Smaller differences between two readings of the clock are noise, which could undo a change that
/// has just happened.
const CLOCK_STEP_MS: u64 = 1000;

/// Tracks when an output's thresholds take over from an override.
#[derive(Clone, Debug, Default)]
pub(super) struct Takeover {
    at: Option<Duration>,
    /// `Output::decisions` when `at` was last updated.
    decisions_seen: u64,
}

impl Output {
    /// Tells whether the output is meant to be on, and only a running automation would switch it
    /// off.
    pub(super) fn depends_on_automation(&self) -> bool {
        let is_by_automation = matches!(self.intent.cause, Cause::Automation(_));
        self.intent.action.level().is_on() && (is_by_automation || self.has_threshold())
    }

    fn has_threshold(&self) -> bool {
        self.runners.values().any(AutomationRunner::is_threshold)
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
        if let Cause::Automation(part) = &self.intent.cause
            && !self.runners.contains_key(part)
            && !self.has_attempt()
        {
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
    fn end_override(&mut self, timer: &mut Deadlines) {
        let has_new_intent = self.takeover.decisions_seen != self.decisions;
        if has_new_intent {
            self.track_new_intent(timer.now);
        }

        let has_timer_ended = has_new_intent && self.has_timer_ended();
        let is_takeover_due = !self.has_attempt() && timer.take_due(&mut self.takeover.at);
        let is_on = self.intent.action.level().is_on();
        // After a timed "on", outputs with safety settings go off as promised.
        let counts_as_request = self.driver.on_since.is_none();

        for runner in self.runners.values_mut() {
            let takes_over = has_timer_ended || (is_takeover_due && runner.is_threshold());
            if !takes_over {
                continue;
            }

            runner.is_overridden = false;
            if is_on || runner.last_level == Some(true) {
                runner.rearm(counts_as_request);
            }
        }
    }

    /// Records whether the output's new intent is an override, and when thresholds take over again.
    fn track_new_intent(&mut self, now: Duration) {
        self.takeover.decisions_seen = self.decisions;

        let can_override = matches!(
            self.intent.cause,
            Cause::Command(..) | Cause::Wire(_) | Cause::Automation(KeyPart::Schedule)
        );
        let is_permanent = matches!(self.intent.action, Action::Level(_));
        self.takeover.at = if can_override && is_permanent && self.has_threshold() {
            Some(now + OVERRIDE_MAX)
        } else {
            None
        };

        let is_command = matches!(self.intent.cause, Cause::Command(..));
        for runner in self.runners.values_mut() {
            runner.is_overridden = is_command;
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
            let note = if differs {
                Some(self.explain_difference(part))
            } else {
                runner.progress.note.clone()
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

    /// Explains why the output does not have the level that the automation in this key wants.
    fn explain_difference(&self, part: &KeyPart) -> Note {
        match self.cause() {
            Cause::Start(_) | Cause::Deadline if !self.rules.resumes_level() => Note::NoCatchUp,
            Cause::Automation(source) if source == part => Note::NoCatchUp,
            cause => Note::Overridden(cause.clone()),
        }
    }
}

impl Controller {
    pub fn has_schedules(&self) -> bool {
        self.outputs().any(|output| output.runners.contains_key(&KeyPart::Schedule))
    }

    /// Call this before each `poll`, so that a jump of the clock is noticed.
    pub fn set_wall_clock(&mut self, clock: WallClock) {
        if let WallClock::Trusted(old_zero_ms, old_calendar) = &self.inputs.clock
            && let WallClock::Trusted(new_zero_ms, new_calendar) = &clock
            && old_zero_ms.abs_diff(*new_zero_ms) < CLOCK_STEP_MS
            && old_calendar == new_calendar
        {
            return;
        }

        self.inputs.clock = clock;
        for output in self.outputs_mut() {
            for runner in output.runners.values_mut() {
                runner.is_planned = false;
            }
        }
    }

    /// Brings the readings of this board's own devices up to date, and forgets those that no
    /// automation needs.
    pub(super) fn read_inputs(&mut self) {
        let mut readings = BTreeMap::new();
        for name in self.outputs().flat_map(Output::runner_inputs) {
            if let Some(reading) = self.reading(name) {
                readings.insert(name.clone(), reading);
            }
        }
        self.inputs.readings = readings;
    }

    /// `None`: the device has not been read yet.
    fn reading(&self, name: &DeviceName) -> Option<Reading> {
        if name.board != self.config.board {
            return self.inputs.readings.get(name).copied();
        }

        match self.devices.get(&name.name) {
            Some(device) => device.reading(),
            None => Some(Reading::Unknown),
        }
    }
}
