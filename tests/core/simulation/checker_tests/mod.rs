//! Tests that each checker accepts correct runs, and reports the right anomaly for incorrect ones.
//!
//! The checkers are in `test_support::checkers`. The simulator reports what a cluster did to them,
//! and each checker verifies one guarantee. A `Violation` consists of an `Anomaly`, which names the
//! broken rule, and a text with details.

mod commit_marker;
mod durability;
mod event_log;
mod linearizability;
mod liveness;
mod raft_safety;
mod roles;
mod watch;

use std::fmt::Debug;

use test_support::checkers::{Anomaly, CheckResult, Violation};

#[track_caller]
fn assert_anomaly<T: Debug>(result: CheckResult<T>, expected: Anomaly) -> Violation {
    let violation = result.unwrap_err();
    assert_eq!(violation.anomaly, expected, "{violation}");
    violation
}

/// Also asserts that the details include `datum`, such as the id of the offending entry.
#[track_caller]
fn assert_anomaly_about<T: Debug>(result: CheckResult<T>, expected: Anomaly, datum: &str) {
    test_support::assert_contains(&assert_anomaly(result, expected).details, datum);
}
