//! Tests the checker for automatic changes of the voters.
//!
//! Solder's autopilot promotes learners to voters, and demotes voters. `check_quorum_kept` checks
//! one such change. `RoleCounts::check` checks the final result, after the faults have stopped:
//! `voters` includes the `dead_voters`, which never run again, and `voters_max` is the configured
//! limit.

use std::collections::BTreeSet;

use solder_base::types::NodeId;

use super::assert_anomaly;
use test_support::checkers::roles::{RoleCounts, check_quorum_kept};
use test_support::checkers::{Anomaly, CheckResult};

const SETTLED: RoleCounts = RoleCounts { voters: 3, dead_voters: 0, learners: 1, voters_max: 5 };

/// Checks a change of the voters while only members 1 and 2 are available.
fn check_voter_change(before: &[u64], after: &[u64]) -> CheckResult {
    let to_set = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    check_quorum_kept(&to_set(before), &to_set(after), |id| id.0 <= 2)
}

#[test]
fn change_must_keep_an_available_quorum() {
    check_voter_change(&[1, 2, 3], &[1, 2]).unwrap();
    // A quorum is more than half of the voters, so one of two and two of four are too few.
    assert_anomaly(check_voter_change(&[1, 2, 3], &[1, 3]), Anomaly::QuorumLost);
    assert_anomaly(check_voter_change(&[1, 2, 3], &[1, 2, 3, 4]), Anomaly::QuorumLost);
}

#[test]
fn accepts_change_if_there_was_no_quorum_before() {
    check_voter_change(&[1, 3, 4], &[3, 4]).unwrap();
}

#[test]
fn voter_count_must_be_odd_and_within_the_limit() {
    SETTLED.check().unwrap();
    assert_anomaly(RoleCounts { voters: 2, ..SETTLED }.check(), Anomaly::EvenVoterCount);
    assert_anomaly(RoleCounts { voters_max: 2, ..SETTLED }.check(), Anomaly::TooManyVoters);
}

#[test]
fn dead_voter_must_be_replaced_if_there_is_a_learner() {
    assert_anomaly(RoleCounts { dead_voters: 1, ..SETTLED }.check(), Anomaly::DeadVoterNotReplaced);
    RoleCounts { dead_voters: 1, learners: 0, ..SETTLED }.check().unwrap();
}

/// Learners are promoted in pairs, to keep the number of voters odd.
#[test]
fn two_learners_must_be_promoted_if_the_limit_allows() {
    assert_anomaly(RoleCounts { learners: 2, ..SETTLED }.check(), Anomaly::TooFewVoters);
    RoleCounts { learners: 2, voters_max: 3, ..SETTLED }.check().unwrap();
}
