//! The model of an output's automation rules: which level each rule wants, and how those levels
//! combine.
//!
//! | Kind of rule | Wants "on" |
//! |---|---|
//! | `follow` wire | While its input is on |
//! | `hold` wire | While its input is on, and for `HOLD_TIME` afterwards |
//! | Threshold | While a sensor is beyond a bound, optionally with a minimum time in each state |
//! | Schedule | During a window of the day |
//!
//! In the modes `any` and `all`, the result depends only on what the rules want now. In the mode
//! `latest`, the rule that has *acted* (asked for a level) last decides. The `View` is what the
//! board has received. A [`Fact`] is `Yes`, `No`, or `Maybe` if the model cannot tell.

use std::time::Duration;

use super::conditions::ConditionState;
use super::logic::{Fact, Maybe, No, Yes};
use super::settings::{CombineMode, MINIMUM_TIME, Rule, RuleKind};
use super::view::View;
use crate::sim::board::HOLD_TIME;

/// The active rules of one output.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    states: Vec<RuleState>,
    pub(crate) mode: CombineMode,
    /// Whether the rules together want the output on.
    pub(crate) level: Fact,
    /// In the mode `latest`, the level may be one that no rule wants, until a rule acts. An edit of
    /// the rules or an `on for` command can leave such a level behind.
    pub(crate) may_have_leftover_level: bool,
    /// In the mode `latest`, the last action may be the "off" of a rule that a restart has lost.
    may_be_off_by_lost_rule: bool,
    /// Some rule may have acted in the last update.
    pub(crate) has_acted: bool,
}

/// A rule has asked for a level, or may have.
struct RuleAction {
    has_happened: Fact,
    is_on: Fact,
}

impl Rules {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.states.iter().map(|state| &state.rule)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    pub(crate) fn is_one_threshold_with_minimum(&self) -> bool {
        let [only] = self.states.as_slice() else { return false };
        only.rule.kind == RuleKind::Threshold { has_minimum: true }
    }

    /// In the mode `latest`, thresholds decide again one hour after another rule has acted, which
    /// is called a *takeover*. This method allows for a takeover now: if a threshold may want "on",
    /// the model no longer requires the output to be off.
    pub(crate) fn allow_takeover(&mut self) {
        let has_waiting_threshold = self.states.iter().any(|state| {
            matches!(state.rule.kind, RuleKind::Threshold { .. }) && state.wants_on != No
        });
        if self.mode == CombineMode::Latest && has_waiting_threshold {
            self.level = self.level.at_least_maybe();
        }
    }

    /// Loads the view's rules and mode. Unchanged rules keep their state.
    pub(crate) fn replace(&mut self, view: &View) {
        let new_rules = view.rules();
        self.states.retain(|state| new_rules.contains(&&state.rule));
        for rule in new_rules {
            if !self.iter().any(|existing| existing == rule) {
                self.states.push(RuleState::new(rule));
            }
        }
        self.mode = view.combine_mode();
        // The level is open until the next update has evaluated the new rules.
        self.level = Maybe;
    }

    /// Starts again with the rules in the board's replica of the store, which may be out of date.
    pub(crate) fn restart(&mut self, view: &View) {
        let new_rules = view.rules();
        let has_lost_rule = self.iter().any(|rule| !new_rules.contains(&rule));

        *self = Rules {
            may_be_off_by_lost_rule: self.may_be_off_by_lost_rule || has_lost_rule,
            ..Rules::default()
        };
        self.replace(view);
    }

    /// Updates the level. Returns whether the rules have changed in a way that ends a plain
    /// command. A plain command is a manual "on" or "off" without a duration, which overrides the
    /// rules until they change.
    pub(crate) fn update(&mut self, view: &View) -> Fact {
        let mut actions = Vec::new();
        for state in &mut self.states {
            actions.extend(state.update(view));
        }
        self.has_acted = !actions.is_empty();

        let any_wants_on = self.any_wants_on();
        let all_want_on = self.all_want_on();
        let old_level = self.level;
        self.level = match self.mode {
            CombineMode::Any => any_wants_on,
            CombineMode::All => all_want_on,
            CombineMode::Latest => {
                let consensus = any_wants_on.same_or_maybe(all_want_on);
                return self.follow_latest(&actions, consensus);
            }
        };

        // The controller may see simultaneous changes one by one, with another result in between.
        let has_changed = old_level.differs_from(self.level);
        if actions.len() > 1 { has_changed.at_least_maybe() } else { has_changed }
    }

    fn any_wants_on(&self) -> Fact {
        Fact::any(self.states.iter().map(|state| state.wants_on))
    }

    /// Without rules, nothing wants the output on.
    fn all_want_on(&self) -> Fact {
        if self.is_empty() { No } else { Fact::all(self.states.iter().map(|state| state.wants_on)) }
    }

    /// Updates the level in the mode `latest`, and returns whether a rule has acted. `consensus` is
    /// the level on which all rules agree, or else `Maybe`.
    fn follow_latest(&mut self, actions: &[RuleAction], consensus: Fact) -> Fact {
        let has_acted = Fact::any(actions.iter().map(|action| action.has_happened));
        // The order of simultaneous actions is unknown, so their level counts only if they agree.
        let requested_levels = actions.iter().map(|action| action.is_on);
        if let Some(new_level) = requested_levels.reduce(Fact::same_or_maybe) {
            self.level = has_acted.if_else(new_level, self.level);
        }
        if has_acted == Yes {
            self.may_have_leftover_level = false;
            self.may_be_off_by_lost_rule = false;
        }

        // If all rules agree, it does not matter which of them has acted last.
        if self.level == Maybe && !self.may_have_leftover_level {
            self.level =
                if self.may_be_off_by_lost_rule { consensus.at_most_maybe() } else { consensus };
        }
        has_acted
    }
}

