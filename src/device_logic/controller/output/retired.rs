//! Takes one output through a reload: `retire`, then `redefine` unless the reload is cancelled, and
//! then `end_retirement`.
//!
//! A retired output is held at its safe level. Its commands and timers end, but it keeps everything
//! that holds it off: its limit, `off for`, `off keep`, a block, a rest and `min-off`. Its rules
//! keep reading their inputs. Afterwards they may [catch up](crate#terms) only if they could after
//! a restart. The output also keeps its interlock pause, and the used part of `longest-on`.
//!
//! `bugs` enables deliberate faults for tests.

use std::time::Duration;

use solder_base::types::Bug;

use super::cause::Cause;
use super::decision::Demand;
use super::output::Output;
use super::rule::Runner;
use super::saved::SavedState;
use super::start_level::start_level;
use crate::{Failure, Level, Outcome, OutputRules};

/// The state of an output during its retirement.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetiredOutput {
    /// The safe level according to the old definition.
    pub(super) level: Level,
    /// The level to restore if the process dies now. The next start may have the new definition,
    /// so it must not resume an "on" that only the old failsafe has asked for.
    pub(super) saved_level: Level,
    /// When the run began that the retirement has interrupted.
    on_since: Option<Duration>,
}

impl Output {
    pub(super) fn is_retired(&self) -> bool {
        self.safety.retired.is_some()
    }

    /// The level for as long as no server controls the output.
    pub(super) fn safe_level(&self) -> Level {
        start_level(&self.rules, &self.memory(&SavedState::default())).safe
    }

    pub(super) fn retire(&mut self, now: Duration) {
        if self.is_retired() {
            return;
        }

        let previous = self.to_saved(now).level();
        self.abort_attempt(Failure::Reloading);
        self.replies.answer_pulse_waiters(Outcome::Unknown(Failure::Reloading));
        self.cancel_manual_on(Cause::Reload);
        for member in self.automations.members.values_mut() {
            if let Runner::Wire(runner) = &mut member.runner {
                runner.end_hold_time(now);
            }
        }

        let level = self.safe_level();
        if level.is_on() {
            self.manual.current = None;
        }

        self.safety.retired = Some(RetiredOutput {
            level,
            saved_level: level.min(previous),
            on_since: self.driver.on_since,
        });
        self.decisions += 1;
        self.driver.restart_retries();
    }

    /// Tells whether the old definition has nothing left to do.
    pub(super) fn is_safely_retired(&self) -> bool {
        if !self.is_retired() || self.driver.running.is_some() {
            return false;
        }

        self.stays_idle()
            || !self.driver.may_differ_from(self.wanted())
            || self.bugs.has(Bug::RetiredWhileOn)
    }

    /// Takes the settings and the driver of `new`, an output that was created from the new config.
    pub(super) fn redefine(&mut self, new: Output) {
        let reacts_to_outages =
            |rules: &OutputRules| rules.failsafe.and_then(|it| it.after).is_some();
        if !reacts_to_outages(&self.rules) || !reacts_to_outages(&new.rules) {
            self.safety.failsafe = new.safety.failsafe;
        }

        let off_since = self.driver.off_since;
        self.driver = new.driver;
        self.driver.join_running_board(off_since);
        self.is_idle = false;
        self.rules = new.rules;

        if self.safety.is_resting {
            self.start_rest();
        }
        self.review_block();
    }

    /// Lifts a block that the new settings would not have caused.
    fn review_block(&mut self) {
        let still_applies = match self.safety.block {
            None => return,
            Some(Cause::LongestOn) => {
                self.start_rest();
                !self.safety.is_resting
            }
            Some(Cause::Interlock(_)) => self.rules.interlock.is_some(),
            Some(_) => !self.rules.catches_up(),
        };

        if !still_applies || self.is_momentary() {
            self.safety.block = None;
        }
    }

    pub(super) fn end_retirement(&mut self, now: Duration) {
        let Some(retired) = self.safety.retired.take() else { return };

        // The interruption must not give a pump a new `longest-on`.
        if let Some(on_since) = retired.on_since {
            self.safety.interrupted_on_time += self.driver.off_since.saturating_sub(on_since);
            self.start_rest();
        }

        self.cancel_manual_on(Cause::Reload);
        self.manual.base = Demand { level: self.level_after(retired), cause: Cause::Reload };
        self.resume_rules(now, false);
        self.decisions += 1;
    }

    /// The level that the output has after its retirement, unless a rule has an opinion.
    fn level_after(&self, retired: RetiredOutput) -> Level {
        if self.is_guarded() || self.rules.longest_on.is_some() {
            Level::OFF
        } else if self.rules.resumes_level() {
            // It stays on only if that is safe by both definitions.
            retired.level.min(self.rules.safe_level())
        } else {
            self.rules.initial
        }
    }
}
