//! Checks that all members hold the same data. At each compaction, every voter sends two checksums
//! to all members, and each member compares them with its own.
//!
//! - The checksum of all entries applied so far is available immediately, at no cost.
//! - The checksum of all keys at that revision is computed in slices, between other work.
//!
//! If a member's checksum differs from that of a majority of the voters, its data is corrupt. Each
//! member detects this itself, so it does not have to trust another member's verdict. If no
//! majority agrees, some member is corrupt, but it is unknown which.
//!
//! `engine/state/corruption.rs` handles the consequences of a mismatch.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::NodeId;
use solder_raft_store::replica::DigestScope;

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

/// Each member's checksum, for each subject. The *subject* is the data that a checksum covers.
type Comparisons = BTreeMap<DigestScope, BTreeMap<NodeId, u32>>;

/// The checksums received so far. Each kind has its own map, so that a burst of one kind cannot
/// evict the other.
#[derive(Debug, Default)]
pub(super) struct Checksums {
    applied: Comparisons,
    keys: Comparisons,
}

impl Checksums {
    pub(super) fn record(&mut self, subject: DigestScope, from: NodeId, hash: u32) {
        let received = match subject {
            DigestScope::Applied(_) => &mut self.applied,
            DigestScope::Keys { .. } => &mut self.keys,
        };

        received.entry(subject).or_default().insert(from, hash);
        while received.len() > COMPARISONS_MAX {
            received.pop_first();
        }
    }

    /// Compares this member's checksum of `subject` with the voters' checksums.
    pub(super) fn compare(
        &self,
        subject: DigestScope,
        me: NodeId,
        voters: &BTreeSet<NodeId>,
    ) -> Verdict {
        let comparisons = match subject {
            DigestScope::Applied(_) => &self.applied,
            DigestScope::Keys { .. } => &self.keys,
        };
        let Some(received) = comparisons.get(&subject) else {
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

#[cfg(test)]
mod tests {
    use solder_base::types::{EntryId, Revision};

    use super::Verdict::{LocalMismatch, NoMajority, NoMismatch};
    use super::*;

    const APPLIED: DigestScope = DigestScope::Applied(EntryId::new(1, 7));

    /// The verdict of member `me` after it has received these (member, checksum) pairs.
    fn verdict(me: u64, voters: impl IntoIterator<Item = u64>, received: &[(u64, u32)]) -> Verdict {
        let mut checksums = Checksums::default();
        for &(from, hash) in received {
            checksums.record(APPLIED, NodeId(from), hash);
        }

        let voters = voters.into_iter().map(NodeId).collect();
        checksums.compare(APPLIED, NodeId(me), &voters)
    }

    #[test]
    fn only_a_member_that_differs_from_the_majority_has_a_mismatch() {
        assert_eq!(verdict(1, 1..=3, &[(1, 5), (2, 6), (3, 6)]), LocalMismatch);
        assert_eq!(verdict(9, 1..=3, &[(9, 5), (2, 6), (3, 6)]), LocalMismatch, "a learner");

        assert_eq!(verdict(2, 1..=3, &[(1, 5), (2, 6), (3, 6)]), NoMismatch);
        assert_eq!(verdict(1, 1..=3, &[(1, 6), (2, 6), (3, 5)]), NoMismatch);
    }

    #[test]
    fn waits_for_missing_checksums() {
        assert_eq!(verdict(1, 1..=3, &[(1, 5), (2, 6)]), NoMismatch, "no majority yet");
        assert_eq!(verdict(1, 1..=3, &[(2, 6), (3, 6)]), NoMismatch, "no local checksum yet");
    }

    #[test]
    fn detects_that_no_majority_agrees() {
        assert_eq!(verdict(1, 1..=3, &[(1, 5), (2, 6), (3, 7)]), NoMajority);
        assert_eq!(verdict(1, 1..=2, &[(1, 5), (2, 6)]), NoMajority);
    }

    #[test]
    fn each_kind_of_checksum_has_its_own_limit() {
        let mut checksums = Checksums::default();
        for revision in (0..100).map(Revision) {
            checksums.record(DigestScope::Keys { revision, compacted: revision }, NodeId(1), 0);
        }
        assert_eq!(checksums.keys.len(), COMPARISONS_MAX);

        checksums.record(APPLIED, NodeId(1), 5);
        checksums.record(APPLIED, NodeId(2), 6);

        let voters = [NodeId(1), NodeId(2)].into();
        assert_eq!(checksums.compare(APPLIED, NodeId(1), &voters), NoMajority);
    }
}
