//! Which members are promoted, demoted and removed, and when.

use super::*;

#[test]
fn rounds_down_to_an_odd_number() {
    let odds: Vec<usize> = (0..8).map(round_down_to_odd).collect();
    assert_eq!(odds, [0, 1, 1, 3, 3, 5, 5, 7]);
}

#[test]
fn promotes_learners_up_to_an_odd_number_of_voters() {
    assert_changes(5, "1", "");
    assert_changes(5, "1 | 2", "");
    assert_changes(5, "1 | 2 3", "+2@5 +3@5");
    assert_changes(5, "1 | 2 3 4", "+2@5 +3@5");
    assert_changes(5, "1 | 2 3 4 5", "+2@5 +3@5 +4@5 +5@5");
    assert_changes(5, "1 2 3 4 5 | 6 7", "");
    assert_changes(3, "1 | 2 3 4 5", "+2@5 +3@5");
    assert_changes(4, "1 | 2 3 4 5", "+2@5 +3@5");
    assert_changes(1, "1 | 2 3", "");
}

#[test]
fn ineligible_learners_are_not_promoted() {
    assert_changes(5, "1 | 2 3~", "");
    assert_changes(5, "1 | 2 -3", "");
    assert_changes(5, "1 | 2 3r", "");
    assert_changes(5, "1 | 2 3r 4", "+2@5 +4@5");
    assert_changes(5, "1 2 -3 | 4 5 6r", "-3@600 +4@600");
}

#[test]
fn a_forming_cluster_promotes_immediately() {
    let forming = AutopilotSettings { stabilization: Duration::ZERO, ..settings(5) };
    assert_eq!(TestCluster::new(forming, "1 | 2 3").run_for(MINUTE), "+2@0 +3@0");
}

#[test]
fn the_second_of_two_promotions_may_fail() {
    let mut cluster = TestCluster::new(settings(5), "1 | 2 3");
    assert_eq!(
        cluster.wait_for_step(MINUTE),
        Some((MembershipStep::Promote(NodeId(2)), STABILIZATION_TIME))
    );
    cluster.apply(MembershipStep::Promote(NodeId(2)));

    cluster.member_mut(3).is_reachable = false;
    assert_eq!(cluster.advise().step, None, "it may come back");
    assert_eq!(
        cluster.role_reason(2),
        "voter: one of 2, an even number until another member can vote"
    );

    assert_eq!(
        cluster.wait_for_step(20 * MINUTE),
        Some((MembershipStep::Demote(NodeId(2)), 10 * MINUTE))
    );
    cluster.apply(MembershipStep::Demote(NodeId(2)));
    assert_eq!(cluster.run_for(20 * MINUTE), "");

    cluster.member_mut(3).is_reachable = true;
    assert_eq!(
        cluster.wait_for_step(MINUTE),
        Some((MembershipStep::Promote(NodeId(2)), STABILIZATION_TIME))
    );
}

#[test]
fn a_dead_voter_is_replaced() {
    assert_changes(3, "1 2 -3 | 4", "-3@600 +4@600");
    assert_changes(3, "1 2 -3 | 4 5", "-3@600 +4@600");
    assert_changes(5, "1 2 3 -4 -5 | 6 7", "-5@600 +6@600 -4@600 +7@600");

    // Two dead voters and one learner: the number that is left is odd.
    assert_changes(5, "1 2 3 -4 -5 | 6", "-5@600 -4@600");
}

#[test]
fn a_dead_voter_stays_without_a_replacement() {
    assert_changes(3, "1 2 -3", "");
    assert_changes(3, "1 2 -3 | 4~ -5 6r", "");
    assert_changes(5, "1 2 3 4 -5", "");

    // There is no quorum to commit a change.
    assert_changes(3, "1 -2 -3 | 4 5", "");
    assert_changes(5, "1 2 -3 -4 -5 | 6 7 8", "");
}

#[test]
fn no_voter_is_added_while_another_is_unreachable() {
    assert_changes(5, "1 2 -3 | 4 5", "-3@600 +4@600");
    assert_changes(5, "1 2 -3 | 4 5 6", "-3@600 +4@600 +5@600 +6@600");
}

#[test]
fn a_replaced_voter_returns_as_a_learner() {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3 | 4");
    assert_eq!(cluster.run_for(30 * MINUTE), "-3@600 +4@600");

    let returned = cluster.member_mut(3);
    returned.is_reachable = true;
    returned.is_caught_up = true;

    assert_eq!(cluster.run_for(60 * MINUTE), "");
    assert_eq!(cluster.role_reason(3), "learner: the cluster has its maximum of 3 voters");
}

