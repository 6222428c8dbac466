//! What happens to an output when its rules change: an override ends, a block starts or ends, or a
//! momentary output pulses. The level itself follows from the priority table in `decision`.
//!
//! `apply_changes` has four steps:
//!
//! 1. Merge the changes of single rules into the rules' result.
//! 2. Decide whether that is an *event*. Only an event causes a pulse, which is all that a
//!    momentary output does.
//! 3. Start or end the block.
//! 4. After an event, end the override that lasts until the rules change.
//!
//! A change is *fresh* if it is known to have happened just now. Acting on any other change is
//! catching up, and outputs that must not do so are blocked instead (see `safety`). `bugs` enables
//! deliberate faults for tests.

use std::time::Duration;

use super::Output;
use super::decision::{Sources, decide};
use super::manual::Override;
use crate::controller::common::{Cause, Deadlines, Demand, Origin};
use crate::controller::conditions::{Readings, WallClock};
use crate::controller::rules::{Edits, RuleChange};
use crate::{Action, DeviceBug, Level};

impl Output {
    pub(super) fn poll_rules(&mut self, inputs: &Readings, timer: &mut Deadlines) {
        let changes = self.rules.poll(inputs, &self.driver, timer);
        self.apply_changes(timer.now(), changes, inputs.clock());
        self.review_kept_off();
        self.drop_redundant_override();
    }

    pub(super) fn is_fresh(&self, origin: Origin) -> bool {
        origin.is_fresh(self.is_in_failsafe())
    }

    /// Merges changes that have happened together, and acts on the result.
    pub(super) fn apply_changes(
        &mut self,
        now: Duration,
        mut changes: Vec<RuleChange>,
        clock: &WallClock,
    ) {
        let previous = self.rules.level();
        let was_on = self.is_meant_to_be_on() || (previous.is_none() && self.starts_on());
        let edits = self.rules.take_edits();
        let Edits { is_edited, is_withdrawn } = edits;
        let running = if self.settings.min_on.is_zero() { None } else { self.running_demand() };
        let withdrawal = self.rules.withdrawal();
        self.merge_changes(now, &mut changes);

        self.review_changes(&changes, edits);

        let has_new_level = self.rules.level() != previous;
        if changes.is_empty() && !has_new_level {
            return;
        }

        let is_event = self.rules.is_event(&changes, has_new_level, is_edited);
        if self.is_momentary() {
            if is_event {
                self.pulse_for(now, &changes, clock);
            }
            return;
        }

        let is_withdrawn = is_withdrawn && !self.bugs.has(DeviceBug::WithdrawalSwitchesOn);
        if is_withdrawn && changes.is_empty() && !was_on && self.rules.wants_on() {
            // Removing or pausing a rule never switches an output on.
            self.stay_off(now);
            return;
        }

        if let Some(demand) = running
            && !self.rules.wants_on()
            && let Some(stop) = changes.iter().rfind(|change| !change.level.is_on())
        {
            self.rules.linger(stop.part.clone(), demand);
        }

        if previous.is_none() && !is_event && self.rules.yields_to_last_command() {
            // The last command is newer than the first level that the rules want.
            self.manual.hold_base(now);
        } else {
            self.decisions += 1;
        }

        let is_request = is_edited && has_new_level && changes.is_empty();
        let may_act = self.update_block(now, &changes, is_request, was_on);
        // The rules may only have found their inputs again. See `kept_off`.
        let is_recovery = self.manual.is_restored_off() && !previous.is_some_and(Level::is_on);
        match self.rules.result().cloned() {
            Some(result) if is_event && may_act && !is_recovery => self.yield_to_rules(&result),
            Some(_) => {}
            None => self.release(previous, withdrawal.unwrap_or(Cause::AutomationEnded)),
        }

        if changes.iter().any(|change| change.origin == Origin::Live) {
            self.record_press(now);
        }
    }

    /// The rules' demand, if they want "on" and get it. An `on for` may be running too, which ends
    /// when they change to "off".
    fn running_demand(&self) -> Option<Demand> {
        let is_running = self.intent().level.is_on() && self.rules.wants_on();
        self.rules.result().filter(|_| is_running).cloned()
    }

    /// Lets the output continue as after a plain "off", although its rules want it on.
    fn stay_off(&mut self, now: Duration) {
        self.decisions += 1;
        if self.safety.block().is_none() && self.manual.current().is_none() {
            self.manual.fall_back_to(Demand::off(Cause::AutomationEnded));
            self.manual.hold_base(now);
        }
    }

    /// Updates the rules' result. Drops the end of a hold from `changes` while another hold runs.
    fn merge_changes(&mut self, now: Duration, changes: &mut Vec<RuleChange>) {
        let is_in_failsafe = self.is_in_failsafe();
        let is_ignored = |change: &RuleChange| {
            let is_catching_up = change.level.is_on() && !change.origin.is_fresh(is_in_failsafe);
            is_catching_up && !self.settings.catches_up()
        };

        let rules = &mut self.rules;
        changes.retain(|change| !rules.ends_hold(change) || rules.active_hold().is_none());
        rules.merge(now, changes, self.manual.base().level, is_ignored);
    }

