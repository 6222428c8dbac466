//! One running automation of an output: its conditions and its runner.
//!
//! An automation is a rule, which wants a level now, or a *button*, which only gives commands.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::Revision;

use super::alarm::Alarm;
use super::legacy::translate;
use super::rule_runner::{Progress, RuleRunner};
use super::wire_runner::{WireRequest, WireRunner};
use crate::controller::common::{Cause, Deadlines, Note, Observation, Origin, Timing};
use crate::controller::conditions::{ConditionList, Owner, Readings, Truth, WallClock};
use crate::controller::driver::DriverState;
use crate::controller::saved::SavedState;
use crate::{
    Automation, ConditionTimer, DeviceName, Form, IfUnknown, KeyPart, Level, RuleCondition,
    Trigger, Trust,
};

/// A rule's new level. A new press counts too, even if the level stays the same.
#[derive(Clone, Debug)]
pub(crate) struct RuleChange {
    pub(crate) part: KeyPart,
    pub(crate) level: Level,
    pub(crate) origin: Origin,
}

#[derive(Clone, Debug, PartialEq)]
enum Runner {
    /// A wire acts on each edge of its input. `wires` explains why.
    Wire(WireRunner),
    /// Any other rule depends only on its conditions.
    Rule(RuleRunner),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RunningAutomation {
    /// The mod revision of its key.
    pub(super) revision: Revision,
    form: Form,
    conditions: ConditionList,
    runner: Runner,
    /// The trust in its level, which follows from the trust in its inputs.
    trust: Trust,
    /// `None` unless it belongs to an alert switch.
    alarm: Option<Alarm>,
}

impl RunningAutomation {
    /// `is_requested`: a client has just created it.
    pub(super) fn new(
        part: &KeyPart,
        definition: &Automation,
        is_requested: bool,
    ) -> RunningAutomation {
        let mut conditions = ConditionList::default();
        let runner = if let Form::Wire(wire) = definition.form {
            conditions.replace(&definition.conditions);
            Runner::Wire(WireRunner::new(wire, conditions.truth()))
        } else {
            let (settings, translated) = translate(part, definition).expect("it is no wire");
            conditions.replace(&translated);
            Runner::Rule(RuleRunner::new(settings, is_requested))
        };
        RunningAutomation {
            revision: Revision::default(),
            form: definition.form.clone(),
            conditions,
            runner,
            trust: Trust::Unread,
            alarm: None,
        }
    }

    /// Applies an edit. The rule keeps its level until it has been evaluated again.
    pub(super) fn edit(&mut self, part: &KeyPart, definition: &Automation, is_requested: bool) {
        // A raised alarm has not waited for a time that the edit introduces.
        let has_new_time =
            !for_times(&definition.conditions).eq(for_times(self.written_conditions()));
        let alarm = self.alarm.map(|alarm| if has_new_time { Alarm::Clear } else { alarm });

        match (&mut self.runner, &definition.form, translate(part, definition)) {
            (Runner::Wire(runner), Form::Wire(wire), _) => {
                runner.edit(*wire);
                self.conditions.replace(&definition.conditions);
            }
            (Runner::Rule(runner), form, Some((settings, conditions))) => {
                self.conditions.replace(&conditions);
                runner.edit(settings, *form != self.form, is_requested);
            }
            _ => *self = RunningAutomation::new(part, definition, is_requested),
        }
        self.form = definition.form.clone();
        self.alarm = alarm;
    }

    /// Continues under this key, because the input that its key names has been renamed.
    pub(super) fn move_to(&mut self, part: &KeyPart) {
        if let Runner::Wire(runner) = &mut self.runner {
            runner.forget_presses();
            return;
        }

        let was_true = self.conditions.was_first_true();
        let conditions = self.written_conditions().cloned().collect();
        let definition = Automation { form: self.form.clone(), conditions, is_paused: false };
        self.edit(part, &definition, false);
        self.conditions.set_first_hysteresis(was_true);
    }