/// What the last leader saw of an unreachable member may be wrong by now.
#[test]
fn a_new_leader_waits_for_the_whole_time_again() {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3 | 4");
    assert_eq!(cluster.run_for(9 * MINUTE), "");

    cluster.autopilot.reset_leader_view();
    assert_eq!(
        cluster.wait_for_step(30 * MINUTE),
        Some((MembershipStep::Demote(NodeId(3)), 10 * MINUTE))
    );
}

#[test]
fn a_voter_that_returns_in_time_stays() {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3 | 4");
    for _ in 0..10 {
        assert_eq!(cluster.run_for(9 * MINUTE), "");
        cluster.member_mut(3).is_reachable = true;
        assert_eq!(cluster.run_for(SECOND), "");
        cluster.member_mut(3).is_reachable = false;
    }
}

#[test]
fn a_flapping_learner_is_never_promoted() {
    let mut cluster = TestCluster::new(settings(3), "1 | 2 3");
    for _ in 0..100 {
        let learner = cluster.member_mut(3);
        learner.is_caught_up = !learner.is_caught_up;
        assert_eq!(cluster.run_for(3 * SECOND), "");
    }
}

/// Voter 2 may be heard over a link that works in one direction only. Without voter 3, nothing
/// could be committed.
#[test]
fn no_reachable_voter_is_demoted_until_the_others_have_caught_up() {
    assert_changes(1, "1 2~ 3~", "");
    assert_changes(1, "1 2~ 3", "-2@0 -3@0");
}

#[test]
fn surplus_voters_are_demoted() {
    assert_changes(3, "1 2 3 4 5", "-5@0 -4@0");
    assert_changes(3, "1 2 -3 4 5", "-3@0 -5@0");
    assert_changes(1, "1 2 3", "-3@0 -2@0");
    assert_changes(1, "1 2~ 3", "-2@0 -3@0");
    assert_changes(3, "1 -2 -3 4 5", "-3@0 -2@0");
    assert_changes(3, "1 -2 -3 -4 5", "");
}

#[test]
fn an_even_number_of_voters_is_made_odd() {
    assert_changes(5, "1 2", "-2@20");
    assert_changes(5, "1 2 | 3r", "-2@20");
    assert_changes(5, "1 2 | 3~", "-2@600");
    assert_changes(5, "1 2 | 3", "+3@5");
    assert_changes(5, "1 2 3 4 | 5~", "-4@600");
    assert_changes(5, "1 2 3 -4", "-4@600");
    assert_changes(5, "1 2 3 -4 | 5", "+5@5");
    assert_changes(5, "1 -2", "");
}

/// The repair of the only voter promotes the learner. Each restart resets the leader's timers.
#[test]
fn two_boards_return_to_one_voter_despite_restarts_and_a_long_replace_after() {
    let settings = AutopilotSettings { replace_after: 30 * 24 * 60 * MINUTE, ..settings(5) };
    for text in ["1 2", "1 2~", "1 2k"] {
        let mut cluster = TestCluster::new(settings, text);
        for _ in 0..3 {
            cluster.autopilot = Autopilot::default();
            cluster.run_for(MINUTE);

            let roles: Vec<bool> = cluster.members.iter().map(|member| member.is_voter).collect();
            assert_eq!(roles, [true, false], "{text}");
        }
    }
}

#[test]
fn removes_the_old_member_of_a_board_that_rejoined() {
    // A member that was already present when this leader started may be another board with the same
    // hardware ID, so the leader waits for the full `replace_after`.
    assert_changes(3, "1 2 -3=b | 4=b", "x3@600 +4@600");
    assert_changes(3, "1 2 3 | -4=b 5=b", "x4@600");
    assert_changes(3, "1 2 -3=b | 4~=b", "");
    assert_changes(3, "1 -2 -3=b | 4=b", "");

    // A member that joins while the old one is unreachable is the same board.
    let mut cluster = TestCluster::new(settings(3), "1 2 -3=b");
    cluster.observe_for(SECOND);
    cluster.members.push(parse_member("4=b", false));
    assert_eq!(cluster.run_for(MINUTE), "x3@6 +4@6");

    assert_changes(3, "1 2 -3=b | 4=c", "-3@600 +4@600");
}

/// Two members that report the same hardware but are reachable together, so they are two boards.
#[test]
fn keeps_two_boards_that_share_a_hardware_id() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3 | 4=b 5=b 6=c");
    assert_eq!(cluster.advise().distinct, []);
    assert_eq!(cluster.run_for(MINUTE), "");
    assert_eq!(
        cluster.advise().distinct,
        [NodeId(4), NodeId(5)],
        "their hardware IDs must be cleared"
    );

    cluster.member_mut(5).is_reachable = false;
    assert_eq!(cluster.run_for(60 * MINUTE), "", "this leader knows");

    // Later leaders see member rows without a hardware ID.
    cluster.autopilot.reset_leader_view();
    cluster.member_mut(4).hardware_id = Bytes::default();
    cluster.member_mut(5).hardware_id = Bytes::default();
    assert_eq!(cluster.run_for(60 * MINUTE), "");
    assert_eq!(cluster.advise().distinct, []);
}

