//! The model of one automation rule: which level it wants, and when it *acts* (asks for a level).
//!
//! | Kind of rule | Wants "on" |
//! |---|---|
//! | Named rule | While all of its conditions are true |
//! | `follow` wire | While its input is on |
//! | `hold` wire | While its input is on, and for `HOLD_TIME` afterwards |
//! | Threshold | While a sensor is beyond a bound, optionally with a minimum time in each state |
//! | Schedule | During a window of the day |

use super::alarm::Alarm;
use crate::priorities::conditions::ConditionState;
use crate::priorities::coverage::{Feature, RAISED_ALARM, RESTORED_ALARM, deciding};
use crate::priorities::logic::{Fact, Maybe, No, Yes};
use crate::priorities::settings::{Fallback, MINIMUM_TIME, Rule, RuleKind};
use crate::priorities::timers::OffDelay;
use crate::priorities::view::View;
use crate::sim::board::HOLD_TIME;

/// A rule has asked for a level, or may have.
pub(super) struct RuleAction {
    pub(super) has_happened: Fact,
    pub(super) is_on: Fact,
}

#[derive(Debug)]
pub(super) struct RuleState {
    pub(super) rule: Rule,
    /// The rule's trigger, followed by its `while` conditions.
    conditions: Vec<ConditionState>,
    pub(super) wants_on: Fact,
    /// Whether all conditions are known.
    pub(super) is_known: Fact,
    is_any_false: Fact,
    /// Whether the rule has acted in the last update.
    has_acted: Fact,
    /// The rule has switched the rules' level off, and waits for the output's `min-on`.
    pub(super) awaits_min_on: Fact,
    hold: OffDelay,
    pub(super) alarm: Alarm,
}

impl RuleState {
    pub(super) fn may_be_counting(&self) -> bool {
        self.conditions.iter().any(|it| it.has_delay() && it.last_test != No && it.is_true() != Yes)
    }

    /// Everything starts as `Maybe`, because a rule may inherit its hysteresis or its hold time
    /// from before an edit or a restart.
    pub(super) fn new(rule: &Rule, view: &View) -> RuleState {
        let conditions =
            rule.all_conditions().map(|&condition| ConditionState::of_rule(condition, view));
        RuleState {
            rule: rule.clone(),
            conditions: conditions.collect(),
            wants_on: Maybe,
            is_known: Maybe,
            is_any_false: Maybe,
            has_acted: Maybe,
            awaits_min_on: Maybe,
            hold: OffDelay::new(HOLD_TIME, Maybe),
            alarm: Alarm::new(view),
        }
    }

    /// Returns `None` if the rule has certainly not acted.
    pub(super) fn update(&mut self, view: &View) -> Option<RuleAction> {
        self.is_known = Yes;
        self.is_any_false = No;
        for condition in &mut self.conditions {
            condition.is_raised = self.alarm.is_raised;
            condition.update(view);
            self.is_known = self.is_known.and(condition.is_known);
            self.is_any_false = self.is_any_false.or(condition.is_false());
        }

        let wants_on = self.evaluate(view);
        self.has_acted = self.wants_on.differs_from(wants_on);
        self.wants_on = wants_on;
        self.update_alarm(view);
        if self.may_have_acted_again() {
            self.has_acted = self.has_acted.at_least_maybe();
        }

        if self.has_acted == No {
            None
        } else if self.rule.kind == RuleKind::Hold && wants_on == No {
            // The end of a hold does not switch off. It returns control to the other rules.
            Some(RuleAction { has_happened: Maybe, is_on: Maybe })
        } else {
            Some(RuleAction { has_happened: self.has_acted, is_on: wants_on })
        }
    }

    fn update_alarm(&mut self, view: &View) {
        if self.rule.is_wire() {
            // The model leaves open whether the release of its input clears the alarm of a wire.
            let is_refuted = Fact::any(self.conditions[1..].iter().map(ConditionState::is_false));
            self.alarm.update(view, self.wants_on.at_most_maybe(), is_refuted);
            return;
        }

        // Without a fallback, a rule that has not read a device is surely not raised by it.
        let wants_on = match self.rule.if_unknown {
            Some(Fallback::On | Fallback::Hold) => self.wants_on,
            _ => self.wants_on.and(Fact::all(self.conditions.iter().map(ConditionState::is_true))),
        };
        self.alarm.update(view, wants_on, self.is_any_false);
    }

