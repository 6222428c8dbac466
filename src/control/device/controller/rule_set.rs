//! Combines the rules of one output into one *result*.
//!
//! `any` takes the highest level that a rule wants, and `all` the lowest. `latest` takes the level
//! of the rule that changed last, with these additions:
//!
//! - A *hold wire* keeps the output on for a time after a press. Its end waits for other holds.
//! - After a hold or a timer, the output stays on only if a threshold or the schedule wants that.
//! - Thresholds take over again an hour after something else has switched the output.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cause::Cause;
use super::decision::Demand;
use super::driver::DriverState;
use super::manual::OVERRIDE_MAX;
use super::rule::{RuleChange, Runner, RunningAutomation};
use super::timer::Deadlines;
use crate::device::{Combine, DeviceName, KeyPart, Level};

#[derive(Clone, Debug, Default)]
pub(super) struct RuleSet {
    /// The automations that are valid and not paused, by their key.
    pub(super) members: BTreeMap<KeyPart, RunningAutomation>,
    pub(super) has_invalid: bool,
    pub(super) combine: Combine,
    /// `None`: no rule has an opinion.
    pub(super) result: Option<Demand>,
    /// The rule that the result comes from. `None` after the end of a timer or of that rule.
    pub(super) source: Option<KeyPart>,
    /// The result is "on", but its rules may not switch the output on yet.
    pub(super) is_waiting: bool,
    /// When thresholds take over again.
    pub(super) takeover_at: Option<Duration>,
    /// Rules or the mode have changed since the last poll.
    pub(super) is_edited: bool,
}

impl RuleSet {
    pub(super) fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.members.iter().flat_map(|(part, member)| member.definition.inputs(part))
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = (&KeyPart, &RunningAutomation)> {
        self.members.iter().filter(|(_, member)| member.is_rule())
    }

    pub(super) fn has_rules(&self) -> bool {
        self.rules().next().is_some()
    }

    pub(super) fn has_threshold(&self) -> bool {
        self.members.values().any(RunningAutomation::is_threshold)
    }

    pub(super) fn has_window(&self) -> bool {
        self.members.contains_key(&KeyPart::Schedule)
            || self.members.values().any(|member| member.gates.has_window())
    }

    pub(super) fn is_latest(&self) -> bool {
        self.combine == Combine::Latest
    }

    pub(super) fn level(&self) -> Option<Level> {
        self.result.as_ref().map(|result| result.level)
    }

    pub(super) fn wants_on(&self) -> bool {
        self.level().is_some_and(Level::is_on)
    }

    /// The rules' row of the priority table.
    pub(super) fn opinion(&self) -> Option<(Level, &Cause)> {
        let result = self.result.as_ref()?;
        Some((if self.is_waiting { Level::OFF } else { result.level }, &result.cause))
    }

    pub(super) fn source_rule(&self) -> Option<&RunningAutomation> {
        self.members.get(self.source.as_ref()?).filter(|member| member.is_rule())
    }

    /// The rules that a result of "on" comes from.
    pub(super) fn supporters(&self) -> impl Iterator<Item = &RunningAutomation> {
        self.rules()
            .filter(|(part, rule)| {
                if self.is_latest() { self.source.as_ref() == Some(part) } else { rule.wants_on() }
            })
            .map(|(_, rule)| rule)
    }

    pub(super) fn set_overridden(&mut self, is_overridden: bool) {
        for member in self.members.values_mut() {
            member.set_overridden(is_overridden);
        }
    }

    /// A command has started, which the first level of a wire must not undo.
    pub(super) fn override_unread_wires(&mut self) {
        for member in self.members.values_mut().filter(|member| member.wire().is_some()) {
            member.set_overridden(true);
        }
    }

    /// An override has ended, so the first level of a threshold or a schedule counts again. That of
    /// a wire counts only if `includes_wires`, because the end of `on for` also overrules wires.
    pub(super) fn end_override_of_unread(&mut self, includes_wires: bool) {
        for member in self.members.values_mut() {
            if includes_wires || member.wire().is_none() {
                member.set_overridden(false);
            }
        }
    }

    /// The last rule in key order that matches.
    fn find(&self, matches: impl Fn(&RunningAutomation) -> bool) -> Option<KeyPart> {
        self.rules().filter(|(_, rule)| matches(rule)).last().map(|(part, _)| part.clone())
    }

    /// Makes the level of this rule the result.
    fn follow(&mut self, now: Duration, part: KeyPart) {
        let rule = &self.members[&part];
        let level = rule.level().unwrap_or(Level::OFF);

        self.result = Some(Demand { level, cause: rule.cause(&part) });
        self.source = Some(part);
        self.schedule_takeover(now);
    }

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

