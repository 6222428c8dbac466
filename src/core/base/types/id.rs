//! Ids that consist of two numbers.

use serde::{Deserialize, Serialize};

use super::{NodeId, Revision};

/// A position in history, which identifies one change to a key: a revision, and the index of the
/// change within that revision. This is etcd's `revision{main, sub}`. Positions sort
/// chronologically.
#[derive(derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("{main}.{sub}")]
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyRev {
    pub main: Revision,
    pub sub: u32,
}

impl KeyRev {
    pub const fn new(main: i64, sub: u32) -> KeyRev {
        KeyRev { main: Revision(main), sub }
    }

    /// The last possible position in `revision`. A read at this position sees all of that
    /// revision's changes.
    pub const fn end_of(revision: Revision) -> KeyRev {
        KeyRev { main: revision, sub: u32::MAX }
    }

    /// The next position. It saturates at the maximum instead of wrapping around, because a peer
    /// may send any value.
    pub fn next(self) -> KeyRev {
        if let Some(sub) = self.sub.checked_add(1) {
            return KeyRev { main: self.main, sub };
        }

        match self.main.0.checked_add(1) {
            Some(main) => KeyRev::new(main, 0),
            None => self,
        }
    }
}

/// Identifies a proposal or a read, so that the proposing member recognizes it when it is applied.
/// Ids are unique across restarts: the upper 32 bits of `number` are random for each start, and the
/// lower 32 bits are a counter.
#[derive(derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("{origin}/{number}")]
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProposalId {
    pub origin: NodeId,
    pub number: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_position_saturates_at_the_maximum() {
        assert_eq!(KeyRev::new(1, 0).next(), KeyRev::new(1, 1));
        assert_eq!(KeyRev::end_of(Revision(1)).next(), KeyRev::new(2, 0));
        assert_eq!(KeyRev::new(i64::MAX, 0).next(), KeyRev::new(i64::MAX, 1));
        assert_eq!(KeyRev::end_of(Revision(i64::MAX)).next(), KeyRev::end_of(Revision(i64::MAX)));
    }
}
