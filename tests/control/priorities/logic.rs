//! Three-valued logic, for facts that the model cannot know.

use std::ops::Not;

pub(super) use self::Fact::{Maybe, No, Yes};

/// The order makes `min` the logical "and", and `max` the logical "or".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    #[default]
    No,
    Maybe,
    Yes,
}

impl Fact {
    /// What is known of a value that may be either of the two.
    pub(super) fn join(self, other: Fact) -> Fact {
        if self == other { self } else { Maybe }
    }

    /// `if self { then } else { otherwise }`
    pub(super) fn select(self, then: Fact, otherwise: Fact) -> Fact {
        match self {
            Yes => then,
            Maybe => then.join(otherwise),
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
        self.select(No, Yes)
    }
}
