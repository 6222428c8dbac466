//! Checks that all members hold the same data. At each compaction, every voter sends two checksums to all members, and
//! each member compares them with its own.
//!
//! ```text
//!   compaction applied --> checksum of all entries applied so far       immediately, at no cost
//!                      --> checksum of all keys at that revision        in slices, between other work
//! ```
//!
//! If a member's checksum differs from that of a majority of the voters, its data is corrupt. Each member detects this
//! itself, so it does not have to trust another member's verdict. If no majority agrees, some member is corrupt, but it
//! is unknown which.
//!
//! `engine/core/corruption.rs` handles the consequences of a mismatch.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::NodeId;
use solder_core::replica::DigestOf;

/// The maximum number of comparisons of each kind to keep. Compactions are minutes apart and a comparison takes
/// seconds. A member that lags further behind is compared at the next compaction.
const SUBJECTS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The members agree, or too few checksums have arrived to be sure.
    Nothing,
    /// A majority agrees, and this member differs from it.
    WeDiffer,
    /// All voters have sent their checksum, and no majority agrees.
    NobodyKnows,
}

/// The checksums received so far, by kind, subject and member.
#[derive(Debug, Default)]
pub(super) struct Digests {
    heard: [BTreeMap<DigestOf, BTreeMap<NodeId, u32>>; 2],
}

impl Digests {
    pub(super) fn hear(&mut self, of: DigestOf, from: NodeId, hash: u32) {
        let heard = &mut self.heard[kind(of)];
        heard.entry(of).or_default().insert(from, hash);
        while heard.len() > SUBJECTS_MAX {
            heard.pop_first();
        }
    }

    pub(super) fn judge(&self, of: DigestOf, me: NodeId, voters: &BTreeSet<NodeId>) -> Verdict {
        let Some(heard) = self.heard[kind(of)].get(&of) else { return Verdict::Nothing };
        let Some(own) = heard.get(&me) else { return Verdict::Nothing };
        let said: Vec<u32> = voters.iter().filter_map(|voter| heard.get(voter).copied()).collect();
        let majority = voters.len() / 2 + 1;
        let agreed = said.iter().find(|hash| said.iter().filter(|other| other == hash).count() >= majority);
        match agreed {
            Some(agreed) if agreed != own => Verdict::WeDiffer,
            None if said.len() == voters.len() => Verdict::NobodyKnows,
            _ => Verdict::Nothing,
        }
    }
}

/// The index into `Digests::heard`. Each kind has its own map, so that a burst of one kind cannot evict the other.
fn kind(of: DigestOf) -> usize {
    matches!(of, DigestOf::Keys { .. }).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_base::types::{EntryId, Revision};

    const AT: DigestOf = DigestOf::Applied(EntryId::new(1, 7));

    fn judge(me: u64, voters: impl IntoIterator<Item = u64>, heard: &[(u64, u32)]) -> Verdict {
        let mut digests = Digests::default();
        heard.iter().for_each(|(from, hash)| digests.hear(AT, NodeId(*from), *hash));
        digests.judge(AT, NodeId(me), &voters.into_iter().map(NodeId).collect())
    }

    #[test]
    fn who_differs_from_a_majority_knows() {
        assert_eq!(judge(1, 1..=3, &[(1, 5), (2, 6)]), Verdict::Nothing, "it takes a majority");
        assert_eq!(judge(1, 1..=3, &[(1, 5), (2, 6), (3, 6)]), Verdict::WeDiffer);
        assert_eq!(judge(2, 1..=3, &[(1, 5), (2, 6), (3, 6)]), Verdict::Nothing);
        assert_eq!(judge(1, 1..=3, &[(1, 5), (2, 6), (3, 7)]), Verdict::NobodyKnows);
        assert_eq!(judge(1, 1..=2, &[(1, 5), (2, 6)]), Verdict::NobodyKnows);
        assert_eq!(judge(9, 1..=3, &[(9, 5), (2, 6), (3, 6)]), Verdict::WeDiffer, "a learner");
        assert_eq!(judge(1, 1..=3, &[(2, 6), (3, 6)]), Verdict::Nothing, "not there yet");
        assert_eq!(judge(1, 1..=3, &[(1, 6), (2, 6), (3, 5)]), Verdict::Nothing);
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut digests = Digests::default();
        for revision in 0..100 {
            let of = DigestOf::Keys { revision: Revision(revision), compacted: Revision(revision) };
            digests.hear(of, NodeId(1), 0);
        }
        assert_eq!(digests.heard[1].len(), SUBJECTS_MAX);
        digests.hear(AT, NodeId(1), 5);
        digests.hear(AT, NodeId(2), 6);
        let voters = [NodeId(1), NodeId(2)].into();
        assert_eq!(
            digests.judge(AT, NodeId(1), &voters),
            Verdict::NobodyKnows,
            "the other kind has its own room"
        );
    }
}
