//! Tests the checker that requires a cluster to recover within a time limit after the last fault.
//!
//! `poll(now, members)` returns `Ok(true)` if the cluster has recovered, `Ok(false)` if it still
//! has time, and an error after the deadline. `probe_acked` means that the member has acknowledged
//! a write since the last fault. Times have no unit here.

use solder_base::types::{Index, NodeId, Term};

use super::assert_anomaly_about;
use test_support::checkers::Anomaly;
use test_support::checkers::liveness::{MemberStatus, RecoveryDeadline};

const FAULTS_END: u64 = 100;
const TIMEOUT: u64 = 50;

const LEADER: MemberStatus = MemberStatus {
    node: NodeId(1),
    term: Term(3),
    is_leader: true,
    applied: Index(9),
    probe_acked: true,
};
const FOLLOWER: MemberStatus = MemberStatus { node: NodeId(2), is_leader: false, ..LEADER };

/// Asserts that the checker waits until the deadline, and then reports the anomaly with a message
/// that contains `culprit`.
#[track_caller]
fn assert_times_out(members: &[MemberStatus], anomaly: Anomaly, culprit: &str) {
    let deadline = RecoveryDeadline::new(FAULTS_END, TIMEOUT);
    assert_eq!(deadline.poll(FAULTS_END + TIMEOUT, members), Ok(false));

    let result = deadline.poll(FAULTS_END + TIMEOUT + 1, members);
    assert_anomaly_about(result.clone(), anomaly, culprit);
    // The message also includes the time since the last fault.
    assert_anomaly_about(result, anomaly, &(TIMEOUT + 1).to_string());
}

#[test]
fn healthy_cluster_has_recovered_before_and_after_the_deadline() {
    let deadline = RecoveryDeadline::new(FAULTS_END, TIMEOUT);
    assert_eq!(deadline.poll(FAULTS_END, &[LEADER, FOLLOWER]), Ok(true));
    assert_eq!(deadline.poll(1000, &[LEADER, FOLLOWER]), Ok(true));
}

#[test]
fn ignores_leader_of_an_older_term() {
    let old_leader = MemberStatus { is_leader: true, term: Term(2), ..FOLLOWER };
    let deadline = RecoveryDeadline::new(FAULTS_END, TIMEOUT);
    assert_eq!(deadline.poll(FAULTS_END, &[LEADER, old_leader]), Ok(true));
}

#[test]
fn requires_leader_in_the_highest_term() {
    assert_times_out(&[], Anomaly::NoLeader, "term 0");

    let second_follower = MemberStatus { node: NodeId(3), ..FOLLOWER };
    assert_times_out(&[FOLLOWER, second_follower], Anomaly::NoLeader, "term 3");

    let candidate = MemberStatus { term: Term(4), ..FOLLOWER };
    assert_times_out(&[LEADER, candidate], Anomaly::NoLeader, "term 4");
}

#[test]
fn requires_every_member_to_acknowledge_a_write() {
    let unavailable = MemberStatus { probe_acked: false, ..FOLLOWER };
    assert_times_out(&[LEADER, unavailable], Anomaly::WriteNotAcknowledged, "member 2");
}

#[test]
fn requires_every_member_to_apply_the_same_index() {
    let lagging = MemberStatus { applied: Index(8), ..FOLLOWER };
    assert_times_out(&[LEADER, lagging], Anomaly::MemberLagging, "member 2");
}
