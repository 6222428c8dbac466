//! Boards that restart without their data.
//!
//! A member that has forgotten its votes must never continue under its old ID. A board with an
//! empty data directory, as after a new SD card, rejoins as a new member. The leader recognizes it
//! by its hardware ID, and removes its old member. A board that has kept its key in `tls/` would be
//! taken for the old member, so it exits with an error.
//!
//! Each board is a real server on a simulated LAN. The number of voters stays odd, so two boards
//! have one voter.

use std::fs;

use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{
    LanFixture, REPLACE_OFFLINE_VOTERS_AFTER_5S, SERVE_CLIENTS_ON_LAN, Voters, assert_golden, log,
};

const LOG_RECEIVED_CA_KEY: &str = "it can admit boards from now on";
const LOG_HANDSHAKE_FAILED: &str = "peer handshake with";

/// Kills a board, and starts it with an empty data directory. Does not wait for it.
fn replace_disk(lan: &mut LanFixture, board: usize) {
    lan.kill(board);
    lan.wipe(board);
    lan.spawn(board);
}

/// Deletes everything but the keys, as a user might do to repair a damaged store.
fn delete_all_but_keys(lan: &mut LanFixture, board: usize) {
    lan.kill(board);
    let backup = lan.dir(board).join("tls-backup");
    fs::rename(lan.tls_dir(board), &backup).unwrap();
    let data_permissions = fs::metadata(lan.data_dir(board)).unwrap().permissions();

    lan.wipe(board);

    fs::create_dir(lan.data_dir(board)).unwrap();
    fs::set_permissions(lan.data_dir(board), data_permissions).unwrap();
    fs::rename(&backup, lan.tls_dir(board)).unwrap();
}

/// Starts a board twice, because systemd would also retry. Returns both errors.
fn fail_to_start_twice(lan: &mut LanFixture, board: usize) -> Vec<String> {
    let mut errors = Vec::new();
    for _ in 0..2 {
        lan.spawn(board);
        errors.push(lan.wait_for_exit_error(board));
    }
    errors
}

/// Forms a cluster of three boards with a discovery URL. Board 0 is the founder: it registers
/// first, and so creates the cluster.
fn form_with_founder(lan: &mut LanFixture, founder_flags: &[&str]) {
    let url = lan.new_discovery_url_of_size(3);
    lan.spawn_with(0, &[&["--discovery", &url], founder_flags].concat());
    lan.wait_for_log(0, log::CREATING_CLUSTER);
    lan.spawn_joining([1, 2], &url);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn a_wiped_board_rejoins_and_its_old_member_is_removed() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&[
        "--voters=3",
        REPLACE_OFFLINE_VOTERS_AFTER_5S,
        SERVE_CLIENTS_ON_LAN,
    ]);
    for board in 1..4 {
        lan.spawn_with(board, &["--discovery", &url, SERVE_CLIENTS_ON_LAN]);
    }
    lan.assert_one_healthy_cluster(Voters(3));
    let writer = lan.start_background_writer();

    for board in [2, 3] {
        let old_id = lan.id(board);
        replace_disk(&mut lan, board);

        lan.wait_until_serving(board);
        assert_ne!(lan.id(board), old_id);
        wait::until("the old member is removed", || !lan.lists_member(0, old_id));
        // With only two voters, wiping the next board could cost the quorum.
        wait::until("three boards vote", || lan.voter_ids(0).len() == 3);
    }

    lan.stop_background_writer(writer);
    lan.assert_one_healthy_cluster(Voters(3));
    // Peers have tried to reach the old members at these addresses. The new members must not log
    // those failed handshakes.
    for board in [2, 3] {
        assert!(!lan.log(board).contains(LOG_HANDSHAKE_FAILED));
    }
}

