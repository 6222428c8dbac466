//! Newtypes for ids, indexes and revisions, so that they cannot be mixed up.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Declares a numeric newtype. `$show` is its format for both `Display` and `Debug`.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty), $show:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $show, self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{self}")
            }
        }
    };
}

number!(
    /// A Raft term: one election. 0 is before the first.
    Term(u64),
    "{}"
);
number!(
    /// A position in the Raft log. The first entry has index 1; 0 is before it.
    Index(u64),
    "{}"
);
number!(
    /// A member of a cluster. An id is never reused. 0 is no member.
    NodeId(u64),
    "{:x}"
);
number!(
    /// A cluster. Boards of different clusters reject each other's connections.
    ClusterId(u64),
    "{:x}"
);
number!(
    /// A revision of the store, etcd's `main`: 1 is the empty store, and every change that has an
    /// effect adds one. Signed as in etcd's API, where -1 means "never compacted".
    Revision(i64),
    "{}"
);
number!(
    /// A lease. Signed as in etcd's API; 0 is no lease.
    LeaseId(i64),
    "{:x}"
);

impl Term {
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

impl Index {
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// The previous index; 0 stays 0.
    pub fn prev(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

impl Revision {
    pub fn next(self) -> Revision {
        Revision(self.0 + 1)
    }
}

impl LeaseId {
    pub const NONE: LeaseId = LeaseId(0);

    pub fn is_none(self) -> bool {
        self == Self::NONE
    }
}
