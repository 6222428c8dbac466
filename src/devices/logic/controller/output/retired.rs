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

use super::Output;
use super::group_override::GroupState;
use super::interlock::group_of;
use super::start_level::start_level;
use crate::controller::common::{Cause, Demand};
use crate::controller::saved::SavedState;
use crate::{DeviceBug, Failure, Interlock, Level, Outcome, OutputRules};

/// The state of an output during its retirement.
#[derive(Clone, Copy, Debug, PartialEq)]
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
    pub(crate) fn is_retired(&self) -> bool {
        self.retired.is_some()
    }

    /// The level for as long as no server controls the output.
    pub(crate) fn safe_level(&self) -> Level {
        start_level(&self.settings, &self.memory(&SavedState::default())).safe
    }

    pub(crate) fn retire(&mut self, now: Duration) {
        if self.is_retired() {
            return;
        }

        let previous = self.to_saved(now).level();
        self.abort_attempt(Failure::Reloading);
        self.replies.respond_to_pulse_waiters(Outcome::Unknown(Failure::Reloading));
        self.cancel_manual_on(Cause::Reload);
        self.rules.end_hold_times(now);

        let level = self.safe_level();
        if level.is_on() {
            self.manual.end_override();
        }

        self.retired = Some(RetiredOutput {
            level,
            saved_level: level.min(previous),
            on_since: self.driver.on_since(),
        });
        self.decisions += 1;
        self.driver.restart_retries();
    }

    /// Tells whether the old definition has nothing left to do.
    pub(crate) fn is_safely_retired(&self) -> bool {
        if !self.is_retired() || self.driver.is_running() {
            return false;
        }

        self.stays_idle()
            || !self.driver.may_differ_from(self.wanted())
            || self.bugs.has(DeviceBug::RetiredWhileOn)
    }

    /// Takes the settings and the driver of `new`, an output that was created from the new config.
    pub(crate) fn redefine(&mut self, new: Output) {
        let reacts_to_outages =
            |settings: &OutputRules| settings.failsafe.and_then(|it| it.after).is_some();
        if !reacts_to_outages(&self.settings) || !reacts_to_outages(&new.settings) {
            self.safety.take_failsafe_from(&new.safety);
        }

        if group_of(self) != group_of(&new) {
            self.interlock.group = GroupState::default();
        }

        let off_since = self.driver.off_since();
        self.driver = new.driver;
        self.driver.join_running_board(off_since);
        self.is_idle = false;
        self.is_virtual = new.is_virtual;
        self.settings = new.settings;

        if self.safety.is_resting() {
            self.start_rest();
        }
        self.review_block();
    }

    /// Lifts a block that the new settings would not have caused.
    fn review_block(&mut self) {
        let still_applies = match self.safety.block() {
            None => return,
            Some(Cause::LongestOn) => {
                self.start_rest();
                !self.safety.is_resting()
            }
            Some(Cause::Interlock(_)) => self.settings.interlock.is_some(),
            Some(_) => !self.settings.catches_up(),
        };

        if !still_applies || self.is_momentary() {
            self.safety.unblock();
        }
    }

    pub(crate) fn end_retirement(&mut self, now: Duration) {
        let Some(retired) = self.retired.take() else { return };

        // The interruption must not give a pump a new `longest-on`.
        if let Some(on_since) = retired.on_since {
            self.safety.count_interrupted_run(self.driver.off_since().saturating_sub(on_since));
            self.start_rest();
        }

        self.cancel_manual_on(Cause::Reload);
        self.manual.fall_back_to(Demand { level: self.level_after(retired), cause: Cause::Reload });
        self.resume_rules(now, false);
        self.decisions += 1;
    }

    /// The level that the output has after its retirement, unless a rule wants a level.
    fn level_after(&self, retired: RetiredOutput) -> Level {
        if self.is_guarded() || self.settings.waits_for_a_reason() {
            Level::OFF
        } else if self.settings.resumes_level() {
            // It stays on only if that is safe by both definitions.
            retired.level.min(self.settings.safe_level())
        } else {
            self.settings.initial
        }
    }

    /// Tells whether a reload has set the level, and no command has taken effect since the start.
    pub(crate) fn is_only_reloaded(&self) -> bool {
        (self.is_retired() || self.manual.base().cause == Cause::Reload) && !self.is_commanded()
    }

    /// The members of an interlock share its pause, so editing one changes it for all.
    pub(crate) fn update_in_place(&mut self, interlock: Option<&Interlock>) {
        if let Some((own, new)) = self.settings.interlock.as_mut().zip(interlock) {
            own.pause = new.pause;
        }
        if self.bugs.has(DeviceBug::ReloadDrivesAll) {
            self.driver.request_repeat();
        }
    }

    /// Prepares an output that a reload has added.
    pub(crate) fn join_running_board(&mut self, now: Duration) {
        self.driver.join_running_board(now);
        self.manual.prolong_restored_off(now);
        self.cancel_return();
        // A reload is no command, so it does not postpone the failsafe.
        self.safety.postpone_failsafe(Duration::ZERO);
        // As a decision, the initial level is saved, and outranks the stale state from now on.
        self.decisions += 1;
    }
}
