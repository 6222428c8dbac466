//! The model of an output's rules: which level each wire, threshold or schedule wants, and how
//! those levels combine.
//!
//! In the modes `any` and `all`, the result depends only on what the rules want now. In the mode
//! `latest`, the rule that has *acted* last decides, which usually means the rule that changed
//! last. A [`Fact`] is `Yes`, `No`, or `Maybe` if the model cannot tell.
//!
//! This is part of the `priorities` tests. They run the real device controllers of two boards in a
//! fault simulator (`World`), and compare one output per board, the *boiler*, with an independent
//! model. A `follow` *wire* copies an input, and a `hold` wire stays on for a time after the
//! input's release. A *threshold* compares a sensor with two bounds, and may have a minimum time in
//! each state. A *schedule* is on during a window of the day. A rule's *trigger* is its input,
//! comparison or window. The `View` holds the settings and readings that the board has received.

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
    /// In the mode `latest`, the level may be one that no rule wants, until a rule acts. `model.rs`
    /// sets this after an edit of the rules or an `on for` command, which can leave a level behind.
    pub(crate) may_diverge: bool,
    /// In the mode `latest`, the last action may be the "off" of a rule that a restart has lost.
    may_stay_off: bool,
    /// Some rule may have acted in the last update. `model.rs` then stops requiring "off" from an
    /// output that had reached its maximum on time.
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

        *self = Rules { may_stay_off: self.may_stay_off || has_lost_rule, ..Rules::default() };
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
                // `either` gives `Maybe` unless both facts are equal, that is, unless all rules
                // agree.
                return self.follow_latest(&actions, any_wants_on.either(all_want_on));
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
        if let Some(new_level) = actions.iter().map(|action| action.is_on).reduce(Fact::either) {
            self.level = has_acted.select(new_level, self.level);
        }
        if has_acted == Yes {
            self.may_diverge = false;
            self.may_stay_off = false;
        }

        // If all rules agree, it does not matter which of them has acted last.
        if self.level == Maybe && !self.may_diverge {
            self.level = if self.may_stay_off { consensus.at_most_maybe() } else { consensus };
        }
        has_acted
    }
}

#[derive(Debug)]
struct RuleState {
    rule: Rule,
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
        // `driven_at` is the last time at which the output's driver was running or failing. Any
        // switch was no later than that, so afterwards a minimum time runs for at most this long.
        let may_be_in_minimum_time = view.now < view.driven_at + MINIMUM_TIME;

        match (self.rule.kind, self.rule.if_unknown) {
            (RuleKind::Hold, _) => self.hold.update(view.now, trigger.is_true(), are_all_true),
            (RuleKind::Threshold { has_minimum: true }, _) if may_be_in_minimum_time => Maybe,
            // Without `if-unknown`, a wire keeps its last level while its input is unknown.
            (RuleKind::Follow, None) if self.conditions.is_empty() => trigger.last_result,
            (RuleKind::Follow, None) => {
                trigger.is_known.select(trigger.last_result, Maybe).and(are_all_true)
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
        self.is_pressed.or(is_surely_held.either(may_be_held))
    }
}
