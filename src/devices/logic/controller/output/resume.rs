//! Converts between a running output and its `SavedState`, from which it resumes after a restart.
//!
//! An "on" that only this process would end is saved as "off", because the board cannot tell how
//! long it was down. The rules switch the output on again once they have read their inputs. `bugs`
//! enables deliberate faults for tests.

use std::time::Duration;

use super::Output;
use super::kept_off::Hold;
use super::manual::is_timed_on;
use super::start::{Provenance, Start, StartFacts, decide_start};
use super::start_level::{OutputMemory, start_level};
use crate::controller::common::{Cause, Deadlines, Demand};
use crate::controller::conditions::WallClock;
use crate::controller::rules::RunningAutomation;
use crate::controller::saved::{OffOverride, SavedRules, SavedState};
use crate::{Action, DeviceBug, KeyPart, Level, Priority};

impl Output {
    /// Tells whether the output relies on this process to switch it off, by a timer or a rule.
    pub(crate) fn has_deadline(&self) -> bool {
        let intent = self.intent();
        let is_by_rule = intent.priority == Priority::Rules
            && (self.rules.is_lingering()
                || self.rules.supporters().any(RunningAutomation::needs_process));
        let is_against_rules =
            self.manual.is_override_on() && self.rules.has_rules() && !self.is_virtual;

        (intent.level.is_on() && (is_by_rule || is_against_rules || self.rules.has_value_rule()))
            || self.manual.is_timed_on()
            || self.attempted_action().is_some_and(is_timed_on)
    }

    /// The intended level as a command for the key `set`.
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
        let timed = self.has_deadline() && !self.bugs.has(DeviceBug::TimedSavedAsOn);
        let limited = self.limit.exists();
        let level = match self.retired {
            _ if timed || limited => Level::OFF,
            Some(retired) => retired.saved_level,
            None => self.intent().level,
        };
        let off = self.saved_off(now);

        let override_level = self.manual.current().map(|current| current.action().level());
        // A plain "off" is saved even if the rules have no result yet.
        let result = self.rules.level().or(self.manual.is_plain_off().then_some(Level::OFF));
        let rules = result.map(|result| SavedRules {
            millionths: if timed { 0 } else { result.as_millionths() },
            source: self.rules.source().filter(|_| !timed).map(KeyPart::automation_id),
            outlasts_source: self.level_outlasts_source(),
            overridden: off.is_none() && override_level == Some(level),
            overridden_until: self.manual.plain_until_s(),
            override_expires_s: self.manual.plain_expires_s(),
        });

        let base = self.manual.base().level;
        let is_only_limited = limited && !timed && !self.rules.has_rules() && !self.is_retired();
        let mut saved = SavedState {
            millionths: level.as_millionths(),
            timed,
            limited,
            limited_millionths: (is_only_limited && base.is_on()).then(|| base.as_millionths()),
            cut_short: self.is_cut_short || (self.is_on_by_command() && !level.is_on()),
            held: self.kept_off.hold == Hold::Lasting,
            from_backup: self.is_from_backup,
            off,
            rules,
            ..SavedState::default()
        };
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

    /// Tells whether a command wants the output on. A pulse does not count.
    pub(super) fn is_on_by_command(&self) -> bool {
        let is_base_on = self.manual.base().level.is_on() && !self.rules.has_rules();
        (self.manual.is_override_on() || is_base_on) && !self.is_momentary()
    }

    pub(crate) fn is_cut_short(&self) -> bool {
        self.is_cut_short
    }

    pub(crate) fn is_from_backup(&self) -> bool {
        self.is_from_backup
    }

    /// Drops what the start had to report once the output has another level.
    pub(super) fn review_start_notes(&mut self) {
        let is_on = self.intent().level.is_on();
        self.is_cut_short &= !is_on;
        self.is_from_backup &= self.is_on_by_command();
    }

