//! Converts between a running output and its `SavedState`, from which it resumes after a restart.
//!
//! An "on" that only this process would end is saved as "off", because the board cannot tell how
//! long it was down. The rules switch the output on again once they have read their inputs. `bugs`
//! enables deliberate faults for tests.

use std::time::Duration;

use solder_base::types::Bug;

use super::Output;
use super::manual::is_timed_on;
use super::start_level::{OutputMemory, start_level};
use crate::controller::common::{Cause, Deadlines, Demand};
use crate::controller::conditions::WallClock;
use crate::controller::rules::RunningAutomation;
use crate::controller::saved::{OffOverride, SavedRules, SavedState};
use crate::{Action, KeyPart, Level, Priority};

impl Output {
    /// Tells whether the output relies on this process to switch it off, by a timer or a rule.
    pub(crate) fn has_deadline(&self) -> bool {
        let intent = self.intent();
        let is_by_rule = intent.priority == Priority::Rules
            && (self.rules.is_lingering()
                || self.rules.supporters().any(RunningAutomation::needs_process));

        (intent.level.is_on() && (is_by_rule || self.rules.has_value_rule()))
            || self.manual.is_timed_on()
            || self.attempted_action().is_some_and(is_timed_on)
    }

    /// The intended level as a command that every version can read from the key `set`.
    pub(crate) fn intent_as_action(&self) -> Action {
        let intent = self.intent();
        if let Some(current) = self.manual.current()
            && matches!(current.action(), Action::Timed(..))
            && !matches!(current.cause(), Cause::Start(_))
        {
            return current.action();
        }

        let is_by_rule = intent.priority == Priority::Rules && intent.level.is_on();
        match self.rules.source_rule().and_then(RunningAutomation::hold_time) {
            Some(time) if is_by_rule && !time.is_zero() => Action::Timed(intent.level, time),
            _ => Action::Level(intent.level),
        }
    }

    /// Leaves `seen`, `version` and `incarnation` to the caller.
    pub(crate) fn to_saved(&self, now: Duration) -> SavedState {
        let timed = self.has_deadline() && !self.bugs.has(Bug::TimedSavedAsOn);
        let limited = self.limit.exists();
        let level = match self.retired {
            _ if timed || limited => Level::OFF,
            Some(retired) => retired.saved_level,
            None => self.intent().level,
        };
        let off = self.saved_off(now);

        let override_level = self.manual.current().map(|current| current.action().level());
        let rules = self.rules.level().map(|result| SavedRules {
            millionths: if timed { 0 } else { result.as_millionths() },
            source: self.rules.source().filter(|_| !timed).map(KeyPart::automation_id),
            outlasts_source: self.level_outlasts_source(),
            overridden: off.is_none() && override_level == Some(level),
            overridden_until: self.manual.plain_until_s(),
        });

        let millionths = level.as_millionths();
        let mut saved =
            SavedState { millionths, timed, limited, off, rules, ..SavedState::default() };
        saved.next_window_s = self.windows.next_opening_s().filter(|_| !level.is_on());
        self.rules.save(&mut saved);
        saved
    }

    /// Combines a saved state with what holds the output off now.
    pub(super) fn memory(&self, saved: &SavedState) -> OutputMemory {
        OutputMemory {
            level: Some(saved.level()),
            is_timed: saved.timed,
            has_limit: self.limit.exists(),
            is_kept_off: self.manual.lasting_off().is_some() || self.safety.is_resting(),
            is_left_on: self.driver.left_on() == Some(true),
            ..OutputMemory::default()
        }
    }

    /// Continues from the state before a restart. `by` names what had switched the output. The
    /// limit, `off for` and `off keep` must have been restored already (see `guard_file`).
    pub(crate) fn restore(&mut self, saved: &SavedState, by: Option<String>) {
        let resumes = self.settings.resumes_level();
        self.rules.restore(saved, resumes, self.bugs);

        // The output may have been running until a moment ago, unless it is new.
        if saved.version > 0 {
            self.start_rest();
        }
        if saved.timed || saved.limited || saved.level().is_on() {
            self.driver.assume_left_on();
        }

        if self.manual.lasting_off().is_none() {
            self.manual.end_override();
        }
        self.manual.fall_back_to_level(start_level(&self.settings, &self.memory(saved)).resumed);
        if resumes {
            let cause = Cause::Start(by.filter(|_| !saved.timed));
            self.manual.fall_back_to(Demand { level: self.manual.base().level, cause });
        }

        if resumes && let Some(rules) = &saved.rules {
            self.restore_result(rules, saved.level());
        }
        self.rules.merge_restored(self.manual.base().level);
    }

