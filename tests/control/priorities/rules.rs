//! The model of conditions, of what each rule wants, and of how rules combine.

use std::time::Duration;

use super::logic::{Fact, Maybe, No, Yes};
use super::setup::{Condition, Kind, MINIMUM_TIME, Mode, Rule};
use super::view::{Reading, View};
use crate::board::HOLD;

/// A condition with its hysteresis. An unknown condition is neither true nor false.
#[derive(Debug)]
pub(super) struct Gate {
    condition: Condition,
    state: Fact,
    is_known: Fact,
    reading: Reading,
    /// The last update may have changed the result.
    has_moved: bool,
}

impl Gate {
    pub(super) fn new(condition: Condition, state: Fact) -> Gate {
        Gate { condition, state, is_known: No, reading: Reading::Unread, has_moved: false }
    }

    pub(super) fn update(&mut self, view: &View) {
        let before = (self.is_known, self.state);
        self.reading = self.condition.source().map_or(view.clock, |source| view.reading(source));
        self.is_known = match self.reading {
            Reading::Unread | Reading::Unknown => No,
            Reading::Ambiguous | Reading::Fetching => Maybe,
            _ => Yes,
        };
        self.state = match (self.condition, self.reading) {
            (_, Reading::Ambiguous | Reading::Fetching) => Maybe,
            (Condition::Level(_, needed), Reading::Level(is_on)) => (is_on == needed).into(),
            (Condition::Window(start, end), Reading::Number(now)) => {
                (start..end).contains(&now).into()
            }
            (Condition::Below(_), Reading::Number(0))
            | (Condition::Above(_), Reading::Number(2)) => Yes,
            (Condition::Below(_), Reading::Number(2))
            | (Condition::Above(_), Reading::Number(0)) => No,
            _ => self.state,
        };
        self.has_moved = before != (self.is_known, self.state);
    }

    pub(super) fn is_true(&self) -> Fact {
        self.is_known.min(self.state)
    }

    /// A limit does not accept an uncertain level.
    pub(super) fn satisfies_limit(&self, view: &View) -> Fact {
        let is_uncertain =
            self.condition.source().is_some_and(|source| view.uncertain.contains(&source));
        if is_uncertain && self.is_known == Yes { No } else { self.is_true() }
    }

    pub(super) fn is_unread(&self) -> bool {
        matches!(self.reading, Reading::Unread | Reading::Fetching)
    }

    fn is_false(&self) -> Fact {
        self.is_known.min(!self.state)
    }
}

#[derive(Debug)]
struct RuleState {
    rule: Rule,
    trigger: Gate,
    gates: Vec<Gate>,
    wants: Fact,
    is_pressed: Fact,
    surely_held_until: Duration,
    maybe_held_until: Duration,
}

impl RuleState {
    /// A rule may inherit its hysteresis or its hold from before an edit or a restart.
    fn new(rule: &Rule) -> RuleState {
        RuleState {
            rule: rule.clone(),
            trigger: Gate::new(rule.trigger, Maybe),
            gates: rule.gates.iter().map(|gate| Gate::new(*gate, Maybe)).collect(),
            wants: Maybe,
            is_pressed: Maybe,
            surely_held_until: Duration::ZERO,
            maybe_held_until: Duration::ZERO,
        }
    }

    fn evaluate(&mut self, view: &View) -> Fact {
        let mut is_unread = false;
        for gate in self.gates.iter_mut().chain([&mut self.trigger]) {
            gate.update(view);
            is_unread |= gate.is_unread();
        }
        if is_unread {
            self.trigger.state = Maybe;
            return Maybe;
        }

        let is_open = self.gates.iter().map(Gate::is_true).min().unwrap_or(Yes);
        let is_closed = self.gates.iter().map(Gate::is_false).max().unwrap_or(No);
        match (self.rule.kind, self.rule.if_unknown) {
            (Kind::Hold, _) => self.hold(view.now, is_open),
            (Kind::Threshold { has_minimum: true }, _)
                if view.now < view.driven_at + MINIMUM_TIME =>
            {
                Maybe
            }
            (Kind::Follow, None) if self.gates.is_empty() => self.trigger.state,
            (Kind::Follow, None) => {
                self.trigger.is_known.select(self.trigger.state, Maybe).min(is_open)
            }
            (_, Some(true)) => !self.trigger.is_false().max(is_closed),
            _ => self.trigger.is_true().min(is_open),
        }
    }

    /// Tells whether the rule may have acted although it wants the same level as before: for a new
    /// press, at either end of a window, or because its input and a gate have changed together.
    fn may_have_repeated(&self) -> bool {
        let is_repeating = match self.rule.kind {
            Kind::Schedule => true,
            Kind::Hold => self.wants == Yes,
            _ => false,
        };
        let gates_moved = self.gates.iter().filter(|gate| gate.has_moved).count();
        let moves = gates_moved + usize::from(self.trigger.has_moved);
        moves > 1 || (moves == 1 && is_repeating)
    }

