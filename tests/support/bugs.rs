//! Selects the deliberate bugs that the simulators must find.
//!
//! A deliberate bug is a wrong line in Solder's code that only a test can switch on. A simulator
//! enables one bug at a time, and requires a run to fail. `BUG=AppliedTwice` skips all other bugs.

use std::env;

use solder_base::types::Bug;

/// The source of `enum Bug`, which is the only list of all bugs.
const BUG_ENUM_SOURCE: &str = include_str!("../../src/base/types/bugs.rs");

/// The bugs that the cluster simulator in `tests/simulation` must find.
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

/// Returns whether `BUG` is unset or names this bug.
///
/// Panics if `BUG` is misspelled, because a test would otherwise pass without looking for any bug.
/// Another simulator's bug is valid, so that one command can run several test programs.
pub fn is_selected(bug: Bug) -> bool {
    let Ok(name) = env::var("BUG") else { return true };

    let variant = format!("{name},");
    let exists = BUG_ENUM_SOURCE.lines().any(|line| line.trim() == variant);
    assert!(exists, "BUG={name} is not a deliberate bug. See src/base/types/bugs.rs");
    name == format!("{bug:?}")
}
