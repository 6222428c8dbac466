//! A board publishes each service from `solder service add NAME` with mDNS, as `NAME.local`. It
//! does that through avahi, the system's mDNS daemon, if avahi is running. Otherwise it responds to
//! queries itself.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. `mdns::wait_for_record` repeats a query from the last machine until the given board
//! responds with the expected record.

use std::net::{IpAddr, Ipv4Addr};

use domain::base::Rtype;
use test_support::wait;

use crate::cluster::joining::fixture::{Avahi, LanFixture, mdns};

const LOG_SERVICE_PUBLISHED: &str = "on this network as";
const LOG_NAME_USED_BY_NEIGHBOUR: &str = "shop.local for the service shop: 10.77.0.2 already has";
const LOG_NAME_USED_BY_HOST: &str = "n1.local already resolves";

#[derive(Clone, Copy, PartialEq)]
enum Responder {
    BuiltIn,
    Avahi,
}

/// Keeps avahi running, if the responder needs it.
struct RunningResponder {
    _avahi: Option<Avahi>,
}

impl Responder {
    /// Prepares board 0, which has not started yet.
    fn start(self, lan: &mut LanFixture) -> RunningResponder {
        match self {
            Responder::BuiltIn => RunningResponder { _avahi: None },
            Responder::Avahi => RunningResponder { _avahi: Some(Avahi::start(lan, 0)) },
        }
    }
}

fn add_service(lan: &LanFixture, board: usize, name: &str) {
    lan.cli(board).ok(format!("service add {name} --port 80 --check off"));
}

/// Waits until `board` responds that `name` has this IPv4 address. Returns all of its records.
#[track_caller]
fn wait_for_address(lan: &LanFixture, board: usize, name: &str, address: &str) -> Vec<String> {
    mdns::wait_for_record(lan, board, &[(name, Rtype::A)], &format!("{name} A {address}")).records
}

#[test]
#[ignore = "needs root and avahi"]
fn avahi_publishes_service_names_that_are_not_taken() {
    let mut lan = LanFixture::with_boards(3);
    let mut avahi = Avahi::start(&mut lan, 0);
    lan.start_with(0, &[]);
    lan.start_with(1, &[]);

    add_service(&lan, 0, "web");
    wait_for_address(&lan, 0, "web.local", "10.77.0.1");
    avahi.restart();
    wait_for_address(&lan, 0, "web.local", "10.77.0.1");

    // Board 1 is another cluster.
    add_service(&lan, 1, "shop");
    wait_for_address(&lan, 1, "shop.local", "10.77.0.2");
    add_service(&lan, 0, "shop");
    lan.wait_for_log(0, LOG_NAME_USED_BY_NEIGHBOUR);

    // A service cannot take the board's own host name either.
    add_service(&lan, 0, "n1");
    lan.wait_for_log(0, LOG_NAME_USED_BY_HOST);
}

#[test]
#[ignore = "needs root"]
fn the_built_in_responder_publishes_a_service_of_another_machine() {
    let mut lan = LanFixture::with_boards(2);
    check_external_service(&mut lan);
}

#[test]
#[ignore = "needs root and avahi"]
fn avahi_publishes_a_service_of_another_machine() {
    let mut lan = LanFixture::with_boards(2);
    let _avahi = Avahi::start(&mut lan, 0);
    check_external_service(&mut lan);
}

fn check_external_service(lan: &mut LanFixture) {
    lan.start_with(0, &["--dns", "127.0.0.1:8600"]);
    lan.cli(0).ok("service add nas --address 10.77.0.9 --port 445 --check off");

    // The host name is the machine's address in hexadecimal.
    let host = "solder-0a4d0009.local";
    let srv = format!("nas on n1._nas._tcp.local SRV {host} 445");
    mdns::wait_for_record(lan, 0, &[("_nas._tcp.local", Rtype::PTR)], &srv);
    wait_for_address(lan, 0, host, "10.77.0.9");
    wait_for_address(lan, 0, "nas.local", "10.77.0.9");

    for rtype in [Rtype::AAAA, Rtype::HTTPS] {
        mdns::wait_for_record(lan, 0, &[("nas.local", rtype)], "nas.local NSEC");
    }
}

#[test]
#[ignore = "needs root and IPv6"]
fn the_built_in_responder_publishes_a_service_over_ipv6() {
    check_ipv6_service(Responder::BuiltIn);
}

#[test]
#[ignore = "needs root, IPv6 and avahi"]
fn avahi_publishes_a_service_over_ipv6() {
    check_ipv6_service(Responder::Avahi);
}

fn check_ipv6_service(responder: Responder) {
    let mut lan = LanFixture::with_boards(2);
    lan.switch_to_ipv6();
    let _running = responder.start(&mut lan);
    lan.start_with(0, &[]);

    add_service(&lan, 0, "web");

    mdns::wait_for_record(&lan, 0, &[("web.local", Rtype::AAAA)], "web.local AAAA fd77::1");
    mdns::wait_for_record(&lan, 0, &[("web.local", Rtype::A)], "web.local NSEC");
    lan.wait_for_log(0, &format!("{LOG_SERVICE_PUBLISHED} web.local"));
}

