//! Converts between a running output and its `SavedState`, from which it resumes after a restart.
//!
//! An "on" that only this process would end is saved as "off", because the board cannot tell how
//! long it was down. The rules switch the output on again once they have read their inputs. `bugs`
//! enables deliberate faults for tests.

use std::time::Duration;

use solder_base::types::Bug;

use super::cause::Cause;
use super::decision::Demand;
use super::manual::is_timed_on;
use super::output::Output;
use super::readings::WallClock;
use super::rule::RunningAutomation;
use super::saved::{SavedRules, SavedState};
use super::start_level::{OutputMemory, start_level};
use crate::{Action, KeyPart, Level, Priority};

impl Output {
    /// Tells whether the output relies on this process to switch it off, by a timer or a rule.
    pub(super) fn has_deadline(&self) -> bool {
        let intent = self.intent();
        let is_by_rule = intent.priority == Priority::Rules
            && (self.automations.lingering.is_some()
                || self.automations.supporters().any(RunningAutomation::needs_process));

        (intent.level.is_on() && (is_by_rule || self.automations.has_threshold()))
            || self.manual.is_timed_on()
            || self.attempt.as_ref().is_some_and(|attempt| is_timed_on(attempt.action))
    }

    /// The intended level as a command that every version can read from the key `set`.
    pub(super) fn intent_as_action(&self) -> Action {
        let intent = self.intent();
        if let Some(current) = &self.manual.current
            && matches!(current.action, Action::Timed(..))
            && !matches!(current.cause, Cause::Start(_))
        {
            return current.action;
        }

        let is_by_rule = intent.priority == Priority::Rules && intent.level.is_on();
        match self.automations.source_rule().and_then(RunningAutomation::hold_time) {
            Some(time) if is_by_rule && !time.is_zero() => Action::Timed(intent.level, time),
            _ => Action::Level(intent.level),
        }
    }

    /// Leaves `seen`, `version` and `incarnation` to the caller.
    pub(super) fn to_saved(&self, now: Duration) -> SavedState {
        let timed = self.has_deadline() && !self.bugs.has(Bug::TimedSavedAsOn);
        let limited = self.limit.exists();
        let level = match self.safety.retired {
            _ if timed || limited => Level::OFF,
            Some(retired) => retired.saved_level,
            None => self.intent().level,
        };
        let off = self.manual.saved_off(now);

        let override_level = self.manual.current.as_ref().map(|current| current.action.level());
        let rules = self.automations.level().map(|result| SavedRules {
            millionths: if timed { 0 } else { result.as_millionths() },
            source: self.automations.source.as_ref().filter(|_| !timed).map(KeyPart::automation_id),
            outlasts_source: self.level_outlasts_source(),
            overridden: off.is_none() && override_level == Some(level),
        });

        let millionths = level.as_millionths();
        let mut saved =
            SavedState { millionths, timed, limited, off, rules, ..SavedState::default() };
        let source = self.automations.source_after_restart();
        for (part, member) in &self.automations.members {
            member.save(part, source.as_ref() == Some(part), &mut saved);
        }
        saved
    }

    /// Combines a saved state with what holds the output off now.
    pub(super) fn memory(&self, saved: &SavedState) -> OutputMemory {
        OutputMemory {
            level: Some(saved.level()),
            is_timed: saved.timed,
            has_limit: self.limit.exists(),
            is_kept_off: self.manual.lasting_off().is_some() || self.safety.is_resting,
            is_left_on: self.driver.left_on.is_set(),
            ..OutputMemory::default()
        }
    }

    /// Continues from the state before a restart. `by` names what had switched the output. The
    /// limit, `off for` and `off keep` must have been restored already (see `guards`).
    pub(super) fn restore(&mut self, saved: &SavedState, by: Option<String>) {
        let resumes = self.rules.resumes_level();
        for (part, member) in &mut self.automations.members {
            if self.bugs.has(Bug::WireForgets) && member.wire().is_some() {
                member.set_overridden(true);
            } else {
                member.restore(part, saved, resumes);
            }
        }

        // The output may have been running until a moment ago, unless it is new.
        if saved.version > 0 {
            self.start_rest();
        }
        if saved.timed || saved.limited || saved.level().is_on() {
            self.driver.assume_left_on();
        }

        if self.manual.lasting_off().is_none() {
            self.manual.current = None;
        }
        self.manual.base.level = start_level(&self.rules, &self.memory(saved)).resumed;
        if resumes {
            self.manual.base.cause = Cause::Start(by.filter(|_| !saved.timed));
        }

        self.automations.set_result(None);
        if resumes && let Some(rules) = &saved.rules {
            self.restore_result(rules, saved.level());
        }
        if !self.automations.is_latest() {
            self.automations.merge(Duration::ZERO, &[], self.manual.base.level, |_| false);
        }
    }

    /// Restores what the rules wanted together, and a plain override at `saved_level`.
    fn restore_result(&mut self, saved: &SavedRules, saved_level: Level) {
        let rules = &mut self.automations;
        let level = Level::from_millionths(saved.millionths);
        let source = saved.source.as_deref().map(KeyPart::from_automation_id);
        let cause = match &source {
            Some(part) => rules.members.get(part).map(|rule| rule.cause(part)),
            None => rules.has_rules().then_some(Cause::Start(None)),
        };

        if let Some(cause) = cause {
            rules.result = Some(Demand { level, cause });
            rules.source = source;
        } else if source.is_some() && !saved.outlasts_source && !saved.overridden {
            // The rule was withdrawn in the meantime.
            self.manual.base.level = Level::OFF;
        }

        // A threshold ends an override of unknown age. With `latest`, its first reading does that.
        let has_ended = rules.has_threshold() && !rules.is_latest();
        if saved.overridden && !has_ended && self.manual.base.level == saved_level {
            self.manual.hold_base(Duration::ZERO);
        }
    }

    /// Tells whether a restored "on" must wait for the clock check. The schedule decides whether
    /// that level still applies.
    pub(super) fn awaits_clock(&self, clock: &WallClock) -> bool {
        matches!(clock, WallClock::Unchecked)
            && self.automations.members.contains_key(&KeyPart::Schedule)
            && self.is_untouched()
            && self.wanted().is_on()
    }
}