    /// Tells whether it can change to "on" after a restart without any change of its inputs.
    pub(crate) fn starts_by_timer(&self) -> bool {
        for_times(self.conditions.iter()).next().is_some()
    }

    pub(super) fn alarm_mut(&mut self) -> &mut Option<Alarm> {
        &mut self.alarm
    }

    pub(super) fn is_raised(&self) -> bool {
        self.alarm.is_some_and(Alarm::is_raised)
    }

    fn evaluate_conditions(&mut self, inputs: &Readings, timer: &mut Deadlines) -> Truth {
        let if_counting = self.alarm.map_or(Truth::False, Alarm::if_counting);
        self.conditions.evaluate(inputs, Owner::Rule { if_counting }, timer)
    }

    pub(super) fn wire(&self) -> Option<&WireRunner> {
        if let Runner::Wire(runner) = &self.runner { Some(runner) } else { None }
    }

    pub(super) fn is_rule(&self) -> bool {
        self.wire().is_none_or(WireRunner::is_rule)
    }

    pub(crate) fn is_value_rule(&self) -> bool {
        matches!(&self.runner, Runner::Rule(runner) if runner.is_value_rule(&self.conditions))
    }

    pub(crate) fn hold_time(&self) -> Option<Duration> {
        if let Trigger::Hold(time) = self.wire()?.trigger() { Some(time) } else { None }
    }

    /// The wire, if it follows its input without conditions.
    pub(crate) fn plain_follow_wire(&self) -> Option<&WireRunner> {
        self.wire()
            .filter(|runner| runner.trigger() == Trigger::Follow && self.conditions.is_empty())
    }

    /// Tells whether its "on" must end when Solder stops. Only a plain wire from an input is like
    /// a wall switch, whose lamp should stay on, unless it goes off without its input.
    pub(crate) fn needs_process(&self) -> bool {
        self.plain_follow_wire().is_none_or(|runner| {
            runner.follows_output() || runner.if_unknown() == Some(IfUnknown::Off)
        })
    }

    pub(crate) fn level(&self) -> Option<Level> {
        match &self.runner {
            Runner::Wire(runner) => runner.last_level(),
            Runner::Rule(runner) => runner.last_level(),
        }
    }

    pub(crate) fn wants_on(&self) -> bool {
        self.level().is_some_and(Level::is_on)
    }

    /// Tells whether it is a rule that lacks one of its inputs. Wires do not count.
    pub(super) fn is_falling_back(&self) -> bool {
        matches!(&self.runner, Runner::Rule(runner) if !runner.was_known())
    }

    /// How long the output must have been on before this rule switches it off. A failed sensor and
    /// a condition do not wait.
    pub(super) fn min_on(&self) -> Duration {
        match &self.runner {
            Runner::Rule(runner) if runner.was_known() && self.conditions.are_others_true() => {
                runner.settings().min_on
            }
            _ => Duration::ZERO,
        }
    }

    /// The cause of its levels, if it is stored in this key.
    pub(crate) fn cause(&self, part: &KeyPart) -> Cause {
        match (self.wire(), part.input()) {
            (Some(_), Some(input)) => Cause::Wire(input.clone()),
            _ => Cause::Automation(part.clone()),
        }
    }

    /// Records whether a command is newer than what the rule has yet to find out.
    pub(crate) fn set_overridden(&mut self, is_overridden: bool) {
        match &mut self.runner {
            Runner::Wire(runner) => runner.set_overridden(is_overridden),
            Runner::Rule(runner) => runner.set_overridden(is_overridden),
        }
    }

