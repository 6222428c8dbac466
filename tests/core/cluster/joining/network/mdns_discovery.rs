//! An `mdns://` invite URL has no hosts. The new board searches for members with multicast DNS.
//!
//! A member announces itself with mDNS while an invitation is open, or if it runs with
//! `--discovery mdns` or an `mdns://` URL. `--no-mdns` prevents that.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use domain::base::Rtype;
use test_support::assert_contains;

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, Voters, mdns};

const LOG_NO_RESPONSE: &str = "responds to mDNS queries";
const LOG_WRONG_CLUSTER: &str = "does not belong to the URL's cluster";

#[test]
#[ignore = "needs root"]
fn boards_join_with_and_without_a_default_route() {
    let mut lan = LanFixture::with_boards(4);
    lan.net().add_default_route(0);
    lan.net().add_default_route(1);
    let url = InviteUrl::parse(&lan.start_first_board_and_invite(&["--no-mdns"])).for_mdns();

    // A board waits as long as no member announces itself.
    lan.spawn_joining([2], &url);
    lan.wait_for_log(2, LOG_NO_RESPONSE);

    // Board 0 restarts without `--no-mdns`, so the others can find it.
    lan.kill(0);
    lan.spawn_joining([0, 1, 3], &url);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root and IPv6"]
fn boards_join_on_an_ipv6_only_network() {
    let mut lan = LanFixture::with_boards(2);
    lan.switch_to_ipv6();
    lan.start_first_board_and_invite(&["--discovery", "mdns"]);

    let url = lan.invite_for_mdns(0);
    lan.join(1, &url);

    lan.assert_one_healthy_cluster(Voters(1));
}

/// Any device can respond to an mDNS query, so a wrong response is no reason to give up.
#[test]
#[ignore = "needs root"]
fn keeps_searching_if_another_cluster_responds() {
    let mut lan = LanFixture::with_boards(3);
    let url = InviteUrl::parse(&lan.start_first_board_and_invite(&["--no-mdns"])).for_mdns();

    // At first, only the neighbour's cluster announces itself.
    lan.start_with(1, &[]);
    let neighbour_url = InviteUrl::parse(&lan.invite(1, &[])).for_mdns();
    lan.kill(1);
    lan.start_with(1, &["--discovery", &neighbour_url]);
    lan.spawn_joining([2], &url);
    lan.wait_for_log(2, LOG_WRONG_CLUSTER);

    lan.kill(0);
    lan.spawn_with(0, &["--discovery", "mdns"]);
    lan.wait_until_serving(2);
}

/// A board without an invitation creates its own cluster, which may not be what its owner meant.
#[test]
#[ignore = "needs root"]
fn a_new_single_board_reports_a_nearby_cluster() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board_and_invite(&["--discovery", "mdns"]);
    // A member responds only after it has checked for about a second that its name is free.
    let browse = [("_solder._tcp.local", Rtype::PTR)];
    mdns::wait_for_record(&lan, 0, &browse, "_solder._tcp.local PTR n1._solder._tcp.local");

    lan.start_with(1, &["--discovery", "mdns"]);

    let condition = lan.server(1).wait_for_condition("other-cluster-nearby");
    let details = condition["details"].as_str().unwrap();
    assert_contains(details, "10.77.0.1:2380");
    // A board searches for other clusters only when it starts, and board 0 started first.
    assert!(lan.server(0).conditions("other-cluster-nearby").is_empty());

    // The board logs this only at its first start, when joining would not yet cost any data.
    lan.restart(1);
    assert_eq!(lan.log(1).matches(details).count(), 1);
}

#[test]
#[ignore = "needs root"]
fn a_board_keeps_the_defaults_of_its_url_after_a_restart_without_it() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board_and_invite(&["--discovery", "mdns"]);
    let url = lan.invite_for_mdns(0);
    let listen = "--listen-peer-urls=https://0.0.0.0:2380";
    lan.start_with(1, &[listen, "--discovery", &url]);

    lan.kill(1);
    lan.start_with(1, &[listen]);

    assert!(lan.dns_query(1, "127.0.0.1:8600", ("solder.internal", Rtype::SOA)).no_error());
    assert_contains(&lan.cli(1).run("invite").stderr, "mdns:///join/");
}
