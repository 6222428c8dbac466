//! Combines the rules of one output into one *result*. The rule that it comes from is its *source*.
//!
//! `any` takes the highest level that a rule wants, and `all` the lowest. The mode `latest` depends
//! on the order of changes: see the modules `latest` and `takeover`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cause::Cause;
use super::decision::Demand;
use super::driver::DriverState;
use super::rule::{RuleChange, Runner, RunningAutomation};
use super::status::Note;
use super::timer::Deadlines;
use crate::{Combine, DeviceName, KeyPart, Level};

#[derive(Clone, Debug, Default)]
pub(super) struct RuleSet {
    /// The automations that are valid and not paused, by their key.
    pub(super) members: BTreeMap<KeyPart, RunningAutomation>,
    /// A rule is paused or invalid. Under `all`, it counts as "off".
    pub(super) has_inactive: bool,
    /// The longest `min-off` of the thresholds, even of those that are paused.
    pub(super) min_off: Duration,
    /// The rule whose "on" lasts until the output's `min-on` has passed, and its demand.
    pub(super) lingering: Option<(KeyPart, Demand)>,
    /// Since the last poll, rules were removed or paused, and nothing else was edited.
    pub(super) is_withdrawn: bool,
    /// `is_waiting` is set only because of `min-off`.
    pub(super) awaits_min_off: bool,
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
            Combine::All if self.has_inactive => {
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

    pub(super) fn follow_or_off(&mut self, now: Duration, part: Option<KeyPart>, cause: Cause) {
        match part {
            Some(part) => self.follow(now, part),
            None => self.set_result(Some(Demand::off(cause))),
        }
    }

    /// Makes the level of this rule the result.
    pub(super) fn follow(&mut self, now: Duration, part: KeyPart) {
        let rule = &self.members[&part];
        let level = rule.level().unwrap_or(Level::OFF);

        self.result = Some(Demand { level, cause: rule.cause(&part) });
        self.source = Some(part);
        self.schedule_takeover(now);
    }

    /// Sets a result that comes from no rule.
    pub(super) fn set_result(&mut self, result: Option<Demand>) {
        self.result = result;
        self.source = None;
        self.takeover_at = None;
    }

    /// Decides whether a result of "on" must wait. `min_off` is the setting of the output.
    pub(super) fn update_waiting(
        &mut self,
        min_off: Duration,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) {
        self.is_waiting = false;
        self.awaits_min_off = false;
        if !self.wants_on() || driver.may_be_on() || self.source.is_none() {
            return;
        }

        let is_ready = match self.combine {
            Combine::Any => self.supporters().any(RunningAutomation::may_switch_on),
            Combine::All | Combine::Latest => {
                self.supporters().all(RunningAutomation::may_switch_on)
            }
        };
        let may_start_at =
            driver.switched_at(timer.now) + min_off.max(self.min_off_of_thresholds());
        self.awaits_min_off = is_ready && !timer.is_due(may_start_at);
        self.is_waiting = !is_ready || self.awaits_min_off;
    }

    /// A threshold's `min-off` binds all rules, except under `latest`, where each rule acts alone.
    fn min_off_of_thresholds(&self) -> Duration {
        match self.source_rule().map(|rule| &rule.runner) {
            _ if !self.is_latest() => self.min_off,
            Some(Runner::Polled(runner)) => runner.rule().min_off,
            _ => Duration::ZERO,
        }
    }

    /// The rule that continues after a restart that has ended `on for`, even if it is a plain wire.
    /// A threshold decides in its place.
    pub(super) fn source_after_restart(&self) -> Option<KeyPart> {
        self.source.clone().filter(|_| !self.has_threshold())
    }

    /// Ends the wait for the output's `min_on`. A rule that was withdrawn or has lost an input does
    /// not wait.
    pub(super) fn update_lingering(
        &mut self,
        min_on: Duration,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) {
        let Some((part, _)) = &self.lingering else { return };
        let is_sound = self.members.get(part).is_some_and(|rule| rule.trust.is_known());
        let is_needed = is_sound && !self.wants_on() && driver.may_be_on();
        if !is_needed || timer.is_due(driver.switched_at(timer.now) + min_on) {
            self.lingering = None;
        }
    }

    /// The minimum time that keeps the output from the level of this rule, if any.
    pub(super) fn delay_of(&self, part: &KeyPart) -> Option<Note> {
        if self.lingering.as_ref().is_some_and(|(lingering, _)| lingering == part) {
            return Some(Note::MinOn);
        }
        self.awaits_min_off.then_some(Note::MinOff)
    }

    /// See `Control::provisional`.
    pub(super) fn is_provisional(&self) -> bool {
        !self.wants_on() && self.rules().any(|(_, rule)| rule.gates.is_provisional())
    }

    /// Switches the result off because Solder stops.
    pub(super) fn interrupt(&mut self) {
        let source = self.source_after_restart();
        for (part, member) in &mut self.members {
            member.interrupt(source.as_ref() == Some(part));
        }
        if self.result.is_some() {
            self.set_result(Some(Demand::off(Cause::Shutdown)));
        }
    }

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
        self.members.values().any(|member| member.gates.has_window())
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
        if let Some((_, demand)) = self.lingering.as_ref().filter(|_| !self.wants_on()) {
            return Some((demand.level, &demand.cause));
        }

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
    /// a wire counts only if `includes_wires`.
    pub(super) fn end_override_of_unread(&mut self, includes_wires: bool) {
        for member in self.members.values_mut() {
            if includes_wires || member.wire().is_none() {
                member.set_overridden(false);
            }
        }
    }

    /// The last rule in key order that matches.
    pub(super) fn find(&self, matches: impl Fn(&RunningAutomation) -> bool) -> Option<KeyPart> {
        self.rules().filter(|(_, rule)| matches(rule)).last().map(|(part, _)| part.clone())
    }

    /// Tells whether a threshold wants "on" because of its `if-unknown`.
    pub(super) fn has_fallback_on(&self) -> bool {
        self.members
            .values()
            .any(|rule| rule.is_threshold() && rule.is_falling_back() && rule.wants_on())
    }
}
