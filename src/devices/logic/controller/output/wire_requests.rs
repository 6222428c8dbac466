//! Passes the state of an input to one wire of an output, and acts on the wire's request.
//!
//! A follow or hold wire is a rule, so its new level goes to `rule_changes`. A toggle or set wire
//! gives a command. `rule_changes` also defines when a change is fresh.

use std::time::Duration;

use super::Output;
use crate::controller::common::{Cause, Deadlines, Observation, Origin, Timing};
use crate::controller::conditions::Readings;
use crate::controller::rules::{RuleChange, WireRequest};
use crate::{Action, DeviceBug, Failure, KeyPart, Level};

impl Output {
    /// Passes the state of an input to the wire in this key. `None`: the state is unknown.
    /// `is_overtaken`: a press in it is older than the last command, and so must not switch on.
    /// Returns whether the wire has given a command.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        part: &KeyPart,
        observation: Option<Observation>,
        timing: Timing,
        is_overtaken: bool,
        inputs: &Readings,
    ) -> bool {
        // A condition may have changed since the last poll. The next poll schedules the wakeups.
        self.evaluate_limit(inputs, &mut Deadlines::new(now));

        let request = self.rules.observe(now, part, observation, timing, inputs);
        let Some(member) = self.rules.get(part) else { return false };
        let cause = member.cause(part);
        let may_switch_on = member.conditions().trust().may_switch_on() && !is_overtaken;

        let (level, origin) = match request {
            Some(WireRequest::Level(level, origin)) => {
                let change = RuleChange { part: part.clone(), level, origin };
                let ends_hold = self.rules.ends_hold(&change) && self.rules.active_hold().is_none();
                self.apply_changes(now, vec![change], inputs.clock());

                // The rule that takes over ties with the changes from the same snapshot.
                if ends_hold && timing == Timing::Late && self.settings.resumes_level() {
                    self.rules.repeat_source();
                }
                return false;
            }
            Some(WireRequest::Set(level, origin)) => (level, origin),
            Some(WireRequest::Toggle(origin)) => (Level::from(!self.wanted().is_on()), origin),
            None => return false,
        };
        if level.is_on() && !may_switch_on {
            return false;
        }

        self.press(now, level, cause, origin);
        !self.bugs.has(DeviceBug::PressIsNoCommand)
    }

    /// Executes the command of a toggle or set wire. Nobody waits for it, so it needs no attempt.
    fn press(&mut self, now: Duration, level: Level, cause: Cause, origin: Origin) {
        if self.is_retired() {
            return;
        }

        let is_by_person = origin == Origin::Live;
        if self.manual.lasting_off().is_some() && !(level.is_on() && is_by_person) {
            if !level.is_on() {
                self.cancel_return();
            }
            return;
        }

        let is_too_late = !self.is_fresh(origin) && !self.settings.resumes_level();
        if level.is_on() && (self.is_limit_tripped() || self.safety.is_resting() || is_too_late) {
            return;
        }

        if self.is_momentary() {
            if level.is_on() && self.may_switch_at() <= now {
                self.start_command(now, Action::Pulse, cause, None);
            }
            return;
        }

        self.abort_attempt(Failure::Overridden { by: cause.name() });
        self.adopt_command(now, Action::Level(level), cause);
        if is_by_person {
            self.record_press(now);
            self.admit_fresh_command(Action::Level(level));
        }
    }
}
