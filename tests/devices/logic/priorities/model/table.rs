//! The priority table, from which the model predicts whether an output is on.
//!
//! Each row is one reason for a level, and the highest row that applies decides. The `Model` keeps
//! the state of each reason up to date, and the `View` is what the board has received. A [`Fact`]
//! is `Yes`, `No`, or `Maybe` if it depends on a race. A prediction of `Maybe` allows both levels.

use super::Model;
use crate::priorities::commands::Candidate;
use crate::priorities::conditions::ConditionState;
use crate::priorities::coverage::{Feature, deciding};
use crate::priorities::logic::{Fact, Maybe, No, Yes};
use crate::priorities::settings::CombineMode;
use crate::priorities::view::View;

/// The rows of the priority table, from the highest priority to the lowest.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Row {
    /// The pause after the output's maximum on time (`longest-on`).
    Rest,
    /// Another output is on or has been commanded on, and the two may never be on together.
    Interlock,
    /// A stored safety condition is not known to be true.
    Limit,
    /// The command `off for` or `off keep`.
    LastingOff,
    /// The board has had no quorum for a while.
    Failsafe,
    Command,
    /// `off for` has ended, and the output returns to the level that it had before.
    Return,
    /// The board has restored an "on" from a local store that is out of date.
    StaleStore,
    /// The maximum on time has expired.
    LongestOn,
    /// The rules want "off", but the output has not been on for its `min-on`.
    MinOn,
    /// The output has not been off for its `min-off`.
    MinOff,
    /// A rule was removed or paused while the output was off.
    Withdrawal,
    /// A rule may want "on" only because of an old value.
    UntrustedInput,
    /// The automation rules, in each of the three modes in which several of them combine.
    AnyRule,
    AllRules,
    LatestRule,
    NoRules,
}

impl Row {
    /// Returns the name under which the simulator counts the samples that this row has decided.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Row::Rest => "row: rest",
            Row::Interlock => "row: interlock",
            Row::Limit => "row: limit",
            Row::LastingOff => "row: lasting off",
            Row::Failsafe => "row: failsafe",
            Row::Command => "row: command",
            Row::Return => "row: return",
            Row::StaleStore => "row: stale store",
            Row::LongestOn => "row: longest-on",
            Row::MinOn => "row: min-on",
            Row::MinOff => "row: min-off",
            Row::Withdrawal => "row: withdrawal",
            Row::UntrustedInput => "row: untrusted input",
            Row::AnyRule => "row: any rule",
            Row::AllRules => "row: all rules",
            Row::LatestRule => "row: latest rule",
            Row::NoRules => "row: no rules",
        }
    }
}

struct RowState {
    row: Row,
    applies: Fact,
    is_on: Fact,
}

#[derive(Clone, Copy)]
pub(crate) struct Prediction {
    pub(crate) is_on: Fact,
    /// The highest row that certainly applies.
    pub(crate) reason: Row,
}

impl Model {
    /// Commands can be delayed or lost, so several *candidates* may be the last command. The model
    /// requires a level only if all of them lead to it.
    pub(crate) fn predict(&self, view: &View) -> Prediction {
        let (oldest, newer) =
            self.commands.candidates.split_first().expect("there is always a candidate");

        let mut prediction = self.predict_assuming(view, oldest);
        for command in newer {
            let alternative = self.predict_assuming(view, command);
            prediction.is_on = prediction.is_on.same_or_maybe(alternative.is_on);
            prediction.reason = alternative.reason;
        }
        prediction
    }

    fn predict_assuming(&self, view: &View, last_command: &Candidate) -> Prediction {
        let mut prediction = Prediction { is_on: No, reason: Row::NoRules };
        // Go from the lowest row to the highest, so that each row can overrule those below it. A
        // row that only `Maybe` applies makes the level `Maybe`, unless it agrees with them.
        for state in self.table(view, last_command).into_iter().rev() {
            prediction.is_on = state.applies.if_else(state.is_on, prediction.is_on);
            if state.applies == Yes {
                prediction.reason = state.row;
            }
        }
        prediction
    }

    fn table(&self, view: &View, command: &Candidate) -> [RowState; 16] {
        let is_lasting_off = command.is_active.and(command.is_lasting_off());
        let is_failsafe_on = self.safety.failsafe.is_some_and(|failsafe| failsafe.level.is_on());
        // A board learns that its local store was out of date from its first snapshot of the store.
        let is_stale = if view.has_restored_outdated_on && !view.has_snapshot { Maybe } else { No };
        let is_stale_off = if self.may_have_restored_off { Maybe } else { No };
        let may_distrust = if self.rules.may_rely_on_untrusted_input() { Maybe } else { No };
        let has_rules = self.rules_level().is_some();
        let rules_row = match self.rules.mode {
            CombineMode::Any => Row::AnyRule,
            CombineMode::All => Row::AllRules,
            CombineMode::Latest => Row::LatestRule,
        };

        [
            RowState { row: Row::Rest, applies: self.is_resting, is_on: No },
            RowState {
                row: Row::Interlock,
                applies: self.is_interlocked_after(view, command),
                is_on: No,
            },
            RowState { row: Row::Limit, applies: self.is_limit_tripped, is_on: No },
            RowState { row: Row::LastingOff, applies: is_lasting_off, is_on: No },
            RowState {
                row: Row::Failsafe,
                applies: self.is_in_failsafe,
                is_on: is_failsafe_on.into(),
            },
            RowState {
                row: Row::Command,
                applies: command.is_active,
                is_on: command.is_on().into(),
            },
            RowState { row: Row::Return, applies: command.returns_on(), is_on: Yes },
            RowState { row: Row::StaleStore, applies: is_stale, is_on: Yes },
            RowState { row: Row::StaleStore, applies: is_stale_off, is_on: No },
            RowState {
                row: Row::LongestOn,
                applies: self.is_off_since_longest_on.into(),
                is_on: No,
            },
            RowState { row: Row::MinOn, applies: self.awaits_min_on(view, command), is_on: Yes },
            RowState { row: Row::MinOff, applies: self.awaits_min_off(view, command), is_on: No },
            RowState { row: Row::Withdrawal, applies: command.is_off_after_withdrawal, is_on: No },
            RowState { row: Row::UntrustedInput, applies: may_distrust, is_on: No },
            RowState { row: rules_row, applies: has_rules.into(), is_on: self.rules.level },
            RowState { row: Row::NoRules, applies: Yes, is_on: self.level_without_rules },
        ]
    }

    /// Returns the names of the counts for what has decided a level that the model requires.
    pub(crate) fn coverage(&self, view: &View, required: Prediction) -> Vec<&'static str> {
        let mut names = vec![required.reason.name()];
        names.extend(self.return_coverage(view, required.is_on));
        names.extend(self.interlock_coverage(view, required.is_on));
        if matches!(required.reason, Row::AnyRule | Row::AllRules) {
            names.extend(self.rules.coverage(view));
        }

        let is_held_off = required.reason == Row::Limit && self.rules_level() == Some(Yes);
        if is_held_off || required.is_on == Yes {
            for condition in deciding(&self.limit, Yes, ConditionState::is_true) {
                names.extend(condition.features(view).into_iter().map(Feature::name_in_limit));
            }
        }
        names
    }
}
