//! The model of one condition, such as `b0/float on`, `b1/cellar below 1 until 2` or `12:00:10 to
//! 12:00:40`.
//!
//! In the `priorities` tests, a *rule* switches an output on while its conditions are true, and a
//! *limit* keeps it off unless they are. The `View` holds the readings that the board has received.
//! A sensor reads `COLD` (0), `WARM` (2), or 1, at which a comparison keeps its last result.
//!
//! A condition on an unknown device is neither true nor false. That is separate from the model's
//! own uncertainty, which a [`Fact`] expresses as `Maybe`.

use super::logic::{Fact, Maybe, No, Yes};
use super::settings::{COLD, Condition, WARM};
use super::view::{Reading, View};

#[derive(Debug)]
pub(crate) struct ConditionState {
    condition: Condition,
    reading: Reading,
    /// Whether the board has a value for the device or the clock.
    pub(crate) is_known: Fact,
    /// The result for the last known value. This is also the memory of a comparison's hysteresis.
    pub(crate) last_result: Fact,
    /// The last update may have changed the result.
    pub(crate) has_changed: bool,
}

impl ConditionState {
    pub(crate) fn new(condition: Condition, last_result: Fact) -> ConditionState {
        let reading = Reading::Unread;
        ConditionState { condition, reading, is_known: No, last_result, has_changed: false }
    }

    pub(crate) fn update(&mut self, view: &View) {
        self.reading = match self.condition.source() {
            Some(source) => view.reading(source),
            None => view.clock,
        };
        let is_known = match self.reading {
            Reading::Unread | Reading::Unknown => No,
            Reading::Ambiguous | Reading::Fetching => Maybe,
            Reading::Level(_) | Reading::Number(_) => Yes,
        };
        let result = self.evaluate();

        self.has_changed = is_known != self.is_known || result != self.last_result;
        self.is_known = is_known;
        self.last_result = result;
    }

    fn evaluate(&self) -> Fact {
        let is_cold = self.reading == Reading::Number(COLD.into());
        let is_warm = self.reading == Reading::Number(WARM.into());
        match (self.condition, self.reading) {
            (_, Reading::Ambiguous | Reading::Fetching) => Maybe,
            (Condition::Level(_, expected), Reading::Level(is_on)) => (is_on == expected).into(),
            (Condition::Window { start_s, end_s }, Reading::Number(now_s)) => {
                (start_s..end_s).contains(&now_s).into()
            }
            (Condition::Below(_), _) if is_cold => Yes,
            (Condition::Below(_), _) if is_warm => No,
            (Condition::Above(_), _) if is_cold => No,
            (Condition::Above(_), _) if is_warm => Yes,
            // The value is unknown, or between the two bounds of the hysteresis.
            _ => self.last_result,
        }
    }

    pub(crate) fn is_true(&self) -> Fact {
        self.is_known.and(self.last_result)
    }

    pub(crate) fn is_false(&self) -> Fact {
        self.is_known.and(!self.last_result)
    }

    /// Unlike a rule, a limit does not accept a level that its report marks as uncertain.
    /// A board marks an output's level as uncertain after its driver has failed.
    pub(crate) fn satisfies_limit(&self, view: &View) -> Fact {
        let is_uncertain =
            self.condition.source().is_some_and(|source| view.uncertain.contains(&source));
        if is_uncertain && self.is_known == Yes { No } else { self.is_true() }
    }

    /// Returns whether the board may still be waiting for its first value.
    pub(crate) fn is_unread(&self) -> bool {
        matches!(self.reading, Reading::Unread | Reading::Fetching)
    }
}