#[test]
#[ignore = "needs root"]
fn the_built_in_responder_publishes_the_right_address_on_each_network() {
    check_two_networks(Responder::BuiltIn);
}

#[test]
#[ignore = "needs root and avahi"]
fn avahi_publishes_the_right_address_on_each_network() {
    check_two_networks(Responder::Avahi);
}

/// The board is on the LAN, and also runs a Wi-Fi access point. It has more services than fit into
/// one of avahi's record groups.
fn check_two_networks(responder: Responder) {
    const BOARD_ON_WIFI: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);
    const CLIENT_ON_WIFI: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 9);

    let mut lan = LanFixture::with_boards(2);
    lan.net().link_directly([0, 1], "wlan0", [BOARD_ON_WIFI, CLIENT_ON_WIFI]);
    lan.net().add_default_route(0);
    let _running = responder.start(&mut lan);
    // Test servers normally divide their long waits by three, which shortens a lease too. On a busy
    // machine that lease can expire, so that the board loses all the names and starts over.
    // `use_real_time` restores the normal durations.
    lan.server_mut(0).use_real_time();
    lan.start_with(0, &[]);

    for number in 0..40 {
        add_service(&lan, 0, &format!("web{number}"));
        // Waiting makes the board publish each name in a separate update. That many updates are
        // enough to trigger avahi's rate limit, which the board must cope with.
        if responder == Responder::Avahi {
            lan.wait_for_log(0, &format!("{LOG_SERVICE_PUBLISHED} web{number}.local"));
        }
    }

    for name in ["web0.local", "web39.local"] {
        assert_eq!(wait_for_address(&lan, 0, name, "10.77.0.1"), [format!("{name} A 10.77.0.1")]);

        let record = format!("{name} A {BOARD_ON_WIFI}");
        let source = IpAddr::V4(CLIENT_ON_WIFI);
        let board = IpAddr::V4(BOARD_ON_WIFI);
        let response =
            mdns::wait_for_record_between(&lan, source, board, &[(name, Rtype::A)], &record);
        assert_eq!(response.records, [record]);
    }
    lan.wait_for_log(0, &format!("{LOG_SERVICE_PUBLISHED} web39.local"));
}

fn start_two_boards() -> LanFixture {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.cli(0).wait_for("member list", |members| members.contains("n2"));
    lan
}

#[track_caller]
fn wait_for_status(lan: &LanFixture, is_expected: impl Fn(&str) -> bool) {
    wait::until_ok(wait::TIMEOUT, || {
        let status = lan.cli(0).run("status").stdout;
        if !status.is_empty() && is_expected(&status) { Ok(()) } else { Err(status) }
    });
}

#[test]
#[ignore = "needs root"]
fn the_status_reports_only_names_that_lead_to_another_machine() {
    let lan = start_two_boards();
    add_service(&lan, 0, "n1");
    add_service(&lan, 0, "n2");
    wait_for_status(&lan, |status| status.contains("machine: n2.local belongs to the board n2\n"));

    lan.cli(0).ok("service remove n2");
    wait_for_status(&lan, |status| !status.contains("local-name-taken"));
}

#[test]
#[ignore = "needs root"]
fn the_status_reports_services_that_exceed_the_limit() {
    let mut lan = LanFixture::with_boards(1);
    let mut config = String::new();
    for number in 0..100 {
        config += &format!("[service.web{number}]\nname = 'web'\nport = 80\ncheck = 'off'\n");
    }
    let path = lan.dir(0).join("services.conf.toml");
    std::fs::write(&path, config).unwrap();
    lan.start_with(0, &[&format!("--config-file={}", path.display())]);

    add_service(&lan, 0, "extra");
    wait_for_status(&lan, |status| status.contains("local-names-limited"));

    lan.cli(0).ok("service remove extra");
    wait_for_status(&lan, |status| !status.contains("local-names-limited"));
}

#[test]
#[ignore = "needs root"]
fn a_standby_has_the_name_only_while_the_primary_is_unhealthy() {
    let lan = start_two_boards();
    add_service(&lan, 0, "other");
    lan.cli(0).ok("service add app --port 80 --check off --weight 0");
    wait_for_address(&lan, 0, "app.local", "10.77.0.1");

    lan.cli(1).ok("service add app --port 80 --check heartbeat --interval 1h");
    wait_for_address(&lan, 1, "app.local", "10.77.0.2");
    assert_eq!(lan.cli(0).ok("service resolve app"), "10.77.0.2:80\n10.77.0.1:80\n");
    wait::until("the standby withdraws its address", || {
        // The second question makes the board respond in any case.
        let questions = [("app.local", Rtype::A), ("other.local", Rtype::A)];
        let response = mdns::wait_for_record(&lan, 0, &questions, "other.local A 10.77.0.1");
        !response.records.iter().any(|record| record.starts_with("app.local"))
    });

    lan.cli(1).ok("service fail app");
    wait_for_address(&lan, 0, "app.local", "10.77.0.1");
}
