//! Selects the deliberate bugs that the simulators must find.
//!
//! A deliberate bug is a wrong line in Solder's code that only a test can switch on. A simulator
//! enables one bug at a time, and requires a run to fail. `BUG=AppliedTwice` skips all other bugs.

use std::env;
use std::fmt::Debug;

use solder_base::types::Bug;

/// The bugs that the cluster simulator in `tests/core/simulation` must find.
pub const STORE_BUGS: [Bug; 30] = [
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
    Bug::RepairingMemberVotes,
    Bug::ComparesOnlyOnce,
    Bug::DisputeNeverStops,
    Bug::OneWitnessOutvotes,
    Bug::ConflictForgotten,
    Bug::RecheckNotRepeated,
    Bug::NoSuccessor,
    Bug::QuotaIgnored,
    Bug::DiskAlarmStays,
    Bug::FullMapNeverCopied,
    Bug::HungDiskIgnored,
    Bug::PromotesUntested,
    Bug::RevocationSavedLate,
];

/// Returns the cases for the bug that `BUG` names, or all cases if `BUG` is unset.
///
/// Panics if no case is left, because the test would otherwise pass without looking for any bug.
#[track_caller]
pub fn select<T: Copy, B: Debug>(cases: &[T], bug_of: impl Fn(T) -> B) -> Vec<T> {
    let mut selected = cases.to_vec();
    if let Ok(name) = env::var("BUG") {
        selected.retain(|&case| name == format!("{:?}", bug_of(case)));
        assert!(
            !selected.is_empty(),
            "this test does not look for BUG={name}. Check the spelling, or select another test"
        );
    }
    selected
}