/// The next leader saw the old member only while it was a follower itself. It must still remove
/// that member soon, and not after the usual ten minutes.
#[test]
#[ignore = "needs root"]
fn the_old_member_of_a_wiped_leader_is_removed_promptly() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&["--voters=3"]);
    lan.spawn_joining([1, 2], &url);
    lan.assert_one_healthy_cluster(Voters(3));
    // Any board can be the leader, so the first board also needs the URL.
    lan.kill(0);
    lan.spawn_joining([0], &url);
    lan.assert_one_healthy_cluster(Voters(3));

    let leader = lan.newest_leader();
    let follower = lan.all_but(leader)[0];
    let old_id = lan.id(leader);
    replace_disk(&mut lan, leader);

    wait::until("the old member is removed", || !lan.lists_member(follower, old_id));
    lan.wait_until_serving(leader);
    assert_ne!(lan.id(leader), old_id);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn a_wiped_founder_rejoins_with_the_same_discovery_url() {
    let mut lan = LanFixture::with_boards(3);
    form_with_founder(&mut lan, &[]);
    lan.wait_for_log(1, LOG_RECEIVED_CA_KEY);
    lan.wait_for_log(2, LOG_RECEIVED_CA_KEY);

    replace_disk(&mut lan, 0);

    lan.assert_one_healthy_cluster(Voters(3));
    // The log survives the wipe, so this one match is from the original start.
    assert_eq!(lan.log(0).matches(log::CREATING_CLUSTER).count(), 1, "founded a second cluster");
}

/// The URL names only the board itself. It learns the other addresses when its peers reconnect.
#[test]
#[ignore = "needs root"]
fn a_wiped_first_board_rejoins_with_its_own_invite_url() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.assert_one_healthy_cluster(Voters(3));
    lan.wait_for_log(1, LOG_RECEIVED_CA_KEY);
    lan.wait_for_log(2, LOG_RECEIVED_CA_KEY);

    lan.kill(0);
    lan.wipe(0);
    lan.spawn_joining([0], &url);

    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn rejects_a_member_that_has_only_its_keys() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    // The leader does not notice a board that comes and goes between two of its checks. Once
    // `solder member list` explains the learner's role, the leader has seen the board online.
    lan.wait_for_role_explanation(0, "learner: with 2 voters");
    let old_id = lan.id(1);

    delete_all_but_keys(&mut lan, 1);

    for error in fail_to_start_twice(&mut lan, 1) {
        assert_contains(&error, &format!("{old_id:x}"));
        assert_golden("error", &error);
    }
    assert!(lan.members(0).len() == 2 && lan.lists_member(0, old_id));

    // The error advises deleting the keys too. The board then joins as a new member.
    lan.wipe(1);
    lan.join(1, &url);
    assert_ne!(lan.id(1), old_id);
    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn a_removed_board_needs_a_new_key_and_a_valid_invitation() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board_and_invite(&[]);
    let url = lan.invite(0, &["--uses=1"]);
    lan.join(1, &url);
    let old_id = lan.id(1);

    lan.cli(0).ok(format!("member remove {old_id:x}"));
    assert_contains(&lan.wait_for_exit_error(1), log::REMOVED);
    for error in fail_to_start_twice(&mut lan, 1) {
        assert_contains(&error, log::REMOVED);
    }

    // Without its data, the board requests admission, but the cluster knows its key.
    delete_all_but_keys(&mut lan, 1);
    for error in fail_to_start_twice(&mut lan, 1) {
        assert_contains(&error, &format!("{old_id:x}"));
        assert_golden("old key", &error);
    }
    assert_eq!(lan.members(0).len(), 1);

    // With a new key it counts as a second board, but the invitation had only one use.
    lan.wipe(1);
    for error in fail_to_start_twice(&mut lan, 1) {
        assert_golden("old invitation", &error);
    }

    let url = lan.invite(0, &["--uses=1"]);
    lan.join(1, &url);
    assert_ne!(lan.id(1), old_id);
    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn a_founder_that_has_only_its_keys_does_not_found_a_second_cluster() {
    let mut lan = LanFixture::with_boards(3);
    form_with_founder(&mut lan, &[REPLACE_OFFLINE_VOTERS_AFTER_5S]);

    delete_all_but_keys(&mut lan, 0);

    for error in fail_to_start_twice(&mut lan, 0) {
        assert_golden("error", &error);
    }

    // The error advises deleting the keys too. The board then joins as a new member.
    lan.wipe(0);
    let url = lan.invite(1, &[]);
    lan.join(0, &url);
    lan.assert_one_healthy_cluster(Voters(3));
}
