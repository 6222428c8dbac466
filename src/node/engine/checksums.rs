//! Checks that all members hold the same data. At each compaction, every voter sends two checksums
//! to all members, and each member compares them with its own.
//!
//! ```text
//!   compaction applied --> checksum of all entries applied so far       immediately, at no cost
//!                      --> checksum of all keys at that revision        in slices, between other work
//! ```
//!
//! If a member's checksum differs from that of a majority of the voters, its data is corrupt. Each
//! member detects this itself, so it does not have to trust another member's verdict. If no
//! majority agrees, some member is corrupt, but it is unknown which.
//!
//! `engine/core/corruption.rs` handles the consequences of a mismatch.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::NodeId;
use solder_core::replica::DigestScope;

/// The maximum number of comparisons of each kind to keep. Compactions are minutes apart and a
/// comparison takes seconds. A member that lags further behind is compared at the next compaction.
const COMPARISONS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The members agree, or too few checksums have arrived to be sure.
    NoMismatch,
    /// A majority agrees, and this member differs from it.
    LocalMismatch,
    /// All voters have sent their checksum, and no majority agrees.
    NoMajority,
}

/// The checksums received so far, by kind, subject and member.
#[derive(Debug, Default)]
pub(super) struct Checksums {
    received: [BTreeMap<DigestScope, BTreeMap<NodeId, u32>>; 2],
}

impl Checksums {
    pub(super) fn record(&mut self, subject: DigestScope, from: NodeId, hash: u32) {
        let received = &mut self.received[kind(subject)];
        received.entry(subject).or_default().insert(from, hash);
        while received.len() > COMPARISONS_MAX {
            received.pop_first();
        }
    }

    pub(super) fn compare(
        &self,
        subject: DigestScope,
        me: NodeId,
        voters: &BTreeSet<NodeId>,
    ) -> Verdict {
        let Some(received) = self.received[kind(subject)].get(&subject) else {
            return Verdict::NoMismatch;
        };
        let Some(own) = received.get(&me) else { return Verdict::NoMismatch };
        let voter_hashes: Vec<u32> =
            voters.iter().filter_map(|voter| received.get(voter).copied()).collect();
        let majority = voters.len() / 2 + 1;
        let votes_for = |hash: &u32| voter_hashes.iter().filter(|other| *other == hash).count();
        match voter_hashes.iter().find(|hash| votes_for(hash) >= majority) {
            Some(agreed) if agreed != own => Verdict::LocalMismatch,
            None if voter_hashes.len() == voters.len() => Verdict::NoMajority,
            _ => Verdict::NoMismatch,
        }
    }
}

/// The index into `Checksums::received`. Each kind has its own map, so that a burst of one kind
/// cannot evict the other.
fn kind(subject: DigestScope) -> usize {
    matches!(subject, DigestScope::Keys { .. }).into()
}

#[cfg(test)]
mod tests {
    use solder_base::types::{EntryId, Revision};

    use super::*;

    const AT: DigestScope = DigestScope::Applied(EntryId::new(1, 7));

    fn judge(me: u64, voters: impl IntoIterator<Item = u64>, received: &[(u64, u32)]) -> Verdict {
        let mut digests = Checksums::default();
        received.iter().for_each(|(from, hash)| digests.record(AT, NodeId(*from), *hash));
        digests.compare(AT, NodeId(me), &voters.into_iter().map(NodeId).collect())
    }

    #[test]
    fn who_differs_from_a_majority_knows() {
        assert_eq!(judge(1, 1..=3, &[(1, 5), (2, 6)]), Verdict::NoMismatch, "it takes a majority");
        assert_eq!(judge(1, 1..=3, &[(1, 5), (2, 6), (3, 6)]), Verdict::LocalMismatch);
        assert_eq!(judge(2, 1..=3, &[(1, 5), (2, 6), (3, 6)]), Verdict::NoMismatch);
        assert_eq!(judge(1, 1..=3, &[(1, 5), (2, 6), (3, 7)]), Verdict::NoMajority);
        assert_eq!(judge(1, 1..=2, &[(1, 5), (2, 6)]), Verdict::NoMajority);
        assert_eq!(judge(9, 1..=3, &[(9, 5), (2, 6), (3, 6)]), Verdict::LocalMismatch, "a learner");
        assert_eq!(judge(1, 1..=3, &[(2, 6), (3, 6)]), Verdict::NoMismatch, "not there yet");
        assert_eq!(judge(1, 1..=3, &[(1, 6), (2, 6), (3, 5)]), Verdict::NoMismatch);
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut digests = Checksums::default();
        for revision in 0..100 {
            let subject =
                DigestScope::Keys { revision: Revision(revision), compacted: Revision(revision) };
            digests.record(subject, NodeId(1), 0);
        }
        assert_eq!(digests.received[1].len(), COMPARISONS_MAX);
        digests.record(AT, NodeId(1), 5);
        digests.record(AT, NodeId(2), 6);
        let voters = [NodeId(1), NodeId(2)].into();
        assert_eq!(
            digests.compare(AT, NodeId(1), &voters),
            Verdict::NoMajority,
            "the other kind has its own room"
        );
    }
}