    /// Evaluates the conditions and the rule, and adds the results to `changes`.
    pub(crate) fn poll(
        &mut self,
        part: &KeyPart,
        inputs: &Readings,
        driver: &DriverState,
        timer: &mut Deadlines,
        changes: &mut Vec<RuleChange>,
    ) {
        let previous = self.conditions.truth();
        let truth = self.evaluate_conditions(inputs, timer);
        let is_late = self.conditions.is_late();
        let change = |(level, origin)| RuleChange { part: part.clone(), level, origin };

        match &mut self.runner {
            Runner::Wire(runner) => {
                changes.extend(runner.set_conditions(timer.now(), truth, is_late).map(change));
                changes.extend(std::iter::from_fn(|| runner.poll(timer)).map(change));
            }
            Runner::Rule(runner) => {
                if is_late && truth != previous {
                    runner.mark_late();
                }
                changes.extend(runner.poll(&self.conditions, inputs, driver, timer).map(change));
            }
        }
        self.update_trust(part, inputs);

        let wants_on = self.wants_on();
        if let Some(alarm) = &mut self.alarm {
            alarm.update(&self.conditions, wants_on);
        }
    }

    pub(crate) fn update_trust(&mut self, part: &KeyPart, inputs: &Readings) {
        self.trust = self.conditions.trust();
        if let Some((runner, input)) = self.wire().zip(part.input()) {
            let conditions = (self.trust, self.conditions.truth() == Truth::False);
            self.trust = Trust::of_terms([(inputs.trust(input), runner.is_released()), conditions]);
        }

        let has_lost_input = matches!(self.trust, Trust::Stale | Trust::Unknown);
        if has_lost_input && self.is_on_if_unknown() && self.wants_on() {
            self.trust = Trust::Assumed;
        }
    }

    fn is_on_if_unknown(&self) -> bool {
        match &self.runner {
            Runner::Wire(runner) => runner.if_unknown() == Some(IfUnknown::On),
            Runner::Rule(runner) => runner.settings().options.if_unknown == IfUnknown::On,
        }
    }

    /// Tells whether it waits for its own `min-on` or `min-off`.
    pub(super) fn is_delaying_change(&self) -> bool {
        let Runner::Rule(runner) = &self.runner else { return false };
        matches!(runner.progress().note, Some(Note::MinOn | Note::MinOff))
    }

    /// Tells whether it may switch on an output that is off. Its level must not be only a memory
    /// from before the restart, and its inputs must be current.
    pub(crate) fn may_switch_on(&self) -> bool {
        match &self.runner {
            _ if self.conditions.truth() == Truth::Unread => false,
            _ if matches!(self.trust, Trust::Overdue | Trust::Stale | Trust::Unknown) => false,
            Runner::Wire(runner) => !runner.awaits_input(),
            Runner::Rule(runner) => runner.progress().wants.is_some(),
        }
    }

    pub(crate) fn progress(&self, part: &KeyPart) -> Progress {
        let mut progress = match &self.runner {
            Runner::Rule(runner) => runner.progress().clone(),
            Runner::Wire(runner) => {
                let unknown_input = part.input().filter(|_| runner.is_input_unknown());
                let note =
                    self.conditions.note().or(unknown_input.cloned().map(Note::UnknownInput));
                Progress { wants: runner.last_level(), until: String::new(), note }
            }
        };

        if progress.note.is_none() && matches!(self.trust, Trust::Overdue | Trust::Stale) {
            let condition_note = self.conditions.note().filter(|_| self.wire().is_some());
            let input = self.inputs(part).next();
            progress.note = condition_note.or(input.cloned().map(Note::StaleInput));
        }
        progress
    }

    /// The output goes off because Solder stops, so "on" is a change after the restart.
    /// `is_source`: the result of the rules comes from this rule.
    pub(crate) fn interrupt(&mut self, is_source: bool) {
        if self.wants_on() && (is_source || self.needs_process()) {
            match &mut self.runner {
                Runner::Wire(runner) => runner.interrupt(),
                Runner::Rule(runner) => runner.interrupt(),
            }
        }
    }

    /// Adds its state to `saved`. If the output goes off with the process (`saved.timed`), this is
    /// the state after `interrupt`.
    pub(crate) fn save(&self, part: &KeyPart, is_source: bool, saved: &mut SavedState) {
        let id = part.automation_id();
        self.conditions.save(&id, &mut saved.conditions);
        if self.is_raised() {
            saved.raised.insert(id.clone());
        }

        if let Some(level) = self.level() {
            let is_interrupted = saved.timed && (is_source || self.needs_process());
            saved.set_rule_level(&id, if is_interrupted { Level::OFF } else { level });
        }
        if let Runner::Rule(runner) = &self.runner {
            runner.save(&id, &self.conditions, saved);
        }
    }