    /// Tells whether a threshold wants "on" because of its `if-unknown`.
    pub(super) fn has_fallback_on(&self) -> bool {
        self.members
            .values()
            .any(|rule| rule.is_threshold() && rule.is_falling_back() && rule.wants_on())
    }

    /// Lets the threshold or schedule that has the result report its level again in the next poll.
    pub(super) fn repeat_source(&mut self) {
        if let Some(rule) = self.source.as_ref().and_then(|part| self.members.get_mut(part))
            && let Runner::Polled(runner) = &mut rule.runner
        {
            runner.must_report = true;
        }
    }

    /// Sets a result that comes from no rule.
    pub(super) fn set_result(&mut self, result: Option<Demand>) {
        self.result = result;
        self.source = None;
        self.takeover_at = None;
    }

    fn follow_or_off(&mut self, now: Duration, part: Option<KeyPart>, cause: Cause) {
        match part {
            Some(part) => self.follow(now, part),
            None => self.set_result(Some(Demand::off(cause))),
        }
    }

    pub(super) fn ends_hold(&self, change: &RuleChange) -> bool {
        self.is_latest()
            && !change.level.is_on()
            && self.members[&change.part].hold_time().is_some()
    }

    /// A hold wire that wants the output on.
    pub(super) fn active_hold(&self) -> Option<KeyPart> {
        self.find(|rule| rule.hold_time().is_some() && rule.wants_on())
    }

    /// Brings the result up to date. `current` is the level that the output has without rules.
    /// `is_ignored` selects the changes that the output will not act on.
    pub(super) fn merge(
        &mut self,
        now: Duration,
        changes: &[RuleChange],
        current: Level,
        is_ignored: impl Fn(&RuleChange) -> bool,
    ) {
        match self.combine {
            _ if !self.has_rules() => self.set_result(None),
            Combine::Latest => self.merge_latest(now, changes, current, is_ignored),
            Combine::All if self.has_invalid => {
                self.set_result(Some(Demand::off(Cause::AutomationEnded)));
            }
            Combine::All => {
                // A rule without a level sorts first, and counts as "off".
                let lowest = self.rules().map(|(_, rule)| rule.level()).min().flatten();
                self.follow_level(now, lowest);
            }
            Combine::Any => match self.rules().filter_map(|(_, rule)| rule.level()).max() {
                Some(highest) => self.follow_level(now, Some(highest)),
                None => self.set_result(None),
            },
        }
    }

    /// Follows a rule that has this level, preferably the same rule as before.
    fn follow_level(&mut self, now: Duration, level: Option<Level>) {
        let is_same = self.source_rule().is_some_and(|rule| rule.level() == level);
        let part =
            if is_same { self.source.take() } else { self.find(|rule| rule.level() == level) };
        self.follow_or_off(now, part, Cause::AutomationEnded);
    }

    fn merge_latest(
        &mut self,
        now: Duration,
        changes: &[RuleChange],
        current: Level,
        is_ignored: impl Fn(&RuleChange) -> bool,
    ) {
        for change in changes {
            let takeover_at = self.takeover_at;
            self.follow(now, change.part.clone());

            if is_ignored(change) {
                self.takeover_at = takeover_at;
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
        let known = self.rules().filter(|(_, rule)| rule.level().is_some());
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

    /// With `latest`, goes off unless a threshold or the schedule wants "on".
    pub(super) fn end_timer(&mut self, now: Duration, cause: Cause) {
        if self.is_latest() && self.result.is_some() {
            let part = self.find(|rule| rule.wire().is_none() && rule.wants_on());
            self.follow_or_off(now, part, cause);
        }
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

    /// For the command `auto`: removes the traces of earlier commands from the result.
    pub(super) fn reassert(&mut self, now: Duration) {
        self.set_overridden(false);
        if self.is_latest()
            && self.source.is_none()
            && let Some(part) = self.find(RunningAutomation::wants_on)
        {
            self.follow(now, part);
        }
    }

    /// Switches the result off because Solder stops.
    pub(super) fn interrupt(&mut self) {
        for member in self.members.values_mut() {
            member.interrupt();
        }
        if self.result.is_some() {
            self.set_result(Some(Demand::off(Cause::Shutdown)));
        }
    }

    pub(super) fn update_waiting(&mut self, driver: &DriverState, timer: &mut Deadlines) {
        self.is_waiting = false;
        if !self.wants_on() || driver.may_be_on() || self.source.is_none() {
            return;
        }

        let is_ready = |rule: &RunningAutomation| rule.may_switch_on(driver, timer);
        let may_switch_on = match self.combine {
            Combine::Any => self.supporters().any(is_ready),
            Combine::All | Combine::Latest => self.supporters().all(is_ready),
        };
        self.is_waiting = !may_switch_on;
    }
}
