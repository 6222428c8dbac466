//! The mode `latest`: the rule that changed last is the *source* of the rules' result.
//!
//! There are three additions:
//!
//! - A *hold wire* keeps the output on for a time after a press. Its end waits for other holds.
//! - After a hold, the output stays on only if a rule other than a wire wants that.
//! - If the source is paused or removed, another rule may replace it.
//!
//! `takeover` returns the result to the value rules after an hour.

use std::time::Duration;

use crate::controller::common::{Cause, Demand};
use crate::controller::rules::RuleSet;
use crate::controller::rules::automation::{RuleChange, RunningAutomation};
use crate::{KeyPart, Level};

impl RuleSet {
    pub(super) fn merge_latest(
        &mut self,
        now: Duration,
        changes: &[RuleChange],
        current: Level,
        is_ignored: impl Fn(&RuleChange) -> bool,
    ) {
        for change in changes {
            let takeover_at = self.legacy.takeover_at;
            self.follow(now, change.part.clone());

            if is_ignored(change) {
                self.legacy.takeover_at = takeover_at;
            } else if self.ends_hold(change) {
                self.end_timer(now, self.members[&change.part].cause(&change.part));
            }
        }

        if self.result.is_none() {
            if let Some(part) = self.infer_source(current) {
                self.follow(now, part);
            }
        } else if self.source.is_some() {
            self.replace_lost_source(now);
        }
    }

    /// Chooses a source when no rule is known to have changed last, preferably one that explains
    /// the `current` level. A restored "on" comes from a plain wire or a command, because other
    /// rules end their "on" when Solder stops.
    fn infer_source(&self, current: Level) -> Option<KeyPart> {
        let known = self.iter().filter(|(_, rule)| rule.level().is_some());
        let (part, _) = known.max_by_key(|(_, rule)| {
            (current.is_on() && !rule.needs_process(), rule.level() == Some(current))
        })?;
        Some(part.clone())
    }

    /// Finds another source if the current source was withdrawn, or no longer wants its "on".
    fn replace_lost_source(&mut self, now: Duration) {
        let source = self.source_rule();
        if self.wants_on() {
            if source.is_none_or(|rule| rule.level() == Some(Level::OFF)) {
                let other = self.active_hold().or_else(|| self.find(RunningAutomation::wants_on));
                self.follow_or_off(now, other, Cause::AutomationEnded);
            }
        } else if source.is_none() {
            match self.result {
                // Removing a wire never switches an output on.
                Some(Demand { cause: Cause::Wire(_), .. }) => self.source = None,
                _ => self.end_timer(now, Cause::AutomationEnded),
            }
        }
    }

    pub(crate) fn ends_hold(&self, change: &RuleChange) -> bool {
        self.is_latest()
            && !change.level.is_on()
            && self.members[&change.part].hold_time().is_some()
    }

    /// A hold wire that wants the output on.
    pub(crate) fn active_hold(&self) -> Option<KeyPart> {
        self.find(|rule| rule.hold_time().is_some() && rule.wants_on())
    }

    /// With `latest`, goes off unless a rule other than a wire wants "on".
    fn end_timer(&mut self, now: Duration, cause: Cause) {
        if self.is_latest() && self.result.is_some() {
            let part = self.find(|rule| rule.wire().is_none() && rule.wants_on());
            self.follow_or_off(now, part, cause);
        }
    }

    /// At the end of `on for`, a rule that had the output on continues.
    pub(crate) fn end_timed_command(&mut self, now: Duration) {
        if !self.source_rule().is_some_and(RunningAutomation::wants_on) {
            self.end_timer(now, Cause::Deadline);
        }
    }

    /// Tells whether a value rule's `if-unknown on` keeps the output on at the end of a timer. Only
    /// `latest` allows that, because a fallback has no age.
    pub(crate) fn outlasts_timer(&self) -> bool {
        let is_fallback_on = |rule: &RunningAutomation| {
            rule.is_value_rule() && rule.is_falling_back() && rule.wants_on()
        };
        self.is_latest() && self.find(is_fallback_on).is_some()
    }

    /// Tells whether the source is like a wall switch, whose level may stay when it is removed. A
    /// paused wire leaves nothing behind.
    pub(crate) fn is_source_a_wall_switch(&self) -> bool {
        let wire = self.source_rule().and_then(RunningAutomation::plain_follow_wire);
        wire.is_some_and(|runner| runner.if_unknown().is_none())
            && !self.source().is_some_and(|part| self.is_paused_wire(part))
            && self.is_latest()
    }

    /// Lets the source report its level again in the next poll, unless it is a wire.
    pub(crate) fn repeat_source(&mut self) {
        if let Some(rule) = self.source.as_ref().and_then(|part| self.members.get_mut(part)) {
            rule.repeat_level();
        }
    }

    /// For the command `auto`: removes the traces of earlier commands from the result.
    pub(crate) fn reassert(&mut self, now: Duration) {
        self.set_overridden(false);
        if self.is_latest()
            && self.source.is_none()
            && let Some(part) = self.find(RunningAutomation::wants_on)
        {
            self.follow(now, part);
        }
    }
}
