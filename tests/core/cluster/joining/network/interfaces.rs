//! Boards with several network interfaces, or with only IPv6. An invite URL must list the addresses
//! at which a new board can contact the members.
//!
//! Each board is a real server on a simulated LAN. Board 0 is at 10.77.0.1, or at `fd77::1` with
//! IPv6. An *isolated* interface is on a network without other machines. The number of voters stays
//! odd, so two boards have one voter.

use std::net::Ipv4Addr;

use test_support::assert_contains;

use crate::cluster::joining::fixture::{CLIENT_PORT, InviteUrl, LanFixture, Voters};

fn invite_hosts(lan: &LanFixture) -> String {
    InviteUrl::parse(&lan.invite(0, &[])).hosts
}

/// The network has no router, so the boards have no default route.
#[test]
#[ignore = "needs root and IPv6"]
fn boards_join_on_an_ipv6_only_network() {
    let mut lan = LanFixture::with_boards(2);
    lan.switch_to_ipv6();

    let url = lan.start_first_board_and_invite(&[]);
    assert_eq!(InviteUrl::parse(&url).hosts, "[fd77::1]:2380");
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));

    lan.kill_all();
    lan.spawn_or_resume_all();
    lan.assert_one_healthy_cluster(Voters(1));
}

/// The first board cannot know on which of its networks the other boards will be.
#[test]
#[ignore = "needs root"]
fn the_first_invite_url_has_the_current_address_on_each_network() {
    let mut lan = LanFixture::with_boards(2);
    lan.net().add_isolated_interface(0, "card0", Ipv4Addr::new(10, 99, 0, 7));
    lan.net().add_isolated_interface(0, "docker0", Ipv4Addr::new(172, 17, 0, 1));
    // The route leads to the shared LAN. A board prefers the address of its default route.
    lan.net().add_default_route(0);
    lan.start_first_board(&[]);

    // No other board can be on Docker's network.
    assert_eq!(invite_hosts(&lan), "10.77.0.1:2380,10.99.0.7:2380");

    // The URL is correct immediately after a change, while the store still has the old address.
    lan.move_board(0, Ipv4Addr::new(10, 78, 0, 50));
    lan.move_board(1, Ipv4Addr::new(10, 78, 0, 51));
    let url = lan.invite(0, &[]);
    assert_eq!(InviteUrl::parse(&url).hosts, "10.78.0.50:2380,10.99.0.7:2380");

    // Once a second board has joined, the cluster's network is known.
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
    assert_eq!(invite_hosts(&lan), "10.78.0.50:2380,10.78.0.51:2380");
}

/// The voter signs its own certificate, and the learner must request one. Both have more addresses
/// than fit into a certificate, and long host names.
#[test]
#[ignore = "needs root and curl"]
fn boards_with_many_interfaces_have_a_certificate_for_the_cluster_address() {
    let host_names = [0, 1].map(|board| format!("{}{board}.lan", "h".repeat(55)));
    let mut lan = LanFixture::with_host_names(&host_names);
    for board in lan.all() {
        for vlan in 0..40 {
            let address = Ipv4Addr::new(10, 10, vlan, 7);
            lan.net().add_isolated_interface(board, &format!("vlan{vlan}"), address);
        }
    }
    lan.net().add_default_route(0);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);

    // The first access token turns on HTTPS. An access token lets a client on another machine log
    // in.
    lan.cli(0).ok("access new laptop");

    let ca = lan.tls_dir(0).join("ca.crt");
    for board in lan.all() {
        let address = lan.net().address(board, CLIENT_PORT);
        // The fixture's curl skips certificate checks by default. `--no-insecure` turns them on.
        lan.curl(0).retry(format!("--no-insecure --cacert {ca:?} https://{address}/version"));
    }
}

/// Adds a service on board 0, and checks that it gets the address on the shared LAN.
#[track_caller]
fn assert_services_use_the_lan(lan: &LanFixture) {
    lan.cli(0).ok("service add web --port 80 --check off");
    assert_eq!(lan.cli(0).ok("service resolve web --wait 30s").trim(), "10.77.0.1:80");

    let get = |path| lan.curl(0).ok(format!("-s http://127.0.0.1:{CLIENT_PORT}{path}"));
    assert_contains(&get("/self"), r#""addresses":["10.77.0.1""#);
    assert_contains(&get("/v1/catalog/service/web"), r#""Address":"10.77.0.1""#);
}

#[test]
#[ignore = "needs root and curl"]
fn services_do_not_follow_the_default_route_to_a_modem() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);

    lan.net().add_uplink(0, "usb0", Ipv4Addr::new(10, 6, 0, 5));

    assert_services_use_the_lan(&lan);
}

#[test]
#[ignore = "needs root and curl"]
fn services_of_a_single_board_stay_out_of_a_vpn() {
    let mut lan = LanFixture::with_boards(1);
    lan.net().add_uplink(0, "wg0", Ipv4Addr::new(10, 8, 0, 6));

    lan.start_first_board(&[]);

    assert_services_use_the_lan(&lan);
}

#[test]
#[ignore = "needs root and curl"]
fn services_use_the_network_of_members_that_have_host_names() {
    let mut lan = LanFixture::with_boards(2);
    lan.net().add_uplink(0, "wlan0", Ipv4Addr::new(10, 6, 0, 5));

    for (board, name) in ["--name=a", "--name=b"].into_iter().enumerate() {
        lan.net().set_hosts_file(board, "10.77.0.1 a\n10.77.0.2 b\n");
        let members = "--initial-cluster=a=http://a:2380,b=http://b:2380";
        lan.spawn_with(board, &[name, members, "--listen-peer-urls=http://0.0.0.0:2380"]);
    }
    lan.wait_until_serving(0);

    assert_services_use_the_lan(&lan);
}

#[test]
#[ignore = "needs root"]
fn a_board_that_advertises_all_addresses_can_invite_but_not_add_a_member() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board(&["--initial-advertise-peer-urls=http://0.0.0.0:2380"]);

    let error = lan.cli(0).fails("member add n2 --peer-urls http://10.77.0.2:2380");
    assert_contains(&error, "member update");

    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
}
