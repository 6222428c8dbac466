//! One running automation of an output, with its conditions (`gates`).
//!
//! Thresholds, schedules, follow wires and hold wires are *rules*: each wants a level now. Toggle
//! and set wires are not, because they only give commands.

use std::time::Duration;

use super::cause::Cause;
use super::driver::DriverState;
use super::gates::{Gates, Owner, Truth};
use super::observation::Origin;
use super::readings::AutomationInputs;
use super::runner::{AutomationRunner, Progress};
use super::saved::SavedState;
use super::status::Note;
use super::timer::Deadlines;
use super::wire::WireRunner;
use crate::{Automation, IfUnknown, KeyPart, Level, Rule, Trigger, Trust};

/// A rule's new level. A new press counts too, even if the level stays the same.
#[derive(Clone, Debug)]
pub(super) struct RuleChange {
    pub(super) part: KeyPart,
    pub(super) level: Level,
    pub(super) origin: Origin,
}

#[derive(Clone, Debug)]
pub(super) enum Runner {
    /// A wire acts on each edge of its input.
    Wire(WireRunner),
    /// A threshold or a schedule is evaluated in each poll.
    Polled(AutomationRunner),
}

#[derive(Clone, Debug)]
pub(super) struct RunningAutomation {
    pub(super) definition: Automation,
    pub(super) gates: Gates,
    pub(super) runner: Runner,
    /// The trust in its level, which follows from the trust in its inputs.
    pub(super) trust: Trust,
}

impl RunningAutomation {
    /// `is_requested`: a client has just created it.
    pub(super) fn new(definition: Automation, is_requested: bool) -> RunningAutomation {
        let mut gates = Gates::default();
        gates.replace(&definition.gates);

        let runner = match &definition.rule {
            Rule::Wire(wire) => Runner::Wire(WireRunner::new(*wire, gates.truth())),
            rule => Runner::Polled(AutomationRunner::new(rule.clone(), is_requested)),
        };
        RunningAutomation { definition, gates, runner, trust: Trust::Unread }
    }

    /// Applies an edit. The rule keeps its level until it has been evaluated again.
    pub(super) fn edit(&mut self, definition: Automation, is_requested: bool) {
        match (&mut self.runner, &definition.rule) {
            (Runner::Wire(runner), Rule::Wire(wire)) => runner.edit(*wire),
            (Runner::Polled(runner), Rule::Threshold(_) | Rule::Schedule(_)) => {
                runner.edit(&definition.rule, is_requested);
            }
            _ => *self = RunningAutomation::new(definition.clone(), is_requested),
        }

        self.gates.replace(&definition.gates);
        self.definition = definition;
    }

    pub(super) fn wire(&self) -> Option<&WireRunner> {
        if let Runner::Wire(runner) = &self.runner { Some(runner) } else { None }
    }

    pub(super) fn is_rule(&self) -> bool {
        self.wire().is_none_or(WireRunner::is_rule)
    }

    pub(super) fn is_threshold(&self) -> bool {
        matches!(self.definition.rule, Rule::Threshold(_))
    }

    pub(super) fn hold_time(&self) -> Option<Duration> {
        if let Trigger::Hold(time) = self.wire()?.wire.trigger { Some(time) } else { None }
    }

    /// The wire, if it follows its input without conditions.
    pub(super) fn plain_follow_wire(&self) -> Option<&WireRunner> {
        self.wire().filter(|runner| runner.wire.trigger == Trigger::Follow && self.gates.is_empty())
    }

    /// Tells whether its "on" must end when Solder stops. Only a plain wire from an input is like
    /// a wall switch, whose lamp should stay on.
    pub(super) fn needs_process(&self) -> bool {
        self.plain_follow_wire().is_none_or(|runner| runner.follows_output)
    }

    pub(super) fn level(&self) -> Option<Level> {
        match &self.runner {
            Runner::Wire(runner) => runner.last_level,
            Runner::Polled(runner) => runner.last_level.map(Level::from),
        }
    }

    pub(super) fn wants_on(&self) -> bool {
        self.level().is_some_and(Level::is_on)
    }

    /// Tells whether it is a threshold or a schedule that lacks one of its inputs.
    pub(super) fn is_falling_back(&self) -> bool {
        matches!(&self.runner, Runner::Polled(runner) if !runner.was_known)
    }

    /// How long the output must have been on before this rule switches it off. A failed sensor and
    /// a condition do not wait.
    pub(super) fn min_on(&self) -> Duration {
        let is_forced_off = self.is_falling_back() || self.gates.truth() != Truth::True;
        match &self.definition.rule {
            Rule::Threshold(threshold) if !is_forced_off => threshold.min_on,
            _ => Duration::ZERO,
        }
    }

    /// The cause of its levels, if it is stored in this key.
    pub(super) fn cause(&self, part: &KeyPart) -> Cause {
        match (self.wire(), part.input()) {
            (Some(_), Some(input)) => Cause::Wire(input.clone()),
            _ => Cause::Automation(part.clone()),
        }
    }

    /// Records whether a command is newer than what the rule has yet to find out.
    pub(super) fn set_overridden(&mut self, is_overridden: bool) {
        match &mut self.runner {
            Runner::Wire(runner) => runner.is_overridden = is_overridden,
            Runner::Polled(runner) => runner.is_overridden = is_overridden,
        }
    }

