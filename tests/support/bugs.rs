//! The deliberate bugs that the cluster simulator must find.
//!
//! A deliberate bug is a wrong line in Solder's code that only a test can switch on.
//! `src/base/types/bugs.rs` describes each bug. `tests/simulation/main.rs` enables the bugs in this
//! list one at a time, and requires a run to fail.

use solder_base::types::Bug;

pub const STORE_BUGS: [Bug; 17] = [
    Bug::VoteNotSynced,
    Bug::AckBeforeSync,
    Bug::PersistedByIndexAlone,
    Bug::CommitOlderTerm,
    Bug::StaleReadAfterElection,
    Bug::ReadByEarlierRound,
    Bug::ReadFromPausedLeader,
    Bug::AppliedTwice,
    Bug::TruncatedSuffixKept,
    Bug::TornBatchAccepted,
    Bug::BatchesShareBlock,
    Bug::MarksIgnored,
    Bug::CompactPastTransfer,
    Bug::DemoteReachableVoter,
    Bug::RollbackIgnored,
    Bug::RelayUncommitted,
    Bug::CommitUnmatched,
];
