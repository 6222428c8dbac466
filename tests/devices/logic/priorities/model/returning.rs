//! How the model of one output predicts the level after `off for`.
//!
//! Without rules, the output *returns* to a lasting "on" that the command has interrupted. What
//! would have cancelled that "on" cancels the return, and `longest-on` counts the runs before and
//! after the interruption together. A [`Fact`] is `Yes`, `No`, or `Maybe` if it depends on a race.

use std::time::Duration;

use solder_device_logic::{Action, Level};

use super::Model;
use crate::priorities::commands::Candidate;
use crate::priorities::logic::{Fact, Maybe, No, Yes};
use crate::priorities::view::{OnTime, View};

impl Model {
    /// `cancels_on` is whether a limit or a safety setting ends a command for "on".
    pub(super) fn update_returns(&mut self, have_rules_changed: Fact, cancels_on: Fact) {
        for index in 0..self.commands.candidates.len() {
            let interrupted = self.level_before(index);
            let command = &mut self.commands.candidates[index];
            if !matches!(command.action, Action::Timed(Level::OFF, _)) {
                continue;
            }

            // Rules take the place of the return. Once that has happened, it is a plain command.
            let mut is_cancelled = cancels_on;
            if !self.rules.is_empty() {
                let has_ended = have_rules_changed.or(command.is_active == Yes);
                is_cancelled = is_cancelled.or(has_ended.at_least_maybe());
            }

            // A pending command may have started at any time since it was sent, or start now.
            let earlier = command.return_level.unwrap_or(interrupted).and(!is_cancelled);
            let returns_on =
                if command.is_pending() { earlier.same_or_maybe(interrupted) } else { earlier };
            command.return_level = Some(returns_on);
            command.may_have_returned |= returns_on != No;
        }
    }

    /// Returns whether the candidate at `index` interrupts a lasting "on" if it starts now.
    fn level_before(&self, index: usize) -> Fact {
        let others = self.commands.candidates.iter().enumerate().filter(|(it, _)| *it != index);
        let levels = others.map(|(_, other)| other.is_lasting_on().or(self.level_without_rules));
        let is_on = levels.reduce(Fact::same_or_maybe).unwrap_or(Maybe);

        let fails_off = !self.safety.safe_level().is_on();
        is_on.and(self.rules.is_empty()).and(!self.is_in_failsafe.and(fails_off))
    }

    /// After a restart, the output returns only if it would have restored its level. Call this
    /// before the restart is applied to the commands.
    pub(super) fn restart_returns(&mut self, view: &View) {
        let restores_level = !self.has_time_limit_or_interlock();
        for command in self.commands.candidates.iter_mut().filter(|it| it.may_have_returned) {
            // The board may have lost a change at or after the end, or one that an edit has made.
            let is_saved = command.is_active == Yes
                && !command.is_pending()
                && command.returns_on() == Yes
                && !view.is_limit_in_doubt
                && !view.has_had_rules;

            let level = if is_saved { view.limit().is_none().into() } else { Maybe };
            command.return_level = Some(level.and(restores_level));
        }
    }

    /// Returns how much of `longest-on` a run has used if it starts now.
    pub(crate) fn on_time_before_return(&self, view: &View) -> OnTime {
        let candidates = &self.commands.candidates;
        let Some((ended_at, used)) = view.last_run else { return OnTime::default() };
        if candidates.iter().all(|command| command.returns_on() == No) {
            return OnTime::default();
        }

        let has_ended_run = |it: &Candidate| it.returns_on() == Yes && it.sent_at <= ended_at;
        let min = if candidates.iter().all(has_ended_run) { used.min } else { Duration::ZERO };
        OnTime { min, max: used.max }
    }

    /// Returns the name of the count for a level that follows an `off for`.
    pub(super) fn return_coverage(&self, view: &View, is_on: Fact) -> Option<&'static str> {
        let [command] = &self.commands.candidates[..] else { return None };
        if !command.may_have_returned || command.is_active != No {
            return None;
        }

        if is_on == Yes && command.returns_on() == Yes {
            (command.sent_at < view.started_at).then_some("return after a restart")
        } else {
            (is_on == No && command.returns_on() == No).then_some("cancelled return")
        }
    }
}