    fn start_facts(&self, saved: &SavedState, provenance: Provenance) -> StartFacts {
        StartFacts {
            level: saved.limited_millionths.map_or(saved.level(), Level::from_millionths),
            provenance,
            is_kept_off: self.manual.lasting_off().is_some(),
            is_overridden: saved.is_overridden(),
            has_limit: self.limit.exists() || saved.limited,
            has_rules: self.rules.has_rules(),
            is_on_by_wire: self.rules.iter().any(|(part, rule)| {
                rule.plain_follow_wire().is_some()
                    && saved.rule_level(&part.automation_id()).is_some_and(Level::is_on)
            }),
            is_virtual: self.is_virtual,
        }
    }

    /// The level at which the output starts from this state.
    pub(crate) fn level_at_start(&self, saved: &SavedState, provenance: Provenance) -> Level {
        decide_start(&self.settings, &self.start_facts(saved, provenance)).level()
    }

    /// Continues from the state before a restart. `by` names what had switched the output. The
    /// limit, `off for` and `off keep` must have been restored already (see `guard_file`).
    pub(crate) fn restore(
        &mut self,
        saved: &SavedState,
        provenance: Provenance,
        by: Option<String>,
    ) {
        let facts = self.start_facts(saved, provenance);
        let start = decide_start(&self.settings, &facts);

        // The output may have been running until a moment ago, unless it is new.
        let is_new = saved.version == 0;
        if !is_new {
            self.start_rest();
        }
        if saved.timed || saved.limited || saved.level().is_on() {
            self.driver.assume_left_on();
        }
        if saved.held {
            self.set_hold(Hold::Lasting);
        }

        let was_on = saved.cut_short || (facts.level.is_on() && !facts.is_on_by_wire && !is_new);
        let is_inherited = provenance != Provenance::Own;
        let exceeds_initial =
            matches!(start, Start::Resumed(level) if level > self.settings.initial);
        self.is_cut_short = was_on && (!start.level().is_on() || facts.has_limit);
        self.is_from_backup =
            self.is_virtual && exceeds_initial && (is_inherited || saved.from_backup);

        // A plain "off" lasts until the rules change, so they must remember what they wanted.
        let resumes = self.settings.resumes_level() || start == Start::Overridden;
        let cause = match start {
            _ if start.level().is_on() || !was_on => {
                let is_unchanged = resumes && !saved.timed && start.level() == saved.level();
                Cause::Start(by.filter(|_| is_unchanged))
            }
            _ if by == Some(Cause::Limit.name()) => Cause::Limit,
            _ if is_inherited || by == Some(Cause::Rewind.name()) => Cause::Rewind,
            _ => Cause::Restart,
        };
        if self.manual.lasting_off().is_none() {
            self.manual.end_override();
        }
        self.manual.fall_back_to(Demand { level: start.level(), cause });

        self.restore_rules(saved, start, resumes);
    }

    /// Restores what the rules wanted, and a plain override.
    fn restore_rules(&mut self, saved: &SavedState, start: Start, resumes: bool) {
        // An "on" that the start has ended is no memory for a rule to continue from.
        let timed = saved.timed || (saved.level().is_on() && !start.level().is_on());
        let mut saved = SavedState { timed, ..saved.clone() };
        saved.millionths = start.level().as_millionths();
        self.rules.restore(&saved, resumes, self.bugs);

        if resumes && let Some(rules) = &saved.rules {
            self.restore_result(rules);

            let is_switch_on = matches!(start, Start::Resumed(level) if level.is_on());
            let keeps_on = is_switch_on && rules.overridden && !self.rules.ends_restored_on();
            if start == Start::Overridden || keeps_on {
                self.manual.restore_plain(rules);
            }
        }
        self.rules.merge_restored(self.manual.base().level);
    }

    /// Restores what the rules wanted together.
    fn restore_result(&mut self, saved: &SavedRules) {
        let is_restored = self.rules.restore_result(saved);
        let source = saved.source.as_deref().map(KeyPart::from_automation_id);
        let ends_with_source =
            source.is_some_and(|part| !saved.outlasts_source || self.rules.is_paused_wire(&part));
        if !is_restored && ends_with_source && !saved.overridden {
            // The rule was withdrawn in the meantime.
            self.manual.fall_back_to_level(Level::OFF);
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
        let facts =
            StartFacts { level: off.return_level().unwrap_or_default(), ..StartFacts::default() };
        let restored = decide_start(&self.settings, &facts).level();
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