/// A member that has died counts as reachable for a moment, and its board may be back by then.
#[test]
fn a_board_that_returns_quickly_is_one_board() {
    let mut cluster = TestCluster::new(settings(3), "1 2 3=b");
    assert_eq!(cluster.run_for(SECOND), "");

    cluster.members.push(parse_member("4=b", false));
    assert_eq!(cluster.run_for(2 * SECOND), "");

    cluster.member_mut(3).is_reachable = false;
    assert_eq!(cluster.run_for(MINUTE), "x3@10 +4@10");
}

/// Member 1 sees each of the `earlier` clusters for ten seconds as a follower, and then leads
/// `1 2 -3=b | 4=b`. Returns the changes that it makes.
fn changes_after_following(earlier: [&str; 2]) -> String {
    let mut cluster = TestCluster::new(settings(3), "1 2 -3=b | 4=b");
    for text in earlier {
        let members = parse_cluster(text);
        for _ in 0..10 {
            let reachability = members.iter().map(|member| (member.id, member.is_reachable));
            cluster.autopilot.record_members(cluster.now, reachability);
            cluster.now += SECOND;
        }
    }

    cluster.autopilot.reset_leader_view();
    cluster.run_for(30 * MINUTE)
}

/// The old leader lost its data. No message tells the next leader which of the two members joined
/// first.
#[test]
fn a_new_leader_remembers_which_member_was_first() {
    let cases = [
        (["1 2 3=b", "1 2 3=b"], "x3@25 +4@25", "4 joined after the election"),
        (["1 2 3=b", "1 2 -3=b | 4=b"], "x3@25 +4@25", "4 joined after 3 went offline"),
        (["1 2 -3=b", "1 2 -3=b | 4=b"], "x3@25 +4@25", "this board has never reached 3"),
        (["1 2 | 4=b", "1 2 -3=b | 4=b"], "x3@620 +4@620", "4 may be another board"),
        (["1 2 -3=b | 4=b"; 2], "x3@620 +4@620", "the join order is unknown"),
        (["1 2 3=b", "1 2 3=b | 4=b"], "x3@620 +4@620", "both were reachable together"),
    ];

    for (earlier, expected, description) in cases {
        assert_eq!(changes_after_following(earlier), expected, "{description}");
    }
}

#[test]
fn a_leader_that_is_not_a_voter_changes_nothing() {
    assert_changes(3, "2 3 | 1 4", "");
}

#[test]
fn a_brief_stall_does_not_spread_the_ca_key() {
    let mut cluster = TestCluster::new(settings(3), "1 | 2k 3k 4k");
    assert_eq!(cluster.wait_for_step(MINUTE), None);
    assert_eq!(cluster.advise().need_ca_key, [NodeId(2), NodeId(3)]);

    cluster.member_mut(2).is_caught_up = false;
    assert_eq!(cluster.advise().need_ca_key, [NodeId(3)]);

    assert_eq!(cluster.wait_for_step(key_recipients::RESERVATION_TIME), None);
    assert_eq!(cluster.advise().need_ca_key, [NodeId(3), NodeId(4)]);
}

/// Learners are promoted in pairs, and only once both have the CA key. A learner with the key is
/// preferred to one that joined earlier.
#[test]
fn learners_without_the_ca_key_do_not_vote() {
    let need_ca_key = |text: &str, minutes: u32| {
        let mut cluster = TestCluster::new(settings(5), text);
        assert_eq!(cluster.wait_for_step(minutes * MINUTE), None, "{text}");
        cluster.advise().need_ca_key.iter().map(|id| id.0).collect::<Vec<_>>()
    };

    assert_eq!(need_ca_key("1 | 2k 3k 4k", 5), [2, 3]);
    assert_eq!(need_ca_key("1 | 2k 3 4k", 5), [2]);
    assert_eq!(need_ca_key("1 2 | 3k", 5), [3]);
    assert!(need_ca_key("1 2 3 | 4k", 5).is_empty(), "a fourth voter is not wanted");
    assert!(need_ca_key("1 2 3 | 4k 5~ 6r", 5).is_empty(), "they will not vote");
    assert_eq!(need_ca_key("1 2 -3 | 4k", 30), [4], "4 will replace 3");

    assert_changes(5, "1 2 3 | 4k 5 6", "+5@5 +6@5");
    assert_changes(3, "1 | 2k 3 4", "+3@5 +4@5");
}
