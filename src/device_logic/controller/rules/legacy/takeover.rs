//! The *takeover*: in the mode `latest`, thresholds decide again an hour after another rule has
//! switched the output.
//!
//! Suppose that a schedule switches a heater on at 06:00, in a warm room. The heater's threshold
//! wants "off" already, so it does not change, and would never become the latest rule. The takeover
//! switches the heater off at 07:00.
//!
//! A *block* is a safety measure that keeps the output off although its rules want it on.

use std::time::Duration;

use super::cause::Cause;
use super::driver::DriverState;
use super::manual::{OVERRIDE_MAX, Override};
use super::output::Output;
use super::rule::RunningAutomation;
use super::rule_set::RuleSet;
use super::timer::Deadlines;

impl Output {
    /// Lets the thresholds take over once the hour and their `min-on` have passed.
    pub(super) fn poll_takeover(&mut self, timer: &mut Deadlines) {
        let Some(takeover_at) = self.automations.takeover_at else { return };
        if self.is_takeover_suspended() {
            return;
        }

        let rules = &mut self.automations;
        if !timer.is_due(takeover_at.max(rules.min_on_ends_at(&self.driver))) {
            return;
        }

        rules.takeover_at = None;
        if rules.has_threshold() {
            let is_on = rules.wants_on() && self.safety.block.is_none();
            rules.return_to_thresholds(timer.now, is_on);
            self.resume_rules(timer.now, true);
            self.decisions += 1;
        }
    }

    /// These overrides hand over to the thresholds when they end, and these blocks need a change.
    fn is_takeover_suspended(&self) -> bool {
        self.manual.current.as_ref().is_some_and(Override::is_plain)
            || self.manual.is_timed_on()
            || matches!(self.safety.block, Some(Cause::LongestOn | Cause::Interlock(_)))
    }
}

impl RuleSet {
    /// Starts the hour after which thresholds take over from a follow wire or the schedule.
    pub(super) fn schedule_takeover(&mut self, now: Duration) {
        let is_lasting = self
            .source_rule()
            .is_some_and(|rule| !rule.is_threshold() && rule.hold_time().is_none());
        let needs_takeover = self.is_latest() && is_lasting && self.has_threshold();
        self.takeover_at = needs_takeover.then_some(now + OVERRIDE_MAX);
    }

    /// Starts that hour at the end of a hold, for thresholds that could not take over immediately.
    pub(super) fn schedule_takeover_after_hold(&mut self, now: Duration) {
        self.takeover_at = self.has_threshold().then_some(now + OVERRIDE_MAX);
    }

    /// Keeps thresholds from undoing a safety measure later. A threshold that was waiting to switch
    /// the output on becomes the result, so that the caller's block is reported.
    pub(super) fn cancel_takeover(&mut self, now: Duration) {
        if self.takeover_at.take().is_some()
            && !self.wants_on()
            && let Some(part) = self.find(|rule| rule.is_threshold() && rule.wants_on())
        {
            self.follow(now, part);
        }
    }

    /// When `min-on` first lets a threshold switch the output off.
    pub(super) fn min_on_ends_at(&self, driver: &DriverState) -> Duration {
        let Some(on_since) = driver.on_since else { return Duration::ZERO };
        let stopping = self.members.values().filter(|rule| rule.is_threshold() && !rule.wants_on());
        stopping.map(|rule| on_since + rule.min_on()).min().unwrap_or_default()
    }

    /// With `latest`, lets the thresholds decide again. If the output is off, any threshold can
    /// switch it on. Otherwise the last threshold decides.
    pub(super) fn return_to_thresholds(&mut self, now: Duration, is_on: bool) {
        let starting = self.find(|rule| !is_on && rule.is_threshold() && rule.wants_on());
        if self.is_latest()
            && let Some(part) = starting.or_else(|| self.find(RunningAutomation::is_threshold))
        {
            self.follow(now, part);
        }
    }
}
