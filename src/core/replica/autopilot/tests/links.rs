//! Members that cannot reach each other.

use super::*;

#[test]
fn learners_that_reach_only_the_leader_stay_learners() {
    let changes = |text: &str, pairs: &[(u64, u64)]| {
        let mut cluster = TestCluster::new(settings(5), text);
        cluster.cut_links(pairs);
        cluster.run_for(30 * MINUTE)
    };

    assert_eq!(changes("1 | 2 3", &[(2, 3)]), "");
    assert_eq!(changes("1 | 2 3 4", &[(2, 3), (2, 4), (3, 4)]), "");
    assert_eq!(changes("1 | 2 3 4", &[(2, 3), (2, 4)]), "+3@5 +4@5", "these two reach each other");
    assert_eq!(changes("1 | 2 3 4", &[(2, 3)]), "+4@5 +2@5");

    assert_eq!(changes("1 2 3 | 4 5", &[(4, 2), (4, 3), (5, 2), (5, 3), (4, 5)]), "");
    assert_eq!(
        changes("1 2 3 | 4 5", &[(4, 5)]),
        "",
        "either could lead, and would cut off the other"
    );
    assert_eq!(changes("1 2 3 | 4 5", &[(4, 2)]), "");
    assert_eq!(changes("1 2 3 | 4 5 6", &[(4, 5)]), "+6@5 +4@5");

    assert_eq!(changes("1 2 3 -4 | 5", &[(4, 5)]), "+5@5", "an offline voter blocks nothing");
    assert_eq!(changes("1 2 3 -4 -5 | 6", &[(4, 6), (5, 6)]), "-5@600 -4@600");

    // Voters that were promoted before keep their role, and two good learners repair the cluster.
    assert_eq!(changes("1 2 3", &[(2, 3)]), "");
    assert_eq!(changes("1 2 3 | 4 5", &[(2, 3)]), "+4@5 +5@5");

    // A learner that is cut off does not make the number odd.
    assert_eq!(changes("1 2 | 3", &[(2, 3)]), "-2@600");
    assert_eq!(changes("1 2 -3 | 4", &[(2, 4)]), "", "it is no better than a dead one");
}

#[test]
fn a_disconnected_voter_is_replaced_only_by_a_better_learner() {
    let changes = |voters_max, text: &str, pairs: &[(u64, u64)]| {
        let mut cluster = TestCluster::new(settings(voters_max), text);
        cluster.cut_links(pairs);
        cluster.run_for(120 * MINUTE)
    };

    assert_eq!(changes(3, "1 2 3 | 4", &[(2, 3)]), "-3@600 +4@600");
    assert_eq!(
        changes(3, "1 2 3 | 4", &[(2, 3), (2, 4)]),
        "-2@600 +4@600",
        "4 can vote only with 3"
    );
    assert_eq!(changes(3, "1 2 3 | 4", &[(2, 3), (2, 4), (3, 4)]), "");
    assert_eq!(changes(3, "1 2 3 | 4~ 5r -6 7k", &[(2, 3)]), "");

    assert_eq!(
        changes(5, "1 2 3 4 5 | 6", &[(2, 3), (2, 4)]),
        "-2@600 +6@600",
        "2 lacks the most connections"
    );
    assert_eq!(changes(3, "1 2 3 4 5", &[(2, 3), (2, 4)]), "-2@0 -5@0");
    assert_eq!(changes(5, "1 2 3 4 -5 | 6 7", &[(2, 3)]), "-5@600 +6@600 -3@600 +7@600");
}

#[test]
fn a_connection_that_flaps_changes_no_roles() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3 | 4");
    for _ in 0..10 {
        cluster.cut_links(&[(2, 3)]);
        assert_eq!(cluster.run_for(9 * MINUTE), "");
        cluster.cut_links(&[]);
        assert_eq!(cluster.run_for(SECOND), "");
    }

    cluster.cut_links(&[(2, 3)]);
    assert_eq!(cluster.run_for(9 * MINUTE), "");
    assert_eq!(cluster.advise().to_test, []);

    cluster.autopilot.reset_leader_view();
    assert_eq!(
        cluster.wait_for_step(30 * MINUTE),
        Some((MembershipStep::Demote(NodeId(3)), 10 * MINUTE))
    );

    let reason = "it cannot reach every voter, and a learner can replace it";
    assert_eq!(cluster.advise().step.map(|(_, reason)| reason).as_deref(), Some(reason));
}

#[test]
fn missing_connections_are_explained() {
    let mut cluster = TestCluster::new(settings(5), "1 | 2 3");
    cluster.cut_links(&[(2, 3)]);
    cluster.observe_for(MINUTE);

    assert_eq!(
        cluster.role_reason(2),
        "learner: learners are promoted in pairs, and the two must reach each other"
    );

    let mut cluster = TestCluster::new(settings(5), "1 2 3 | 4 5");
    cluster.cut_links(&[(3, 4)]);
    cluster.run_for(MINUTE);

    assert_eq!(cluster.role_reason(4), "learner: it must reach every voter before it can vote");
    assert_eq!(
        cluster.role_reason(5),
        "learner: with 4 voters the cluster would tolerate no more failures than with 3"
    );

    let mut cluster = TestCluster::new(settings(3), "1 2 3");
    cluster.cut_links(&[(2, 3)]);

    assert_eq!(
        cluster.role_reason(1),
        "voter: one of 3. If it fails, too few of the others can reach each other to elect a leader"
    );
    assert_eq!(cluster.role_reason(2), "voter: one of 3", "the connection may be back in a moment");

    cluster.now += MINUTE;
    assert_eq!(
        cluster.role_reason(2),
        "voter: one of 3, until a learner that reaches every voter can replace it"
    );
}

#[test]
fn learners_are_tested_before_they_vote() {
    let mut cluster = TestCluster::new(settings(3), "1 | 2 3 4 5 6 7 8 9");
    for learner in &mut cluster.members[1..] {
        learner.is_tested = false;
    }
    assert_eq!(cluster.wait_for_step(20 * MINUTE), None);
    assert_eq!(cluster.advise().to_test, [2, 3, 4, 5, 6, 7].map(NodeId), "a few of them");

    cluster.member_mut(4).is_tested = true;
    assert_eq!(cluster.advise().step, None, "one alone makes an even number");

    cluster.member_mut(6).is_tested = true;
    assert_eq!(
        cluster.advise().step.map(|(step, _)| step),
        Some(MembershipStep::Promote(NodeId(4)))
    );
}

#[test]
fn no_learner_is_tested_when_the_voters_are_at_the_limit() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3 | 4 5");
    cluster.wait_for_step(MINUTE);

    assert_eq!(cluster.advise().to_test, []);
}
