//! Boards that start before they have an address, as after a power cut when the router boots
//! slowly. Their devices must work immediately, and everything else once the address arrives.
//!
//! Each board is a real server on a simulated LAN.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use domain::base::Rtype;
use test_support::fault::Hold;
use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{
    CLIENT_PORT, InviteUrl, LanFixture, PEER_PORT, SERVE_CLIENTS_ON_LAN, Voters, mdns,
};

const LAMP: &str = "gpio = 'simulated'\ndevices.lamp = { line = 'GPIO17', direction = 'output' }\n";
const MEMBER_QUESTION: [mdns::Question<'_>; 1] = [("_solder._tcp.local", Rtype::PTR)];
const MEMBER_RECORD: &str = "_solder._tcp.local PTR n1._solder._tcp.local";

/// Leaves a board without a link, an address or a route.
fn disconnect(lan: &LanFixture, board: usize) {
    lan.net().unplug(board);
    lan.net().remove_address(board);
}

/// Gives a board its link and its usual address.
fn connect(lan: &mut LanFixture, board: usize) {
    lan.net().plug(board);
    lan.move_board(board, Ipv4Addr::new(10, 77, 0, u8::try_from(board + 1).unwrap()));
}

#[track_caller]
fn wait_until_listening(lan: &LanFixture, board: usize, port: u16) {
    let address = SocketAddr::new(lan.ip(board), port);
    wait::until_ok(wait::TIMEOUT, || TcpStream::connect(address));
}

#[test]
#[ignore = "needs root"]
fn devices_start_before_the_listen_addresses_exist() {
    let mut lan = LanFixture::with_boards(1);
    disconnect(&lan, 0);
    let config = lan.server(0).path("lamp.toml");
    std::fs::write(&config, LAMP).unwrap();
    let flags = [
        &format!("--config-file={}", config.display()),
        "--listen-client-urls=http://127.0.0.1:2379,http://10.77.0.1:2379",
        "--listen-peer-urls=http://10.77.0.1:2380",
        "--listen-metrics-urls=http://10.77.0.1:2381",
        "--dns=10.77.0.1:8600",
        "--pigpio=10.77.0.1:8888",
        "--pigpio-allow=10.77.0.2",
    ];
    let ports = [2379, 2380, 2381, 8600, 8888];
    lan.start_with(0, &flags);

    lan.cli(0).retry("gpio set n1/lamp on");
    let condition = lan.server(0).wait_for_condition("address-missing");
    for port in ports {
        assert_contains(condition["details"].as_str().unwrap(), &format!("10.77.0.1:{port}"));
    }

    connect(&mut lan, 0);

    for port in ports {
        wait_until_listening(&lan, 0, port);
    }
    wait::until("the warning ends", || lan.server(0).conditions("address-missing").is_empty());
}

#[test]
#[ignore = "needs root"]
fn a_new_board_publishes_its_address_when_it_arrives() {
    let mut lan = LanFixture::with_boards(2);
    disconnect(&lan, 0);
    lan.start_first_board(&[SERVE_CLIENTS_ON_LAN]);
    lan.cli(0).ok("service add web --port 80 --check off");
    lan.cli(0).fails("invite");

    connect(&mut lan, 0);

    lan.cli(0).wait_for("member list", |list| list.contains("http://10.77.0.1:2379"));
    lan.cli(0).wait_for("service resolve web", |stdout| stdout.trim() == "10.77.0.1:80");
    mdns::wait_for_record(&lan, 0, &[("web.local", Rtype::A)], "web.local A 10.77.0.1");

    let url = lan.invite(0, &[]);
    assert_contains(&url, "https://10.77.0.1:2380/join/");
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root"]
fn a_member_never_publishes_its_services_at_the_loopback_address() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.cli(1).retry("service add web --port 80 --check off");
    lan.kill(1);
    disconnect(&lan, 1);
    lan.spawn(1);
    wait::until("the service runs", || {
        lan.http_get(1, "/v1/agent/services").is_ok_and(|response| response.text().contains("web"))
    });

    lan.net().plug(1);
    lan.move_board(1, Ipv4Addr::new(10, 77, 0, 9));

    lan.cli(0).wait_for("service resolve web", |stdout| stdout.trim() == "10.77.0.9:80");
    let history = lan.cli(0).ok("history services/web/n2");
    assert_contains(&history, "10.77.0.9");
    assert!(!history.contains("127.0.0.1"), "{history}");
}

#[test]
#[ignore = "needs root and curl"]
fn members_that_restart_without_addresses_get_certificates_for_their_new_addresses() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&["--discovery", "mdns"]);
    lan.spawn_joining([1, 2], &InviteUrl::parse(&url).for_mdns());
    lan.assert_one_healthy_cluster(Voters(3));
    // The first access token turns on HTTPS.
    lan.cli(0).ok("access new laptop");

    lan.kill_all();
    for board in lan.all() {
        lan.net().remove_address(board);
        lan.spawn(board);
        lan.members(board);
    }
    for (board, last_byte) in [(0, 21), (1, 22), (2, 23)] {
        lan.move_board(board, Ipv4Addr::new(10, 77, 0, last_byte));
    }

    lan.cli(0).retry("put lamp on");
    lan.assert_one_healthy_cluster(Voters(3));
    let ca = lan.tls_dir(0).join("ca.crt");
    for board in lan.all() {
        let address = lan.net().address(board, CLIENT_PORT);
        lan.curl(0).retry(format!("--no-insecure --cacert {ca:?} https://{address}/version"));
    }
}