    fn hold(&mut self, now: Duration, is_open: Fact) -> Fact {
        if self.is_pressed == Yes {
            self.surely_held_until = now + HOLD;
        }
        if self.is_pressed != No {
            self.maybe_held_until = now + HOLD;
        }
        if is_open != Yes {
            self.surely_held_until = now;
        }
        if is_open == No {
            self.maybe_held_until = now;
        }

        self.is_pressed = self.trigger.is_true().min(is_open);
        let is_held =
            Fact::from(now < self.surely_held_until).join((now < self.maybe_held_until).into());
        self.is_pressed.max(is_held)
    }
}

/// The active rules of one output.
#[derive(Debug, Default)]
pub(super) struct Rules {
    states: Vec<RuleState>,
    pub(super) mode: Mode,
    pub(super) level: Fact,
    /// Under `latest`, the level may be one that no rule wants, until the next change.
    pub(super) may_lag: bool,
    /// Under `latest`, the last change may be the "off" of a rule that the board's store has lost.
    may_stay_off: bool,
    /// No rule has acted in the last update.
    pub(super) is_quiet: bool,
}

impl Rules {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.states.iter().map(|state| &state.rule)
    }

    pub(super) fn len(&self) -> usize {
        self.states.len()
    }

    /// Under `latest`, a threshold that wants "on" may take over before its hour has passed.
    pub(super) fn allow_takeover(&mut self) {
        let is_waiting = |state: &RuleState| {
            matches!(state.rule.kind, Kind::Threshold { .. }) && state.wants != No
        };
        if self.mode == Mode::Latest && self.states.iter().any(is_waiting) {
            self.level = self.level.max(Maybe);
        }
    }

    /// Replaces the rules. Unchanged rules keep their state.
    pub(super) fn replace(&mut self, rules: &[&Rule]) {
        self.states.retain(|state| rules.contains(&&state.rule));
        for rule in rules {
            if !self.iter().any(|known| known == *rule) {
                self.states.push(RuleState::new(rule));
            }
        }
        self.level = Maybe;
    }

    /// Starts again with the rules in the board's own store, which may be outdated.
    pub(super) fn restart(&mut self, view: &View) {
        let rules = view.rules();
        let has_lost_rule = self.iter().any(|rule| !rules.contains(&rule));
        let may_stay_off = self.may_stay_off || has_lost_rule;

        *self = Rules { mode: view.mode(), may_stay_off, ..Rules::default() };
        self.replace(&rules);
    }

    /// Updates the level, and returns whether that was a change that ends a plain override.
    pub(super) fn update(&mut self, view: &View) -> Fact {
        // Each entry tells whether a rule has acted, and with which level.
        let mut actions = Vec::new();
        for state in &mut self.states {
            let wants = state.evaluate(view);
            let mut has_acted = state.wants.select(!wants, wants);
            state.wants = wants;

            if state.may_have_repeated() {
                has_acted = has_acted.max(Maybe);
            }

            if state.rule.kind == Kind::Hold && wants == No && has_acted != No {
                // The end of a hold hands over to the other rules.
                actions.push((Maybe, Maybe));
            } else if has_acted != No {
                actions.push((has_acted, wants));
            }
        }

        self.is_quiet = actions.is_empty();
        let highest = self.states.iter().map(|state| state.wants).max().unwrap_or(No);
        let lowest = self.states.iter().map(|state| state.wants).min().unwrap_or(No);
        let old_level = self.level;
        self.level = match self.mode {
            Mode::Any => highest,
            Mode::All => lowest,
            Mode::Latest => return self.follow_latest(&actions, highest.join(lowest)),
        };

        // Simultaneous changes may have an order, with another result in between.
        let has_changed = old_level.select(!self.level, self.level);
        if actions.len() > 1 { has_changed.max(Maybe) } else { has_changed }
    }

    fn follow_latest(&mut self, actions: &[(Fact, Fact)], consensus: Fact) -> Fact {
        let has_changed = actions.iter().map(|(has_acted, _)| *has_acted).max().unwrap_or(No);
        if let Some(level) = actions.iter().map(|(_, level)| *level).reduce(Fact::join) {
            self.level = has_changed.select(level, self.level);
        }

        self.may_lag &= has_changed != Yes;
        self.may_stay_off &= has_changed != Yes;
        if self.level == Maybe && !self.may_lag {
            self.level = if self.may_stay_off { consensus.min(Maybe) } else { consensus };
        }
        has_changed
    }
}