    /// Tells whether the output would be on without limits and temporary safety measures.
    fn is_meant_to_be_on(&self) -> bool {
        let rules = self.rules.result().map(|result| (result.level, &result.cause));
        let sources = Sources {
            cutoff: None,
            tripped_limit: None,
            restart_hold: None,
            attempt: None,
            failsafe: None,
            rules,
            ..self.sources()
        };
        decide(&sources).level.is_on()
    }

    /// Tells whether the setting `initial` asks for "on", and nothing has happened since the start.
    /// Following the first result of the rules is then not catching up.
    fn starts_on(&self) -> bool {
        let settings = &self.settings;
        let applies = !settings.is_restored && !settings.waits_for_a_reason();
        applies
            && settings.initial.is_on()
            && self.is_untouched()
            && self.manual.current().is_none()
    }

    /// Starts or ends the block. Returns false if the output must ignore the changes, because it
    /// would catch up. `is_request`: a client has caused the result by editing the rules.
    fn update_block(
        &mut self,
        now: Duration,
        changes: &[RuleChange],
        is_request: bool,
        was_on: bool,
    ) -> bool {
        let wants_on = self.rules.wants_on();
        if !wants_on {
            self.safety.unblock();
        }

        let is_fresh = (is_request && !self.is_in_failsafe())
            || changes.iter().any(|change| change.level.is_on() && self.is_fresh(change.origin));
        if wants_on && is_fresh {
            self.safety.unblock();
            self.interlock.request(now);
            return true;
        }

        if changes.iter().any(|change| self.rules.ends_hold(change)) {
            self.end_hold(now, was_on);
            return true;
        }

        if !was_on {
            self.block_catching_up(Cause::NoCatchUp);
        }
        !wants_on || self.settings.catches_up()
    }

    /// Hands over to the other rules at the end of a hold. If the output was off already, that
    /// counts as a new request.
    fn end_hold(&mut self, now: Duration, was_on: bool) {
        if self.rules.wants_on() {
            if was_on {
                self.block_after_timer(now);
            } else {
                if !self.safety.is_overdue() {
                    self.safety.unblock();
                }
                self.resume_rules(now, true);
            }
        }

        let stays_off = self.safety.block().is_some() || self.rules.source().is_none();
        if stays_off && !self.settings.catches_up() {
            self.rules.schedule_takeover_after_hold(now);
        }
    }

    /// The rules wanted `previous`, and have been withdrawn. Only an override keeps the output on.
    fn release(&mut self, previous: Option<Level>, cause: Cause) {
        if self.manual.current().is_none() {
            self.manual.fall_back_to(Demand::off(cause));
            if self.bugs.has(DeviceBug::WithdrawnRuleStaysOn) {
                self.manual.fall_back_to_level(previous.unwrap_or_default());
            }
        }
    }

    /// Pulses for a fresh change to "on". A pulse that cannot start now is dropped.
    fn pulse_for(&mut self, now: Duration, changes: &[RuleChange], clock: &WallClock) {
        let is_held_off = self.is_limit_tripped() || self.manual.lasting_off().is_some();
        if is_held_off || self.is_retired() || self.may_switch_at() > now {
            return;
        }

        for change in changes {
            let is_trigger = change.level.is_on()
                && change.origin != Origin::Fallback
                && self.is_fresh(change.origin);
            if is_trigger && let Some(cause) = self.rules.claim_pulse(now, change, clock) {
                self.start_command(now, Action::Pulse, cause, None);
            }
        }
    }

    /// Applies the timers of the rules' result, once all other sources are up to date.
    pub(super) fn settle_rules(&mut self, timer: &mut Deadlines) {
        if self.is_momentary() {
            return;
        }

        self.poll_takeover(timer);
        if !self.rules.wants_on() {
            self.safety.unblock();
        }
        let unless = |bug, time| if self.bugs.has(bug) { Duration::ZERO } else { time };
        let min_off = unless(DeviceBug::MinOffIgnored, self.settings.min_off);
        let min_on = unless(DeviceBug::MinOnIgnored, self.settings.min_on);
        self.rules.update_waiting(min_off, &self.driver, timer);
        self.rules.update_lingering(min_on, &self.driver, timer);
    }

    /// Lets the value rules take over once the hour and their `min-on` have passed.
    fn poll_takeover(&mut self, timer: &mut Deadlines) {
        if !self.is_takeover_suspended()
            && self.rules.poll_takeover(self.safety.block().is_some(), &self.driver, timer)
        {
            self.resume_rules(timer.now(), true);
            self.decisions += 1;
        }
    }

    /// These overrides hand over to the value rules when they end, and these blocks need a change.
    fn is_takeover_suspended(&self) -> bool {
        self.manual.current().is_some_and(Override::is_plain)
            || self.manual.is_timed_on()
            || matches!(self.safety.block(), Some(Cause::LongestOn | Cause::Interlock(_)))
    }
}