#[test]
#[ignore = "needs root and curl"]
fn auto_tls_adds_the_first_address_unless_a_token_pins_the_certificate() {
    let mut lan = LanFixture::with_boards(2);
    for board in lan.all() {
        disconnect(&lan, board);
        let listen = "--listen-client-urls=http://127.0.0.1:2379,https://0.0.0.0:4001";
        lan.start_with(board, &["--auto-tls", listen]);
    }
    let certificates =
        [0, 1].map(|board| lan.server(board).data_dir().join("fixtures/client/cert.pem"));
    let early_url = lan.cli(1).ok("access new early");
    let pinned = std::fs::read(&certificates[1]).unwrap();

    connect(&mut lan, 1);
    connect(&mut lan, 0);

    let verify = format!("--no-insecure --cacert {:?}", certificates[0]);
    lan.curl(0).retry(format!("{verify} https://10.77.0.1:4001/version"));
    lan.curl(0).ok(format!("{verify} --connect-to ::10.77.0.1: https://n1.local:4001/version"));
    let url = lan.cli(0).ok("access new laptop");
    assert_contains(&url, "https://10.77.0.1:4001/");
    lan.cli(1).endpoint(url.trim()).ok("put lamp on");

    lan.cli(1).endpoint(early_url.trim()).ok("put lamp on");
    assert_eq!(std::fs::read(&certificates[1]).unwrap(), pinned);
}

#[test]
#[ignore = "needs root and curl"]
fn a_token_works_if_it_is_created_while_auto_tls_adds_the_address() {
    let mut lan = LanFixture::with_boards(1);
    disconnect(&lan, 0);
    let slow_write = Hold::new(lan.server_mut(0), "certificate replacement");
    slow_write.begin();
    lan.start_with(0, &["--auto-tls", SERVE_CLIENTS_ON_LAN]);

    connect(&mut lan, 0);
    slow_write.wait();
    let url = lan.cli(0).ok("access new laptop");
    slow_write.release();

    let certificate = lan.server(0).data_dir().join("fixtures/client/cert.pem");
    let verify = format!("--no-insecure --cacert {certificate:?}");
    lan.curl(0).retry(format!("{verify} https://10.77.0.1:2379/version"));
    lan.cli(0).endpoint(url.trim()).ok("put lamp on");
}

#[test]
#[ignore = "needs root"]
fn boards_join_by_address_and_by_mdns() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&["--discovery", "mdns"]);
    let mdns_url = InviteUrl::parse(&url).for_mdns();
    for (board, url) in [(1, &url), (2, &mdns_url)] {
        disconnect(&lan, board);
        lan.spawn_joining([board], url);
        lan.wait_for_log(board, "waiting to join");
    }

    connect(&mut lan, 1);
    connect(&mut lan, 2);

    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn boards_form_a_cluster_with_a_discovery_url() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.new_discovery_url_of_size(3);
    for board in lan.all() {
        disconnect(&lan, board);
        lan.spawn_joining([board], &url);
        lan.wait_for_log(board, "waiting to join");
    }

    for board in lan.all() {
        connect(&mut lan, board);
    }

    lan.assert_one_healthy_cluster(Voters(3));
}

/// A board that has lost its data finds its cluster through the members that connect to it.
#[test]
#[ignore = "needs root"]
fn a_joining_board_listens_at_its_configured_address() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.kill(0);
    disconnect(&lan, 1);
    lan.spawn_with(1, &["--discovery", &url, "--listen-peer-urls=https://10.77.0.2:2380"]);
    lan.wait_for_log(1, "waiting to join");

    connect(&mut lan, 1);

    wait_until_listening(&lan, 1, PEER_PORT);
}

#[test]
#[ignore = "needs root"]
fn a_new_single_board_reports_a_nearby_cluster() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board_and_invite(&["--discovery", "mdns"]);
    mdns::wait_for_record(&lan, 0, &MEMBER_QUESTION, MEMBER_RECORD);
    disconnect(&lan, 1);
    lan.start_with(1, &["--discovery", "mdns"]);

    connect(&mut lan, 1);

    lan.server(1).wait_for_condition("other-cluster-nearby");
}
