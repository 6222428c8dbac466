//! The *takeover*: in the mode `latest`, value rules decide again an hour after another rule has
//! switched the output.
//!
//! Suppose that a schedule switches a heater on at 06:00, in a warm room. The heater's threshold
//! wants "off" already, so it does not change, and would never become the latest rule. The takeover
//! switches the heater off at 07:00.
//!
//! A *block* is a safety measure that keeps the output off although its rules want it on.

use std::time::Duration;

use crate::controller::common::Deadlines;
use crate::controller::driver::DriverState;
use crate::controller::rules::automation::RunningAutomation;
use crate::controller::rules::{OVERRIDE_MAX, RuleSet};

impl RuleSet {
    /// Starts the hour after which value rules take over from any other rule but a hold wire.
    pub(crate) fn schedule_takeover(&mut self, now: Duration) {
        let is_lasting = self
            .source_rule()
            .is_some_and(|rule| !rule.is_value_rule() && rule.hold_time().is_none());
        let needs_takeover = self.is_latest() && is_lasting && self.has_value_rule();
        self.legacy.takeover_at = needs_takeover.then_some(now + OVERRIDE_MAX);
    }

    /// Starts that hour at the end of a hold, for value rules that could not take over immediately.
    pub(crate) fn schedule_takeover_after_hold(&mut self, now: Duration) {
        self.legacy.takeover_at = self.has_value_rule().then_some(now + OVERRIDE_MAX);
    }

    /// Keeps value rules from undoing a safety measure later. A value rule that was waiting to
    /// switch the output on becomes the result, so that the caller's block is reported.
    pub(crate) fn cancel_takeover(&mut self, now: Duration) {
        if self.legacy.takeover_at.take().is_some()
            && !self.wants_on()
            && let Some(part) = self.find(|rule| rule.is_value_rule() && rule.wants_on())
        {
            self.follow(now, part);
        }
    }

    /// When `min-on` first lets a threshold switch the output off.
    pub(crate) fn min_on_ends_at(&self, driver: &DriverState) -> Duration {
        let Some(on_since) = driver.on_since() else { return Duration::ZERO };
        let stopping =
            self.members.values().filter(|rule| rule.is_value_rule() && !rule.wants_on());
        stopping.map(|rule| on_since + rule.min_on()).min().unwrap_or_default()
    }

    /// With `latest`, lets the value rules decide again. If the output is off, any value rule can
    /// switch it on. Otherwise the last value rule decides.
    pub(crate) fn return_to_value_rules(&mut self, now: Duration, is_on: bool) {
        let starting = self.find(|rule| !is_on && rule.is_value_rule() && rule.wants_on());
        if self.is_latest()
            && let Some(part) = starting.or_else(|| self.find(RunningAutomation::is_value_rule))
        {
            self.follow(now, part);
        }
    }

    /// The result no longer comes from a rule, so there is nothing to take over from.
    pub(crate) fn forget_takeover(&mut self) {
        self.legacy.takeover_at = None;
    }

    pub(crate) fn awaits_takeover(&self) -> bool {
        self.legacy.takeover_at.is_some()
    }

    /// Returns whether the value rules have taken over now.
    pub(crate) fn poll_takeover(
        &mut self,
        is_blocked: bool,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> bool {
        let Some(takeover_at) = self.legacy.takeover_at else { return false };
        if !timer.is_due(takeover_at.max(self.min_on_ends_at(driver))) {
            return false;
        }

        self.legacy.takeover_at = None;
        if !self.has_value_rule() {
            return false;
        }
        self.return_to_value_rules(timer.now(), self.wants_on() && !is_blocked);
        true
    }
}