    /// Restores what the rules wanted together, and a plain override at `saved_level`.
    fn restore_result(&mut self, saved: &SavedRules, saved_level: Level) {
        let is_restored = self.rules.restore_result(saved);
        let source = saved.source.as_deref().map(KeyPart::from_automation_id);
        let ends_with_source =
            source.is_some_and(|part| !saved.outlasts_source || self.rules.is_paused_wire(&part));
        if !is_restored && ends_with_source && !saved.overridden {
            // The rule was withdrawn in the meantime.
            self.manual.fall_back_to_level(Level::OFF);
        }

        let has_ended = self.rules.ends_restored_override();
        if saved.overridden && !has_ended && self.manual.base().level == saved_level {
            self.manual.restore_plain(saved.overridden_until);
        }
    }

    /// Tells whether a restored "on" must wait for the clock check. Windows decide whether
    /// that level still applies.
    pub(crate) fn awaits_clock(&self, clock: &WallClock) -> bool {
        let ends_by_window = self.manual.plain_until_s().is_some() && self.rules.has_window();
        matches!(clock, WallClock::Unchecked)
            && (ends_by_window || self.rules.get(&KeyPart::Schedule).is_some())
            && self.is_untouched()
            && self.wanted().is_on()
    }

    /// An output whose safe level is "on" is meant to be left on, and does not count.
    fn is_left_on(&self) -> bool {
        let may_be_on = if self.is_idle {
            self.driver.may_be_on()
        } else {
            (self.driver.is_running() && self.driver.may_be_on())
                || self.driver.may_differ_from(Level::OFF)
        };
        may_be_on && !self.safe_level().is_on()
    }

    /// Brings the record of `driver::left_on` up to date, and returns whether it has changed.
    pub(crate) fn update_left_on(&mut self, timer: &mut Deadlines) -> bool {
        if !self.driver.is_program() {
            return false;
        }

        let is_left_on = self.is_left_on();
        // An outdated record would outlive this definition, or cause an unwanted run at startup.
        let must_be_exact = self.is_retired() || self.is_stopping || !self.settings.runs_at_startup;

        let has_changed = self.driver.record_left_on(is_left_on, must_be_exact, timer);

        // A retirement waits until the last decision is saved, and the record along with it.
        if has_changed && self.is_retired() {
            self.decisions += 1;
        }
        has_changed
    }

    pub(crate) fn needs_left_on_record(&self, level: Level) -> bool {
        let must_end = self.settings.needs_supervision() || self.has_deadline();
        let is_assumed_off = !self.settings.runs_at_startup && !self.is_momentary();
        level.is_on() && !self.safe_level().is_on() && must_end && is_assumed_off
    }

    pub(crate) fn restore_left_on(&mut self) {
        self.driver.restore_left_on();
    }

    /// `off for` or `off keep`, with the time that it has left at `now`.
    pub(crate) fn saved_off(&self, now: Duration) -> Option<OffOverride> {
        self.manual.saved_off(now).map(|off| self.across_restart(off))
    }

    /// The output returns after `off for` only to a level that a restart would have restored.
    fn across_restart(&self, off: OffOverride) -> OffOverride {
        let memory = OutputMemory { level: off.return_level(), ..OutputMemory::default() };
        let restored = start_level(&self.settings, &memory).resumed;
        if off.return_level() == Some(restored) && !self.limit.exists() {
            off
        } else {
            off.without_return()
        }
    }

    pub(crate) fn restore_off(&mut self, saved: Option<&OffOverride>) {
        let saved = saved.map(|off| self.across_restart(off.clone()));
        self.manual.restore_off(saved.as_ref());
    }

    /// Makes the output idle if its hardware can be assumed to have the wanted level, and returns
    /// that level.
    pub(crate) fn assume_level(&mut self, now: Duration, saved: &SavedState) -> Option<Level> {
        let level = self.wanted();

        let mut memory = self.memory(saved);
        memory.has_limit |= saved.limited;
        if start_level(&self.settings, &memory).assumed != Some(level) {
            return None;
        }

        self.is_idle = true;
        self.driver.assume_level(now, level);
        Some(level)
    }
}