    /// Evaluates the gates and the rule, and adds the results to `changes`.
    pub(super) fn poll(
        &mut self,
        part: &KeyPart,
        inputs: &AutomationInputs,
        driver: &DriverState,
        timer: &mut Deadlines,
        changes: &mut Vec<RuleChange>,
    ) {
        let previous = self.gates.truth();
        let truth = self.gates.evaluate(inputs, Owner::Rule, timer);
        let is_late = self.gates.is_late;
        let change = |(level, origin)| RuleChange { part: part.clone(), level, origin };

        match &mut self.runner {
            Runner::Wire(runner) => {
                changes.extend(runner.set_gate(timer.now, truth, is_late).map(change));
                changes.extend(std::iter::from_fn(|| runner.poll(timer)).map(change));
            }
            Runner::Polled(runner) => {
                if is_late && truth != previous {
                    runner.was_known = false;
                }
                changes.extend(runner.poll(part, &self.gates, inputs, driver, timer).map(change));
            }
        }
        self.update_trust(part, inputs);
    }

    pub(super) fn update_trust(&mut self, part: &KeyPart, inputs: &AutomationInputs) {
        let input_trust = part.input().map_or(inputs.clock.trust(), |input| inputs.trust(input));
        let is_input_off = match &self.runner {
            Runner::Wire(runner) => runner.is_released(),
            Runner::Polled(runner) => !runner.rule_result,
        };
        let is_gate_closed = self.gates.truth() == Truth::False;
        self.trust =
            Trust::of_terms([(input_trust, is_input_off), (self.gates.trust(), is_gate_closed)]);

        let has_lost_input = matches!(self.trust, Trust::Stale | Trust::Unknown);
        if has_lost_input && self.is_on_if_unknown() && self.wants_on() {
            self.trust = Trust::Assumed;
        }
    }

    fn is_on_if_unknown(&self) -> bool {
        match &self.definition.rule {
            Rule::Wire(wire) => wire.if_unknown == Some(IfUnknown::On),
            Rule::Threshold(threshold) => threshold.if_unknown == IfUnknown::On,
            Rule::Schedule(_) => false,
        }
    }

    /// Tells whether a threshold waits for its `min-on` or `min-off`.
    pub(super) fn is_delaying_change(&self) -> bool {
        let Runner::Polled(runner) = &self.runner else { return false };
        matches!(runner.progress.note, Some(Note::MinOn | Note::MinOff))
    }

    /// Tells whether it may switch on an output that is off. Its level must not be only a memory
    /// from before the restart, its inputs must be current, and `min-off` must have passed.
    pub(super) fn may_switch_on(&self, driver: &DriverState, timer: &mut Deadlines) -> bool {
        match &self.runner {
            _ if self.gates.truth() == Truth::Unread => false,
            _ if matches!(self.trust, Trust::Overdue | Trust::Stale | Trust::Unknown) => false,
            Runner::Wire(runner) => !runner.awaits_input,
            Runner::Polled(runner) => {
                runner.progress.wants.is_some() && !runner.awaits_minimum_time(true, driver, timer)
            }
        }
    }

    pub(super) fn progress(&self, part: &KeyPart) -> Progress {
        let mut progress = match &self.runner {
            Runner::Polled(runner) => runner.progress.clone(),
            Runner::Wire(runner) => {
                let unknown_input = part.input().filter(|_| runner.is_input_unknown);
                let note = self.gates.note().or(unknown_input.cloned().map(Note::UnknownInput));
                Progress { wants: runner.last_level, until: String::new(), note }
            }
        };

        if progress.note.is_none() && matches!(self.trust, Trust::Overdue | Trust::Stale) {
            progress.note = self.gates.note().or(part.input().cloned().map(Note::StaleInput));
        }
        progress
    }

    /// The output goes off because Solder stops, so "on" is a change after the restart.
    pub(super) fn interrupt(&mut self) {
        if self.wants_on() && self.needs_process() {
            match &mut self.runner {
                Runner::Wire(runner) => runner.last_level = Some(Level::OFF),
                Runner::Polled(runner) => runner.last_level = Some(false),
            }
        }
    }

    /// Adds its state to `saved`. If the output goes off with the process (`saved.timed`), this is
    /// the state after `interrupt`.
    pub(super) fn save(&self, part: &KeyPart, saved: &mut SavedState) {
        let id = part.automation_id();
        self.gates.save(&id, &mut saved.gates);

        if let Some(level) = self.level() {
            let is_interrupted = saved.timed && self.needs_process();
            saved.set_rule_level(&id, if is_interrupted { Level::OFF } else { level });
        }
        if let Runner::Polled(runner) = &self.runner {
            runner.save(&id, saved);
        }
    }

    /// Continues from the state before a restart. `resumes`: the output resumes its level.
    pub(super) fn restore(&mut self, part: &KeyPart, saved: &SavedState, resumes: bool) {
        let id = part.automation_id();
        self.gates.restore(&id, &saved.gates);

        match &mut self.runner {
            Runner::Wire(runner) => runner.restore(&id, saved, resumes),
            Runner::Polled(runner) => runner.restore(&id, saved, resumes),
        }
    }
}
