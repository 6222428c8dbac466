//! Invite URLs that are mistyped, or whose hosts are unreachable or belong to another cluster.
//!
//! An invite URL has the form `https://HOSTS/join/ID#SECRET.FINGERPRINT`, and a new board gets it
//! with `--discovery`. The fingerprint identifies the cluster's CA. If the hosts fail, the board
//! also searches for the cluster with mDNS.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use std::time::{Duration, Instant};

use test_support::assert_contains;

use crate::cluster::joining::fixture::{
    InviteUrl, LanFixture, Voters, assert_golden, change_last_digit, log,
};

const WRONG_CLUSTER: &str = "does not belong to the URL's cluster";

#[test]
#[ignore = "needs root"]
fn rejects_wrong_urls_with_a_reason() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&[]);
    let valid = InviteUrl::parse(&url);

    // With mDNS, the new board would find this other cluster and join it.
    lan.start_with(2, &["--no-mdns"]);
    let other_cluster = InviteUrl::parse(&lan.invite(2, &[]));

    let wrong_id = InviteUrl { id: change_last_digit(&valid.id), ..valid.clone() };
    let wrong_secret = InviteUrl { secret: change_last_digit(&valid.secret), ..valid.clone() };
    let wrong_fingerprint =
        InviteUrl { fingerprint: change_last_digit(&valid.fingerprint), ..valid.clone() };
    let foreign_invitation = InviteUrl { hosts: valid.hosts, ..other_cluster };

    for (label, wrong_url) in [
        ("wrong ID", wrong_id),
        ("wrong secret", wrong_secret),
        ("wrong fingerprint", wrong_fingerprint),
        ("invitation of another cluster", foreign_invitation),
    ] {
        let error = lan.expect_rejection_and_wipe(1, &["--discovery", &wrong_url.to_string()]);
        assert_golden(label, &error);
    }

    for malformed in
        ["https://10.77.0.1:2380/join/12", "10.77.0.1:2379", "http://10.77.0.1:2379/xyz"]
    {
        lan.spawn_with(1, &["--discovery", malformed]);
        assert_golden(malformed, &lan.wait_for_exit_error(1));
    }

    // The failed attempts do not affect a later one.
    lan.join(1, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1], Voters(1));
}

#[test]
#[ignore = "needs root"]
fn one_reachable_host_is_enough() {
    // No machine has either address. A connection on the LAN fails quickly, but one through the
    // simulated router has to time out.
    const UNUSED_ON_LAN: &str = "10.77.0.200:2380";
    const UNUSED_BEHIND_ROUTER: &str = "192.0.2.7:2380";

    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    let url = InviteUrl::parse(&url);
    // A learner cannot admit boards, but refers them to a voter.
    let learner = lan.peer_address(1).to_string();

    let start = Instant::now();
    lan.join(2, &url.with_hosts(&[UNUSED_ON_LAN, &learner]));
    let baseline = start.elapsed();

    lan.net().add_default_route(3);
    let start = Instant::now();
    lan.join(3, &url.with_hosts(&[UNUSED_BEHIND_ROUTER, &learner]));
    let elapsed = start.elapsed();

    // The silent host may cost at most 3 s. The baseline allows for a busy machine.
    assert!(elapsed < Duration::from_secs(3) + 2 * baseline, "joining took {elapsed:?}");
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn gives_up_only_if_every_host_belongs_to_another_cluster() {
    let mut lan = LanFixture::with_boards(4);
    // With mDNS, the new board would find the right cluster whatever the hosts are.
    let url = InviteUrl::parse(&lan.start_first_board_and_invite(&["--no-mdns"]));
    for board in [1, 2] {
        lan.start_with(board, &[]);
        // With its first invitation, a board starts to listen for join requests.
        lan.invite(board, &[]);
    }
    let [right, wrong_1, wrong_2] = [0, 1, 2].map(|board| lan.peer_address(board));

    let error =
        lan.expect_rejection_and_wipe(3, &["--discovery", &url.with_hosts(&[wrong_1, wrong_2])]);
    assert_contains(&error, WRONG_CLUSTER);
    assert_contains(&error, "solder invite");

    // While one host is unreachable, the board waits for it.
    lan.net().unplug(0);
    lan.spawn_with(3, &["--discovery", &url.with_hosts(&[wrong_1, right, wrong_2])]);
    lan.wait_for_log(3, log::WAITING_TO_JOIN);
    assert_eq!(lan.server_mut(3).exit_status(), None);

    lan.net().plug(0);
    lan.assert_one_healthy_cluster_of(&[0, 3], Voters(1));
}

#[test]
#[ignore = "needs root"]
fn waits_until_the_only_host_is_reachable() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);

    lan.net().unplug(0);
    lan.spawn_with(1, &["--discovery", &url]);
    lan.wait_for_log(1, log::WAITING_TO_JOIN);
    assert_eq!(lan.server_mut(1).exit_status(), None);

    lan.net().plug(0);
    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn a_member_ignores_the_url_of_another_cluster() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&[]);
    lan.start_with(1, &[]);
    let other_url = lan.invite(1, &[]);
    lan.join(2, &url);

    lan.kill(2);
    // Board 2 is already a member of the first cluster. It stays there, and reports the unused URL.
    lan.join(2, &other_url);

    lan.server(2).wait_for_condition("discovery-ignored");
}

/// The systemd unit starts a board without a URL, before the user has configured one. "Keys" here
/// are keys that a client has stored.
#[test]
#[ignore = "needs root"]
fn a_board_that_ran_alone_joins_only_if_it_has_no_keys() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);

    // Joining would delete the client's key, so the board ignores the URL.
    lan.start_with(1, &[]);
    lan.cli(1).ok("put kept 1");
    lan.kill(1);
    lan.join(1, &url);
    let condition = lan.server(1).wait_for_condition("discovery-ignored");
    assert_golden("ignored", condition["details"].as_str().unwrap());
    assert_contains(&lan.cli(1).run("endpoint status").stderr, "--discovery");
    assert_eq!(lan.cli(1).ok("get kept --print-value-only"), "1\n");

    // No client has written to this store, so the board discards it.
    lan.kill(1);
    lan.wipe(1);
    lan.start_with(1, &[]);
    lan.kill(1);
    lan.join(1, &url);
    assert_eq!(lan.member_names(0), ["n1", "n2"]);
}
