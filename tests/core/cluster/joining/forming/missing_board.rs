//! A discovery URL is for three boards, but the third board registers and then stays offline.
//!
//! The first board to register, the *founder*, creates the cluster and admits the others. The
//! cluster accepts no writes until it has three members. These tests cover the ways to end that
//! wait. An invitation, from `solder invite`, is another URL that admits boards.
//!
//! Each board is a real server on a simulated LAN. The number of voters stays odd, so two boards
//! have one voter.

use std::time::Duration;

use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{LanFixture, Voters, assert_golden, log};

const LOG_ADMITTED: &str = "admitted by";

/// The founder logs this, and commands print it.
const PROGRESS: &str = "waiting for 1 more of 3 boards";

/// Leaves boards 0 and 1 waiting for board 2. Returns the discovery URL.
fn form_without_third_board(lan: &mut LanFixture) -> String {
    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_joining([0], &url);
    lan.wait_for_log(0, log::CREATING_CLUSTER);

    // The founder is down while they register, so that it cannot admit board 2.
    lan.kill(0);
    for board in [1, 2] {
        lan.spawn_joining([board], &url);
        wait::until("the board has registered", || lan.registration_count(&url) > board);
    }
    lan.kill(2);
    lan.spawn(0);

    lan.wait_for_log(1, LOG_ADMITTED);
    lan.wait_for_log(0, PROGRESS);
    let put = lan.client(0).with_timeout(Duration::from_millis(200)).put(b"early", b"");
    assert!(put.is_err(), "an incomplete cluster accepted a write");
    url
}

#[test]
#[ignore = "needs root"]
fn another_board_with_the_url_completes_the_cluster() {
    let mut lan = LanFixture::with_boards(4);
    let url = form_without_third_board(&mut lan);

    lan.spawn_joining([3], &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 3], Voters(3));

    // The missing board can still join later.
    lan.spawn(2);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn an_invited_board_completes_the_cluster() {
    let mut lan = LanFixture::with_boards(4);
    form_without_third_board(&mut lan);

    // Although the cluster accepts no writes yet, it can create and revoke invitations.
    let unwanted_url = lan.invite(0, &[]);
    lan.cli(0).ok(["invite", "--revoke", &unwanted_url]);
    let url = lan.invite(0, &[]);
    lan.spawn_joining([3], &url);

    lan.assert_one_healthy_cluster_of(&[0, 1, 3], Voters(3));
}

#[test]
#[ignore = "needs root"]
fn reducing_the_size_completes_the_cluster() {
    let mut lan = LanFixture::with_boards(3);
    form_without_third_board(&mut lan);

    // Commands tell the user what the cluster is waiting for.
    for (command, exit_code) in [("put early x", 1), ("endpoint health", 1), ("member list", 0)] {
        let output = lan.cli(0).run(command);
        assert_eq!(output.code, Some(exit_code), "{output:?}");
        assert!(!output.stdout.contains("successfully"), "{output:?}");
        assert_contains(&(output.stdout + &output.stderr), PROGRESS);
    }

    assert_eq!(lan.cli(1).json("cluster set --size 2")["changed"], true);
    lan.assert_one_healthy_cluster_of(&[0, 1], Voters(1));
    assert_eq!(lan.cli(1).json("cluster set --size 2")["changed"], false);
    assert_golden("already formed", &lan.cli(1).fails("cluster set --size 3"));
}
