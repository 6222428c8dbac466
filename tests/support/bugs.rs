//! The deliberate bugs that the cluster simulator must find.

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
