//! The checksums that one member offers for comparison.
//!
//! Busy members are never at the same entry, so each keeps the checksums of some earlier entries.
//! The older they are, the fewer remain. All members choose them by the same rule, so two members
//! that are `n` entries apart share an entry that is at most about `n` entries older still.
//!
//! ```text
//!   at entry 21:   8  12  16  18  19  20  21
//!   at entry 27:   8      16          20      22  24  25  26  27
//! ```

use serde::{Deserialize, Serialize};
use solder_base::types::{EntryId, Index, Term};

use crate::DigestScope;

/// An index that is a multiple of a power of two, its *step*, is kept for this many steps.
const STEPS_KEPT: u64 = 3;

/// The largest step is 2 to this power. That bounds the list at 31 checksums, which fit in a packet.
const STEP_BITS_MAX: u32 = 14;

/// An entry, and `Store::state_hash` after it. A tuple is shorter on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint(Index, Term, u32);

/// How two members compare at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Match {
    Same,
    OtherResult,
    OtherEntry,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Checksums {
    /// Oldest first.
    applied: Vec<Checkpoint>,
    /// The last checksum of all keys that this process has computed at a compaction.
    pub(super) keys: Option<(DigestScope, u32)>,
}

impl Checksums {
    pub(super) fn extend(&mut self, applied: &[(EntryId, u32)]) {
        let Some(&(last, _)) = applied.last() else { return };

        self.applied.retain(|&Checkpoint(index, ..)| is_kept(index, last.index));
        for &(entry, hash) in applied {
            if is_kept(entry.index, last.index) {
                self.applied.push(Checkpoint(entry.index, entry.term, hash));
            }
        }
    }

    pub(super) fn last_index(&self) -> Index {
        self.applied.last().map_or(Index(0), |&Checkpoint(index, ..)| index)
    }

    /// Compares the entries that both lists have, oldest first.
    pub(super) fn compare_applied(
        &self,
        other: &Checksums,
    ) -> impl Iterator<Item = (Index, Match)> {
        self.applied.iter().filter_map(|&Checkpoint(index, term, hash)| {
            let &Checkpoint(_, other_term, other_hash) =
                other.applied.iter().find(|checkpoint| checkpoint.0 == index)?;

            let found = match (term == other_term, hash == other_hash) {
                (true, true) => Match::Same,
                (true, false) => Match::OtherResult,
                (false, _) => Match::OtherEntry,
            };
            Some((index, found))
        })
    }

    /// Returns `None` unless both have hashed the keys at the same compaction.
    pub(super) fn has_same_keys(&self, other: &Checksums) -> Option<bool> {
        let ((scope, hash), (other_scope, other_hash)) = self.keys.zip(other.keys)?;
        (scope == other_scope).then_some(hash == other_hash)
    }
}

/// Index 0 is a store that has applied nothing, such as that of a board that is joining.
fn is_kept(index: Index, last: Index) -> bool {
    let step = 1 << index.0.trailing_zeros().min(STEP_BITS_MAX);
    index > Index(0) && last.0.saturating_sub(index.0) < STEPS_KEPT * step
}