    /// Continues from the state before a restart. `resumes`: the output resumes its level.
    pub(crate) fn restore(&mut self, part: &KeyPart, saved: &SavedState, resumes: bool) {
        let id = part.automation_id();
        self.conditions.restore(&id, &saved.conditions);
        if let Some(alarm) = &mut self.alarm {
            alarm.restore(&id, saved);
        }

        match &mut self.runner {
            Runner::Wire(runner) => runner.restore(&id, saved, resumes),
            Runner::Rule(runner) => runner.restore(&id, saved, resumes, &mut self.conditions),
        }
    }

    pub(super) fn form(&self) -> &Form {
        &self.form
    }

    pub(super) fn has_definition(&self, definition: &Automation) -> bool {
        self.form == definition.form && self.written_conditions().eq(&definition.conditions)
    }

    /// The conditions after `while`.
    fn written_conditions(&self) -> impl Iterator<Item = &RuleCondition> {
        let has_main_condition =
            matches!(&self.runner, Runner::Rule(runner) if runner.settings().has_main_condition);
        self.conditions.iter().skip(has_main_condition.into())
    }

    /// The devices that it reads, if it is stored in this key.
    pub(crate) fn inputs<'a>(&'a self, part: &'a KeyPart) -> impl Iterator<Item = &'a DeviceName> {
        part.input().into_iter().chain(self.written_conditions().flat_map(RuleCondition::devices))
    }

    pub(crate) fn conditions(&self) -> &ConditionList {
        &self.conditions
    }

    pub(crate) fn trust(&self) -> Trust {
        self.trust
    }

    /// How long the output must have been off before this rule switches it on.
    pub(super) fn min_off(&self) -> Duration {
        match &self.runner {
            Runner::Rule(runner) => runner.settings().min_off,
            Runner::Wire(_) => Duration::ZERO,
        }
    }

    pub(super) fn repeat_level(&mut self) {
        if let Runner::Rule(runner) = &mut self.runner {
            runner.repeat_level();
        }
    }

    pub(super) fn end_hold_time(&mut self, now: Duration) {
        if let Runner::Wire(runner) = &mut self.runner {
            runner.end_hold_time(now);
        }
    }

    pub(crate) fn mark_cycles(&mut self, dependents: &BTreeSet<DeviceName>) {
        self.conditions.mark_cycles(dependents);
    }

    /// Tells whether a change to "on" may pulse a momentary output, and records that pulse.
    pub(crate) fn claim_pulse(&mut self, now: Duration, origin: Origin, clock: &WallClock) -> bool {
        // A press has its own age, so only its conditions need to be current.
        let trust = if origin == Origin::Live { self.conditions.trust() } else { self.trust };
        match &mut self.runner {
            _ if !trust.may_switch_on() => false,
            Runner::Rule(runner) => runner.claim_pulse(now, &self.conditions, clock),
            Runner::Wire(_) => true,
        }
    }

    /// Passes the state of its input to a wire. The next poll schedules the wakeups.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        part: &KeyPart,
        observation: Option<Observation>,
        timing: Timing,
        inputs: &Readings,
    ) -> Option<WireRequest> {
        self.wire()?;
        let truth = self.evaluate_conditions(inputs, &mut Deadlines::new(now));
        let Runner::Wire(runner) = &mut self.runner else { return None };
        let request = runner.observe(now, observation, timing, truth);
        self.update_trust(part, inputs);
        request
    }
}

/// The time of each `for` in these conditions.
fn for_times<'a>(
    conditions: impl IntoIterator<Item = &'a RuleCondition>,
) -> impl Iterator<Item = Duration> {
    conditions.into_iter().filter_map(|condition| match condition.timer {
        Some(ConditionTimer::For(time)) => Some(time),
        _ => None,
    })
}