    /// Returns whether the rule wants the output on.
    fn evaluate(&mut self, view: &View) -> Fact {
        // After a start, a board asks the cluster whether an alarm was raised.
        let has_delay = self.conditions.iter().any(ConditionState::has_delay);
        if view.is_alert && has_delay && !view.has_snapshot {
            self.hold = OffDelay::new(HOLD_TIME, Maybe);
            return Maybe;
        }

        if self.conditions.iter().any(ConditionState::is_unread) {
            // The board is still waiting for the first value of a device. The model predicts
            // neither the level nor the result that the trigger remembers from this time.
            self.conditions[0].last_test = Maybe;
            return Maybe;
        }

        let trigger = &self.conditions[0];
        let is_enabled = self.is_enabled();
        let are_all_true = trigger.is_true().and(is_enabled);
        // The output's last switch was no later than `driver_busy_at`.
        if self.rule.has_minimum() && view.now < view.driver_busy_at + MINIMUM_TIME {
            return Maybe;
        }

        match (self.rule.kind, self.rule.if_unknown) {
            (RuleKind::Hold, _) => {
                self.hold.cancel_if(!is_enabled);
                self.hold.update(view.now, are_all_true)
            }
            // Without `if-unknown`, a wire keeps its last level while its input is unknown.
            (RuleKind::Follow, None) if self.rule.conditions.is_empty() => trigger.last_test,
            (RuleKind::Follow, None) => {
                trigger.is_known.if_else(trigger.last_test, Maybe).and(is_enabled)
            }
            // A condition that is known to be false switches off, whatever `if-unknown` says.
            (_, Some(Fallback::On)) => !self.is_any_false,
            (_, Some(Fallback::Hold)) => are_all_true.or(self.wants_on).and(!self.is_any_false),
            _ => are_all_true,
        }
    }

    /// Returns whether the conditions after the trigger are true.
    fn is_enabled(&self) -> Fact {
        Fact::all(self.conditions[1..].iter().map(ConditionState::is_true))
    }

    /// Returns whether the rule may have acted although it wants the same level as before: for a
    /// new press, at either end of a window, or because two of its inputs have changed together.
    fn may_have_acted_again(&self) -> bool {
        let change_count = self.conditions.iter().filter(|condition| condition.has_changed).count();
        match (change_count, self.rule.kind) {
            // A schedule is idle while one of its conditions is not true.
            (1, RuleKind::Schedule) => self.is_enabled() != No,
            (1, RuleKind::Hold) => self.wants_on == Yes,
            _ => change_count > 1,
        }
    }

    /// `was_on` and `is_on` are the level of all rules together, before and after the last update.
    pub(super) fn update_min_on(&mut self, was_on: Fact, is_on: Fact) {
        let has_switched_off = was_on.and(self.has_acted).and(!self.wants_on);
        // A rule that is off because of a failed sensor does not wait. If it also has a false
        // condition, it may wait.
        let may_wait = self.is_known.or(self.is_any_false.at_most_maybe());
        self.awaits_min_on = self.awaits_min_on.or(has_switched_off).and(!is_on).and(may_wait);
    }

    /// Returns the names of the counts for what has decided the rule's level.
    pub(super) fn coverage(&self, view: &View) -> Vec<&'static str> {
        let conditions = deciding(&self.conditions, Yes, ConditionState::is_true);
        let features = conditions.iter().flat_map(|condition| condition.features(view));
        let mut names: Vec<_> = features.map(Feature::name_in_rule).collect();

        names.extend(conditions.iter().flat_map(|condition| condition.fault_cases(view)));
        if conditions.iter().any(|condition| condition.has_skipped_delay) {
            names.push(if self.alarm.is_restored { RESTORED_ALARM } else { RAISED_ALARM });
        }
        names
    }
}
