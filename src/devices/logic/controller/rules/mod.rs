//! Decides what the rules of one output want.
//!
//! A *rule* wants a level while all its conditions hold. [`RuleSet`] combines the rules into one
//! *result*: the highest level that any rule wants. The rule that it comes from is its *source*.
//!
//! `legacy` runs thresholds, schedules and hold wires, and answers the questions that depend on an
//! output's combine mode.
//!
//! A *value rule* compares a value, as a thermostat does. A plain command overrules it for at most
//! [`OVERRIDE_MAX`].

mod alarm;
mod automation;
mod editing;
mod legacy;
mod min_times;
mod resume;
mod rule_runner;
mod stored;
mod wire_runner;
mod wires;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) use self::automation::{RuleChange, RunningAutomation};
pub(super) use self::editing::Edits;
use self::legacy::LegacyState;
pub(super) use self::stored::{IgnoredAutomation, StoredAutomations};
pub(super) use self::wire_runner::WireRequest;
use crate::controller::common::{Cause, Deadlines, Demand};
use crate::controller::conditions::{Readings, WallClock};
use crate::controller::driver::DriverState;
use crate::{DeviceName, KeyPart, Level, Trust};

/// How long a value rule can be overruled. Without this limit, a heater that was switched on in a
/// warm room would stay on, because its rule would never change.
pub(crate) const OVERRIDE_MAX: Duration = Duration::from_hours(1);

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RuleSet {
    /// The automations that are valid and not paused, by their key. They are boxed, because half
    /// of the slots in the map are empty.
    members: BTreeMap<KeyPart, Box<RunningAutomation>>,
    /// The rule whose "off" waits for the output's `min-on`, and the demand that lasts until then.
    lingering: Option<(KeyPart, Demand)>,
    /// `is_waiting` is set only because of `min-off`.
    awaits_min_off: bool,
    /// `None`: no rule wants a level.
    result: Option<Demand>,
    /// The rule that the result comes from. `None` after the end of a timer or of that rule.
    source: Option<KeyPart>,
    /// The result is "on", but its rules may not switch the output on yet.
    is_waiting: bool,
    edits: Edits,
    /// The output is an alert switch. See `alarm`.
    are_alarms: bool,
    legacy: LegacyState,
}

impl RuleSet {
    /// Makes the highest level that a rule wants the result.
    fn merge_highest(&mut self, now: Duration, changes: &[RuleChange]) {
        match self.iter().filter_map(|(_, rule)| rule.level()).max() {
            Some(Level::OFF) if changes.is_empty() => match self.withdrawal() {
                Some(cause) => self.set_result(Some(Demand::off(cause))),
                None => self.follow_level(now, Some(Level::OFF)),
            },
            Some(highest) => self.follow_level(now, Some(highest)),
            None => self.set_result(None),
        }
    }

    /// Returns the cause of "off" if the named rule that had the output on was paused or removed.
    /// The other rules have no part in that until one of them changes.
    pub(crate) fn withdrawal(&self) -> Option<Cause> {
        let result = self.result.as_ref()?;
        match &result.cause {
            Cause::RuleWithdrawn(_) => Some(result.cause.clone()),
            Cause::Automation(part) if result.level.is_on() && !self.members.contains_key(part) => {
                Some(Cause::RuleWithdrawn(part.rule_name()?.to_owned()))
            }
            _ => None,
        }
    }

    /// Follows a rule that has this level, preferably the same rule as before.
    fn follow_level(&mut self, now: Duration, level: Option<Level>) {
        let is_same = self.source_rule().is_some_and(|rule| rule.level() == level);
        let part =
            if is_same { self.source.take() } else { self.find(|rule| rule.level() == level) };
        self.follow_or_off(now, part, Cause::AutomationEnded);
    }

    fn follow_or_off(&mut self, now: Duration, part: Option<KeyPart>, cause: Cause) {
        match part {
            Some(part) => self.follow(now, part),
            None => self.set_result(Some(Demand::off(cause))),
        }
    }

    /// Makes the level of this rule the result.
    fn follow(&mut self, now: Duration, part: KeyPart) {
        let rule = &self.members[&part];
        let level = rule.level().unwrap_or(Level::OFF);

        self.result = Some(Demand { level, cause: rule.cause(&part) });
        self.source = Some(part);
        self.schedule_takeover(now);
    }

    /// Sets a result that comes from no rule.
    fn set_result(&mut self, result: Option<Demand>) {
        self.result = result;
        self.source = None;
        self.forget_takeover();
    }

