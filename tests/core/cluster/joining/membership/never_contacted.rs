//! Boards that were admitted, but that no member has connected to yet. Such a board has an ID, and
//! knows the cluster only through its invite URL.
//!
//! Joining has two steps. First the board contacts a host in the invite URL, and is added to the
//! member list. Then the leader connects to the peer URL that the board advertised, and sends it
//! the data. These tests interrupt joining between the two steps.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use test_support::assert_contains;

use crate::cluster::joining::fixture::{LanFixture, Voters, log};

/// Logged once the board is admitted and its client port is open. It has no data yet.
const LOG_STARTED: &str = "serving clients at";
const LOG_NOT_CONTACTED: &str = "no member has connected to it";

/// Admits board 1 with a peer URL that no machine has, and then kills it. The leader cannot connect
/// to that URL, so the board never receives any data.
fn admit_with_wrong_address(lan: &mut LanFixture, url: &str) {
    let wrong_address = "--initial-advertise-peer-urls=https://10.77.0.200:2380";
    lan.spawn_with(1, &["--discovery", url, wrong_address]);
    lan.wait_for_log(1, LOG_STARTED);
    lan.kill(1);
    assert_eq!(lan.members(0).len(), 2);
}

#[test]
#[ignore = "needs root"]
fn completes_joining_from_a_new_address() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    admit_with_wrong_address(&mut lan, &url);

    // Without the wrong flag, the board advertises its real address.
    lan.spawn_joining([1], &url);

    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn learns_that_it_was_removed() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    admit_with_wrong_address(&mut lan, &url);
    let members = lan.members(0);
    let learner = members.iter().find(|member| !member.is_voter).unwrap();
    lan.cli(0).ok(format!("member remove {:x}", learner.id));

    // The board contacts the host in its invite URL again, and learns of its removal there.
    let error = lan.expect_rejection_and_wipe(1, &["--discovery", &url]);
    assert_contains(&error, log::REMOVED);
    assert_contains(&error, "solder invite");

    // The rejected board has been wiped, so it joins as a new member. The invitation is still
    // valid.
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn warns_while_no_member_connects() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    admit_with_wrong_address(&mut lan, &url);

    lan.kill(0);
    lan.spawn_joining([1], &url);
    lan.wait_for_log(1, LOG_NOT_CONTACTED);

    lan.spawn(0);
    // This waits for a linearizable read, which needs contact with the leader.
    lan.wait_until_serving(1);
}
