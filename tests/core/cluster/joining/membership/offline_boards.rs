//! Voters that go offline are replaced by learners, and keep their identity when they return.
//!
//! Each board is a real server on a simulated LAN. A board's hardware ID comes from its MAC
//! address.

use std::thread;
use std::time::{Duration, Instant};

use test_support::{random, wait};

use crate::cluster::joining::fixture::{
    LanFixture, REPLACE_OFFLINE_VOTERS_AFTER_5S, SERVE_CLIENTS_ON_LAN, Voters,
};

/// Enough for an election, and for the client to try another board.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(6);

const LOG_DEMOTED: &str = "this board is a learner now";
const LOG_SHARED_HARDWARE_ID: &str = "are different boards with the same";

/// Starts a cluster of three voters. The other boards are learners that can replace them.
fn start_with_spare_learners(lan: &mut LanFixture) {
    let url = lan.start_first_board_and_invite(&[
        "--voters=3",
        REPLACE_OFFLINE_VOTERS_AFTER_5S,
        SERVE_CLIENTS_ON_LAN,
    ]);
    for board in lan.all_but(0) {
        lan.spawn_with(board, &["--discovery", &url, SERVE_CLIENTS_ON_LAN]);
    }
    lan.assert_one_healthy_cluster(Voters(3));
}

fn voting_followers(lan: &LanFixture, leader: usize) -> Vec<usize> {
    let voters = lan.voter_ids(leader);
    let mut followers = lan.all_but(leader);
    followers.retain(|&board| voters.contains(&lan.id(board)));
    followers
}

/// Kills a voter, and waits until a learner has replaced it.
fn kill_and_wait_for_replacement(lan: &mut LanFixture, board: usize, observer: usize) {
    let id = lan.id(board);
    lan.kill(board);
    wait::until("three other boards vote", || {
        let voters = lan.voter_ids(observer);
        voters.len() == 3 && !voters.contains(&id)
    });
}

#[test]
#[ignore = "needs root"]
fn an_offline_voter_is_replaced_and_returns_as_a_learner() {
    const DEFAULT_ROUNDS: u64 = 1;
    for _ in 0..random::rounds(DEFAULT_ROUNDS, DEFAULT_ROUNDS) {
        let mut rng = fastrand::Rng::with_seed(random::seed());
        let mut lan = LanFixture::with_boards(5);
        start_with_spare_learners(&mut lan);
        let writer = lan.start_background_writer();

        let leader = lan.newest_leader();
        let follower = rng.choice(voting_followers(&lan, leader)).unwrap();
        let victim = if rng.bool() { leader } else { follower };
        let id = lan.id(victim);
        let observer = lan.all_but(victim)[0];

        // An earlier replacement would also hit a voter that is only restarting.
        let start = Instant::now();
        kill_and_wait_for_replacement(&mut lan, victim, observer);
        assert!(start.elapsed() >= Duration::from_secs(5), "replaced after {:?}", start.elapsed());

        lan.restart(victim);
        lan.wait_for_log(victim, LOG_DEMOTED);
        assert_eq!(lan.id(victim), id);

        lan.stop_background_writer(writer).assert_shorter_than(FAILOVER_TIME_MAX);
        lan.assert_one_healthy_cluster(Voters(3));
    }
}

#[test]
#[ignore = "needs root"]
fn an_offline_board_returns_after_all_other_members_have_changed() {
    let mut lan = LanFixture::with_boards(4);
    start_with_spare_learners(&mut lan);
    let leader = lan.newest_leader();
    let offline = voting_followers(&lan, leader)[0];
    let wiped = lan.all_but(leader).into_iter().find(|&board| board != offline).unwrap();

    // While the board is offline, a learner is promoted, another board rejoins with a new ID, and
    // the leader restarts.
    kill_and_wait_for_replacement(&mut lan, offline, leader);
    lan.kill(wiped);
    lan.wipe(wiped);
    lan.restart(wiped);
    lan.restart(leader);

    lan.spawn(offline);
    lan.assert_one_healthy_cluster(Voters(3));
}

/// If a new member has the hardware ID of an offline member, the leader assumes that the board has
/// lost its data, and removes the old member. But some vendors sell boards with equal IDs. A leader
/// that sees two such boards online clears their hardware IDs, so that no later leader mistakes one
/// for the other.
#[test]
#[ignore = "needs root"]
fn an_offline_board_is_not_removed_because_another_has_its_hardware_id() {
    let mut lan = LanFixture::with_boards(4);
    for board in [2, 3] {
        lan.net().add_interface_with_mac(board, "00:11:22:33:44:55");
    }
    start_with_spare_learners(&mut lan);
    wait::until("a board notices the equal hardware IDs", || {
        lan.boards.iter().any(|board| board.log().contains(LOG_SHARED_HARDWARE_ID))
    });

    // After these restarts, no running process has seen both boards online at the same time.
    let offline = if lan.newest_leader() == 2 { 3 } else { 2 };
    let id = lan.id(offline);
    lan.kill(offline);
    for board in lan.all_but(offline) {
        lan.restart(board);
    }

    let start = Instant::now();
    // Keep checking for several times as long as the leader waits for an offline board.
    while start.elapsed() < Duration::from_secs(20) {
        assert!(lan.lists_member(0, id), "the offline board was removed");
        thread::sleep(Duration::from_millis(200));
    }

    lan.restart(offline);
    assert_eq!(lan.id(offline), id);
    lan.assert_one_healthy_cluster(Voters(3));
}