    /// See `Control::provisional`.
    pub(crate) fn is_provisional(&self) -> bool {
        !self.wants_on() && self.iter().any(|(_, rule)| rule.conditions().is_provisional())
    }

    /// The Unix time at which the first rule will start, or at which all rules that want "on" now
    /// will have ended. `None` if the windows of named rules and the schedule do not decide that.
    pub(crate) fn next_window_change_s(&self) -> Option<i64> {
        let change_s = |(part, rule): (&KeyPart, &RunningAutomation)| {
            let is_counted = part.rule_name().is_some() || *part == KeyPart::Schedule;
            rule.conditions().next_window_change_s().filter(|_| is_counted)
        };
        if !self.wants_on() {
            return self.iter().filter_map(change_s).min();
        }

        let ends: Option<Vec<i64>> =
            self.iter().filter(|(_, rule)| rule.wants_on()).map(change_s).collect();
        ends?.into_iter().max()
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.members.iter().flat_map(|(part, member)| member.inputs(part))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&KeyPart, &RunningAutomation)> {
        let members = self.members.iter().map(|(part, member)| (part, member.as_ref()));
        members.filter(|(_, member)| member.is_rule())
    }

    pub(crate) fn has_rules(&self) -> bool {
        self.iter().next().is_some()
    }

    pub(crate) fn has_value_rule(&self) -> bool {
        self.members.values().any(|member| member.is_value_rule())
    }

    pub(crate) fn has_window(&self) -> bool {
        self.members.values().any(|member| member.conditions().has_window())
    }

    pub(crate) fn level(&self) -> Option<Level> {
        self.result.as_ref().map(|result| result.level)
    }

    pub(crate) fn wants_on(&self) -> bool {
        self.level().is_some_and(Level::is_on)
    }

    /// The rules' row of the priority table.
    pub(crate) fn wanted(&self) -> Option<(Level, &Cause)> {
        if let Some((_, demand)) = self.lingering.as_ref().filter(|_| !self.wants_on()) {
            return Some((demand.level, &demand.cause));
        }

        let result = self.result.as_ref()?;
        Some((if self.is_waiting { Level::OFF } else { result.level }, &result.cause))
    }

    pub(crate) fn source_rule(&self) -> Option<&RunningAutomation> {
        self.get(self.source.as_ref()?).filter(|member| member.is_rule())
    }

    pub(crate) fn set_overridden(&mut self, is_overridden: bool) {
        for member in self.members.values_mut() {
            member.set_overridden(is_overridden);
        }
    }

    /// The last rule in key order that matches.
    pub(crate) fn find(&self, matches: impl Fn(&RunningAutomation) -> bool) -> Option<KeyPart> {
        self.iter().filter(|(_, rule)| matches(rule)).last().map(|(part, _)| part.clone())
    }

    pub(crate) fn result(&self) -> Option<&Demand> {
        self.result.as_ref()
    }

    pub(crate) fn source(&self) -> Option<&KeyPart> {
        self.source.as_ref()
    }

    /// The automation that runs from this key.
    pub(crate) fn get(&self, part: &KeyPart) -> Option<&RunningAutomation> {
        self.members.get(part).map(Box::as_ref)
    }

    /// Tells whether there are neither rules nor buttons.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn mark_cycles(&mut self, dependents: &BTreeSet<DeviceName>) {
        for member in self.members.values_mut() {
            member.mark_cycles(dependents);
        }
    }

    /// Returns the cause of the pulse, if this change may pulse a momentary output.
    pub(crate) fn claim_pulse(
        &mut self,
        now: Duration,
        change: &RuleChange,
        clock: &WallClock,
    ) -> Option<Cause> {
        let rule = self.members.get_mut(&change.part)?;
        rule.claim_pulse(now, change.origin, clock).then(|| rule.cause(&change.part))
    }

    /// Evaluates all automations, and returns their changes in the order in which to merge them.
    pub(crate) fn poll(
        &mut self,
        inputs: &Readings,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) -> Vec<RuleChange> {
        let mut changes = Vec::new();
        for (part, member) in &mut self.members {
            member.poll(part, inputs, driver, timer, &mut changes);
        }

        // Among simultaneous changes, other rules beat wires, and then the last key wins.
        changes.sort_by_key(|change| self.members[&change.part].wire().is_none());
        changes
    }

    /// The trust in the rules' result.
    pub(crate) fn trust(&self) -> Trust {
        Trust::of_terms(self.iter().map(|(_, rule)| (rule.trust(), self.is_decisive(rule))))
    }
}
