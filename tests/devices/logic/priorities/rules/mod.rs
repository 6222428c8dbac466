//! The model of an output's automation rules: how the levels of [single] rules combine.
//!
//! In the modes `any` and `all`, the result depends only on what the rules want now. In the mode
//! `latest`, the rule that has *acted* (asked for a level) last decides. The `View` is what the
//! board has received. A [`Fact`] is `Yes`, `No`, or `Maybe` if the model cannot tell.

mod alarm;
mod single;

use self::single::{RuleAction, RuleState};
use super::coverage::deciding;
use super::logic::{Fact, Maybe, No, Yes};
use super::settings::{CombineMode, Rule};
use super::view::View;

/// The active rules of one output.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    states: Vec<RuleState>,
    pub(crate) mode: CombineMode,
    /// In the mode `all`, a paused rule counts as off.
    has_paused_rule: bool,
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

impl Rules {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.states.iter().map(|state| &state.rule)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// Returns whether the rules may want "on" only because of a device without a trusted value.
    /// They may then keep the output on, but need not switch it on.
    pub(crate) fn may_rely_on_untrusted_input(&self) -> bool {
        if self.mode == CombineMode::Any {
            !self.states.iter().any(|state| state.wants_on == Yes && state.is_known == Yes)
        } else {
            self.states.iter().any(|state| state.is_known != Yes)
        }
    }

    /// Returns whether the rules want "off" although they know their inputs, and no `for` is
    /// counting.
    pub(crate) fn are_certainly_off(&self) -> bool {
        self.level == No && self.states.iter().all(|it| it.is_known == Yes && !it.may_be_counting())
    }

    /// Returns whether a rule that has switched the level off still waits for `min-on`.
    pub(crate) fn awaits_min_on(&self) -> Fact {
        Fact::any(self.states.iter().map(|state| state.awaits_min_on))
    }

    pub(crate) fn end_min_on_if(&mut self, has_ended: Fact) {
        for state in &mut self.states {
            state.awaits_min_on = state.awaits_min_on.and(!has_ended);
        }
    }

    /// In the mode `latest`, thresholds decide again one hour after another rule has acted, which
    /// is called a *takeover*. This method allows for a takeover now: if a threshold may want "on",
    /// the model no longer requires the output to be off.
    pub(crate) fn allow_takeover(&mut self) {
        let has_waiting_threshold =
            self.states.iter().any(|state| state.rule.is_threshold() && state.wants_on != No);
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
                self.states.push(RuleState::new(rule, view));
            }
        }
        self.mode = view.combine_mode();
        self.has_paused_rule = view.has_paused_rule();
        // The level is open until the next update has evaluated the new rules.
        self.level = Maybe;
    }

    /// Like `replace`, if rules were only removed or paused. The remaining rules are known, so
    /// their level is known too.
    pub(crate) fn withdraw(&mut self, view: &View) {
        self.replace(view);
        self.combine(&[]);
    }

    /// Starts again with the rules in the board's local store, which may be out of date.
    pub(crate) fn restart(&mut self, view: &View) {
        let new_rules = view.rules();
        let has_lost_rule = self.iter().any(|rule| !new_rules.contains(&rule));
        // In the mode `all`, a paused rule wants "off". Another mode no longer has that rule.
        let has_lost_paused_rule = self.has_paused_rule
            && self.mode == CombineMode::All
            && view.combine_mode() != CombineMode::All;

        let old_states = std::mem::take(&mut self.states);
        *self = Rules {
            may_be_off_by_lost_rule: self.may_be_off_by_lost_rule
                || has_lost_rule
                || has_lost_paused_rule,
            ..Rules::default()
        };
        self.replace(view);

        for state in &mut self.states {
            if let Some(old) = old_states.iter().find(|old| old.rule == state.rule) {
                state.alarm = old.alarm.after_restart(view);
            }
        }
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

        let old_level = self.level;
        let has_changed = self.combine(&actions);

        // Of several simultaneous actions, any may be the one that has switched the level off.
        let was_on = if actions.len() > 1 { Maybe } else { old_level };
        for state in &mut self.states {
            state.update_min_on(was_on, self.level);
        }
        has_changed
    }

    /// Updates the level, and returns whether the rules have changed.
    fn combine(&mut self, actions: &[RuleAction]) -> Fact {
        let old_level = self.level;
        self.level = match self.mode {
            CombineMode::Any => self.any_wants_on(),
            CombineMode::All => self.all_want_on().and(!self.has_paused_rule),
            CombineMode::Latest => {
                let consensus = self.any_wants_on().same_or_maybe(self.all_want_on());
                return self.follow_latest(actions, consensus);
            }
        };

        // The controller may see simultaneous changes one by one, with another result in between.
        let has_changed = old_level.differs_from(self.level);
        if actions.len() > 1 { has_changed.at_least_maybe() } else { has_changed }
    }

    /// Returns the names of the counts for what has decided the level.
    pub(crate) fn coverage(&self, view: &View) -> Vec<&'static str> {
        let neutral = match self.mode {
            CombineMode::All if self.has_paused_rule => {
                return Vec::from_iter((self.all_want_on() == Yes).then_some("paused under `all`"));
            }
            CombineMode::All => Yes,
            CombineMode::Any => No,
            CombineMode::Latest => return Vec::new(),
        };

        let mut names = Vec::new();
        for state in deciding(&self.states, neutral, |state| state.wants_on) {
            names.extend(state.coverage(view));
            if state.rule.is_named() {
                let is_mixed = !self.iter().all(Rule::is_named);
                names.push(if is_mixed { "named rule among older forms" } else { "named rule" });
            }
        }
        names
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