#[derive(Debug)]
struct RuleState {
    rule: Rule,
    /// The rule's input, comparison or window.
    trigger: ConditionState,
    /// The rule's `while` conditions.
    conditions: Vec<ConditionState>,
    wants_on: Fact,
    hold: HoldTimer,
}

impl RuleState {
    /// Everything starts as `Maybe`, because a rule may inherit its hysteresis or its hold time
    /// from before an edit or a restart.
    fn new(rule: &Rule) -> RuleState {
        let unknown = |condition| ConditionState::new(condition, Maybe);
        RuleState {
            rule: rule.clone(),
            trigger: unknown(rule.trigger),
            conditions: rule.conditions.iter().copied().map(unknown).collect(),
            wants_on: Maybe,
            hold: HoldTimer { is_pressed: Maybe, ..HoldTimer::default() },
        }
    }

    /// Returns `None` if the rule has certainly not acted.
    fn update(&mut self, view: &View) -> Option<RuleAction> {
        self.trigger.update(view);
        for condition in &mut self.conditions {
            condition.update(view);
        }

        let wants_on = self.evaluate(view);
        let mut has_happened = self.wants_on.differs_from(wants_on);
        self.wants_on = wants_on;
        if self.may_have_acted_again() {
            has_happened = has_happened.at_least_maybe();
        }

        if has_happened == No {
            None
        } else if self.rule.kind == RuleKind::Hold && wants_on == No {
            // The end of a hold does not switch off. It returns control to the other rules.
            Some(RuleAction { has_happened: Maybe, is_on: Maybe })
        } else {
            Some(RuleAction { has_happened, is_on: wants_on })
        }
    }

    /// Returns whether the rule wants the output on.
    fn evaluate(&mut self, view: &View) -> Fact {
        if self.trigger.is_unread() || self.conditions.iter().any(ConditionState::is_unread) {
            // The board is still waiting for the first value of a device. The model predicts
            // neither the level nor the result that the trigger remembers from this time.
            self.trigger.last_result = Maybe;
            return Maybe;
        }

        let trigger = &self.trigger;
        let are_all_true = Fact::all(self.conditions.iter().map(ConditionState::is_true));
        let is_any_false = Fact::any(self.conditions.iter().map(ConditionState::is_false));
        // The output's last switch was no later than `driver_busy_at`.
        let may_be_in_minimum_time = view.now < view.driver_busy_at + MINIMUM_TIME;

        match (self.rule.kind, self.rule.if_unknown) {
            (RuleKind::Hold, _) => self.hold.update(view.now, trigger.is_true(), are_all_true),
            (RuleKind::Threshold { has_minimum: true }, _) if may_be_in_minimum_time => Maybe,
            // Without `if-unknown`, a wire keeps its last level while its input is unknown.
            (RuleKind::Follow, None) if self.conditions.is_empty() => trigger.last_result,
            (RuleKind::Follow, None) => {
                trigger.is_known.if_else(trigger.last_result, Maybe).and(are_all_true)
            }
            // `if_unknown` is the option that sets the level for when a device has no value. With
            // `if-unknown on`, only something that is known to be false switches off.
            (_, Some(true)) => !trigger.is_false().or(is_any_false),
            _ => trigger.is_true().and(are_all_true),
        }
    }

    /// Returns whether the rule may have acted although it wants the same level as before: for a
    /// new press, at either end of a window, or because two of its inputs have changed together.
    fn may_have_acted_again(&self) -> bool {
        let acts_on_each_change = match self.rule.kind {
            RuleKind::Schedule => true,
            RuleKind::Hold => self.wants_on == Yes,
            _ => false,
        };
        let inputs = self.conditions.iter().chain([&self.trigger]);
        let change_count = inputs.filter(|input| input.has_changed).count();
        change_count > 1 || (change_count == 1 && acts_on_each_change)
    }
}

/// The timer of a `hold` wire. It ends at some point between the two deadlines.
#[derive(Debug, Default)]
struct HoldTimer {
    is_pressed: Fact,
    surely_held_until: Duration,
    maybe_held_until: Duration,
}

impl HoldTimer {
    /// Returns whether the wire wants "on". `is_enabled` is whether its `while` conditions are
    /// true.
    fn update(&mut self, now: Duration, is_input_on: Fact, is_enabled: Fact) -> Fact {
        // A press in the previous update has lasted until now.
        if self.is_pressed == Yes {
            self.surely_held_until = now + HOLD_TIME;
        }
        if self.is_pressed != No {
            self.maybe_held_until = now + HOLD_TIME;
        }

        // A false condition ends the hold.
        if is_enabled != Yes {
            self.surely_held_until = now;
        }
        if is_enabled == No {
            self.maybe_held_until = now;
        }

        self.is_pressed = is_input_on.and(is_enabled);
        let is_surely_held = Fact::from(now < self.surely_held_until);
        let may_be_held = Fact::from(now < self.maybe_held_until);
        self.is_pressed.or(is_surely_held.same_or_maybe(may_be_held))
    }
}
