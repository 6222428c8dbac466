//! How many boards vote, and when the leader promotes a learner.
//!
//! Every new board starts as a learner. The leader keeps the number of voters odd, so it promotes
//! learners in pairs, up to the limit that `--voters` sets. The default is five.
//! `solder member list` explains each member's role.
//!
//! Each board is a real server on a simulated LAN. Test servers shorten their long waits, and
//! `scaled` converts a duration to match.

use std::thread;
use std::time::{Duration, Instant};

use test_support::server::scaled;
use test_support::wait;

use crate::cluster::joining::fixture::{
    LanFixture, REPLACE_OFFLINE_VOTERS_AFTER_5S, Voters, assert_golden,
};

/// How long a board must be a learner before it can be promoted.
const STABILIZATION_TIME: Duration = Duration::from_secs(5);

fn is_learner(lan: &LanFixture, board: usize) -> bool {
    lan.wait_for_status(board).is_learner
}

#[test]
#[ignore = "needs root"]
fn the_voters_setting_limits_the_number_of_voters() {
    let mut lan = LanFixture::with_boards(5);
    let url = lan.start_first_board_and_invite(&["--voters=3"]);
    lan.spawn_joining(1..5, &url);
    lan.assert_one_healthy_cluster(Voters(3));

    // Keep checking until after the other two boards could have been promoted.
    let start = Instant::now();
    while start.elapsed() < scaled(STABILIZATION_TIME) + Duration::from_secs(2) {
        for board in lan.all() {
            assert!(lan.voter_ids(board).len() <= 3, "{:?}", lan.members(board));
        }
        thread::sleep(Duration::from_millis(100));
    }

    // An even limit is rounded down.
    for (limit, voters) in [(4, Voters(3)), (5, Voters(5)), (2, Voters(1))] {
        lan.cli(0).ok(format!("cluster set --voters {limit}"));
        lan.assert_one_healthy_cluster(voters);
    }
}

/// The boards that form a cluster vote immediately, because no client uses it yet. Later boards
/// must wait, or a board that joins and leaves again could cost the cluster its quorum.
#[test]
#[ignore = "needs root"]
fn a_later_board_is_promoted_only_after_the_stabilization_time() {
    let mut lan = LanFixture::with_boards(5);
    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_joining(0..3, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));
    lan.wait_for_role_explanation(0, "voter: one of 3");

    let start = Instant::now();
    lan.spawn_joining(3..5, &url);
    lan.assert_one_healthy_cluster(Voters(5));

    assert!(start.elapsed() >= scaled(STABILIZATION_TIME), "promoted after {:?}", start.elapsed());
}

/// If such a learner were promoted, every write would have to wait for it.
#[test]
#[ignore = "needs root"]
fn a_lagging_learner_is_not_promoted() {
    // A learner that keeps up may still lack this many writes, which are in flight.
    const IN_FLIGHT_MAX: i64 = 11;

    // Two learners miss 3 MB of writes, and must then catch up over a slow link.
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&["--voters=1"]);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.kill(1);
    lan.kill(2);
    let caught_up_revision = write_incompressible_values(&lan) - IN_FLIGHT_MAX;
    lan.net().limit_bandwidth(0, "4mbit");
    lan.cli(0).ok("cluster set --voters 3");
    // This restarts the two killed learners.
    lan.spawn_or_resume_all();

    let start = Instant::now();
    wait::until("all boards have caught up", || {
        // Revisions only grow, so a board that lags after this read also lagged during it.
        let voters = lan.voter_ids(0);
        let mut caught_up = 0;
        for status in (0..3).filter_map(|board| lan.status(board)) {
            if status.revision >= caught_up_revision {
                caught_up += 1;
            } else {
                assert!(!voters.contains(&status.id), "a lagging board votes: {status:?}");
            }
        }
        caught_up == 3
    });
    assert!(start.elapsed() > scaled(STABILIZATION_TIME), "the link is too fast for this test");

    lan.net().heal_all();
    lan.assert_one_healthy_cluster(Voters(3));
}

/// Writes 30 values of 100 kB, and returns the last revision.
fn write_incompressible_values(lan: &LanFixture) -> i64 {
    let mut client = lan.long_timeout_client(0);
    let mut value = vec![0; 100_000];
    let mut revision = 0;
    for number in 0..30 {
        value.fill_with(|| fastrand::u8(..));
        revision = client.put(format!("large/{number}").as_bytes(), &value).unwrap();
    }
    revision
}

#[test]
#[ignore = "needs root"]
fn learners_that_cannot_reach_each_other_are_not_both_promoted() {
    let mut lan = LanFixture::with_boards(6);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));

    lan.net().cut_both(3, 4);
    lan.join(3, &url);
    lan.join(4, &url);
    lan.wait_for_role_explanation(
        0,
        "learner: learners are promoted in pairs, and the two must reach",
    );
    lan.assert_one_healthy_cluster_of(&[0, 1, 2, 3, 4], Voters(3));

    // Another learner can form a pair with either of them.
    lan.join(5, &url);
    lan.assert_one_healthy_cluster(Voters(5));
    // Exactly one of the two boards that cannot reach each other has been promoted.
    assert_ne!(is_learner(&lan, 3), is_learner(&lan, 4));
}

#[test]
#[ignore = "needs root"]
fn a_voter_that_cannot_reach_another_voter_is_replaced() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&["--voters=3", REPLACE_OFFLINE_VOTERS_AFTER_5S]);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));

    lan.net().cut_both(1, 2);
    lan.wait_for_role_explanation(0, "voter: one of 3, until a learner that reaches every voter");
    lan.join(3, &url);

    wait::until("the new board votes", || !is_learner(&lan, 3));
    lan.assert_one_healthy_cluster(Voters(3));
    // The leader has demoted exactly one of the two voters that cannot reach each other.
    assert_ne!(is_learner(&lan, 1), is_learner(&lan, 2));
}

#[test]
#[ignore = "needs root"]
fn leadership_moves_before_a_cut_off_voter_is_replaced() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&["--voters=3", REPLACE_OFFLINE_VOTERS_AFTER_5S]);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));
    lan.join(3, &url);
    lan.move_leader_to(0);

    lan.net().cut_both(0, 2);

    // If board 2 were demoted first, the leader would have no reason to hand over.
    wait::until("the voter that reaches both leads", || lan.newest_leader() == 1);
    wait::until("the board serves again", || lan.can_read(2));
}

/// A permanent learner joins with an invitation for `--role=replica`.
#[test]
#[ignore = "needs root"]
fn permanent_learners_are_never_promoted() {
    let mut lan = LanFixture::with_boards(3);
    lan.start_first_board_and_invite(&[]);
    let url = lan.invite(0, &["--role=replica"]);
    lan.join(1, &url);
    lan.join(2, &url);

    // Any other learner would be promoted within this time.
    thread::sleep(STABILIZATION_TIME + Duration::from_secs(2));

    lan.assert_one_healthy_cluster(Voters(1));
    let list = lan.cli(0).ok("member list");
    // The role follows a UTC time, which ends in `Z`.
    let (_, role) = list.lines().last().unwrap().split_once("Z, ").unwrap();
    assert_golden("role", role);
}
