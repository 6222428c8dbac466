//! Three-valued logic, for facts that the model of the priority table cannot always know.
//!
//! That model predicts whether an output is on. It uses `Maybe` if the answer depends on a race.
//! The order `No < Maybe < Yes` makes "and" the minimum, and "or" the maximum.

use std::ops::Not;

pub(crate) use self::Fact::{Maybe, No, Yes};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fact {
    #[default]
    No,
    Maybe,
    Yes,
}

impl Fact {
    pub(crate) fn and(self, other: impl Into<Fact>) -> Fact {
        self.min(other.into())
    }

    pub(crate) fn or(self, other: impl Into<Fact>) -> Fact {
        self.max(other.into())
    }

    pub(crate) fn all(facts: impl IntoIterator<Item = Fact>) -> Fact {
        facts.into_iter().fold(Yes, Fact::and)
    }

    pub(crate) fn any(facts: impl IntoIterator<Item = Fact>) -> Fact {
        facts.into_iter().fold(No, Fact::or)
    }

    /// Turns `Yes` into `Maybe`.
    pub(crate) fn at_most_maybe(self) -> Fact {
        self.min(Maybe)
    }

    /// Turns `No` into `Maybe`.
    pub(crate) fn at_least_maybe(self) -> Fact {
        self.max(Maybe)
    }

    /// Returns what is known about a value that may be either of the two.
    pub(crate) fn same_or_maybe(self, other: Fact) -> Fact {
        if self == other { self } else { Maybe }
    }

    pub(crate) fn differs_from(self, other: Fact) -> Fact {
        self.if_else(!other, other)
    }

    /// `if self { then } else { otherwise }`
    pub(crate) fn if_else(self, then: Fact, otherwise: Fact) -> Fact {
        match self {
            Yes => then,
            Maybe => then.same_or_maybe(otherwise),
            No => otherwise,
        }
    }
}

impl From<bool> for Fact {
    fn from(is_true: bool) -> Fact {
        if is_true { Yes } else { No }
    }
}

impl Not for Fact {
    type Output = Fact;

    fn not(self) -> Fact {
        self.if_else(No, Yes)
    }
}
