//! The usual way to build a cluster: `solder serve` on the first board, `solder invite` there, and
//! the URL on all other boards.
//!
//! Each board is a real server on a simulated LAN. By default, the number of voters is odd and at
//! most five. The other boards are learners.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use test_support::cluster::name;
use test_support::wait::{self, TIMEOUT};
use test_support::{assert_contains, print_uncaptured};

use crate::cluster::joining::fixture::loopback::{self, EMPTY_CONFIG};
use crate::cluster::joining::fixture::{CLIENT_PORT, LanFixture, Voters};

#[test]
fn an_invited_board_shares_the_data_on_loopback() {
    let mut cluster = loopback::form_cluster(1, EMPTY_CONFIG);
    cluster.cli(0).retry("put lamp on");

    loopback::add_learners(&mut cluster, 1, EMPTY_CONFIG);

    assert_eq!(cluster.cli(1).retry("get lamp --print-value-only"), "on\n");
    cluster.cli(1).retry("put lamp off");
    assert_eq!(cluster.cli(0).retry("get lamp --print-value-only"), "off\n");
}

#[test]
#[ignore = "needs root"]
fn a_second_board_joins_as_a_learner() {
    check_joining(2, "learner: with 2 voters");
}

#[test]
#[ignore = "needs root"]
fn five_boards_join_simultaneously() {
    check_joining(6, "learner: the cluster has its maximum of 5 voters");
}

/// `learner_role` is how the member list must explain why one board does not vote.
fn check_joining(boards: usize, learner_role: &str) {
    let mut lan = LanFixture::with_boards(boards);
    let url = lan.start_first_board_and_invite(&[]);
    assert!(url.starts_with(&format!("https://{}/join/", lan.peer_address(0))), "{url}");

    lan.spawn_joining(1..boards, &url);
    lan.assert_one_healthy_cluster(Voters::default_for(boards));
    for board in lan.all() {
        assert_keys_are_protected(&lan, board);
    }

    // Every boot uses the same command line.
    lan.kill_all();
    lan.spawn_or_resume_all();
    lan.assert_one_healthy_cluster(Voters::default_for(boards));

    // Voters and learners can invite, and put their own address first.
    for board in lan.all() {
        let url = lan.invite(board, &["--ttl=1h"]);
        assert!(url.starts_with(&format!("https://{}", lan.peer_address(board))), "{url}");
    }

    assert_member_list_explains_roles(&lan, learner_role);
}

fn assert_member_list_explains_roles(lan: &LanFixture, learner_role: &str) {
    let last_board = lan.size() - 1;
    let list = lan.wait_for_role_explanation(last_board, learner_role);
    for board in lan.all() {
        assert_contains(&list, &name(board));
    }
    // The first board had this peer address before its first invitation.
    assert!(!list.contains("127.0.0.1:2380"), "{list}");

    // Each role follows a UTC time. That includes the first board, which was never promoted.
    for line in list.lines() {
        assert!(line.contains("Z, voter: ") || line.contains("Z, learner: "), "{list}");
    }
}

/// Only voters have the key of the cluster's CA, and other users cannot access any key.
fn assert_keys_are_protected(lan: &LanFixture, board: usize) {
    const GROUP_AND_OTHERS: u32 = 0o077;
    let ca_key = lan.tls_dir(board).join("ca.key");
    if lan.voter_ids(board).contains(&lan.id(board)) {
        wait::until("the voter has the CA key", || ca_key.exists());
    } else {
        assert!(!ca_key.exists(), "the learner {} has the CA key", name(board));
    }

    for entry in fs::read_dir(lan.tls_dir(board)).unwrap() {
        let entry = entry.unwrap();
        let mode = entry.metadata().unwrap().permissions().mode();
        assert_eq!(mode & GROUP_AND_OTHERS, 0, "{:?} has mode {mode:o}", entry.path());
    }
}

#[test]
#[ignore = "needs root"]
fn commands_find_a_board_that_does_not_listen_on_loopback() {
    let mut lan = LanFixture::with_boards(2);
    let address = lan.net().address(0, CLIENT_PORT);
    lan.spawn_with(0, &["--name=kitchen", &format!("--listen-client-urls=http://{address}")]);
    lan.cli(0).retry("put a 1");

    // The second board listens only on loopback, so commands reach it through the peer connection.
    let url = lan.invite(0, &[]);
    lan.start_with(1, &["--name=shed", "--discovery", &url]);
    let health = lan.cli(0).ok("endpoint health --cluster");
    let lines: Vec<&str> = health.lines().collect();
    assert_eq!(lines.len(), 2, "{health}");
    assert!(lines[0].starts_with(&format!("http://{address} is healthy")), "{health}");
    assert!(lines[1].starts_with("shed is healthy"), "{health}");

    lan.kill(1);
    lan.cli(0).ok("member remove shed");
}

/// The cluster first gets three boards and 500 keys, which every later board must receive.
#[test]
#[ignore = "needs root"]
fn twenty_boards_join_ten_at_a_time() {
    let mut lan = LanFixture::with_boards(23);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.join(2, &url);
    for number in 0..500 {
        lan.put_and_record(0, format!("data/{number}"), number.to_string(), TIMEOUT).unwrap();
    }

    lan.spawn_joining(3..13, &url);
    lan.assert_one_healthy_cluster_of(&Vec::from_iter(0..13), Voters(5));

    lan.spawn_joining(13..23, &url);
    lan.assert_one_healthy_cluster(Voters(5));
}

/// The large store and the time limit need a release build and an idle machine:
/// `cargo test --release --test integration time_until -- --ignored --nocapture`.
#[test]
#[ignore = "needs root"]
fn time_until_a_new_board_serves() {
    let is_release = !cfg!(debug_assertions);
    let many_keys = if is_release { 10_000 } else { 200 };
    let mut lan = LanFixture::with_boards(12);
    let url = lan.start_first_board_and_invite(&[]);

    for (boards, keys) in [(1..6, 0), (6..11, many_keys)] {
        let mut client = lan.long_timeout_client(0);
        for number in 0..keys {
            client.put(format!("k/{number}").as_bytes(), &[b'.'; 100]).unwrap();
        }

        for board in boards {
            let start = Instant::now();
            lan.join(board, &url);
            let elapsed = start.elapsed();
            print_uncaptured(&format!("a new board serves after {elapsed:?}, with {keys} keys"));
            assert!(!is_release || elapsed < Duration::from_secs(3), "{elapsed:?}");

            let listed = lan.cli(board).retry("get k/ --prefix --keys-only");
            assert_eq!(listed.matches("k/").count(), keys);
        }
    }
}
