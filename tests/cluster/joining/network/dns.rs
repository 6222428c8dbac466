//! The sockets of a board's DNS server, and its responses for a service with several instances.
//!
//! Each board serves the zone `solder.internal` at the addresses in `--dns`. A *service* is a named
//! program, such as `web`, that `solder service add` registers on a board. Each registration is an
//! *instance*. The names are `SERVICE.solder.internal` and `TAG.SERVICE.solder.internal`.
//!
//! Each board is a real server on a simulated LAN.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use domain::base::Rtype;
use test_support::wait;

use crate::cluster::joining::fixture::LanFixture;
use crate::cluster::joining::fixture::mdns::Question;

const ZONE_QUESTION: Question<'_> = ("solder.internal", Rtype::SOA);
const LOCAL_SERVER: &str = "127.0.0.1:8600";

#[test]
fn serves_an_address_that_appears_later() {
    let Some(mut lan) = LanFixture::with_boards(1) else { return };
    lan.start_with(0, &["--dns", "172.17.0.1:53"]);
    lan.server(0).wait_for_condition("address-missing");

    lan.net().add_isolated_interface(0, "docker0", Ipv4Addr::new(172, 17, 0, 1));

    assert!(lan.dns_query(0, "172.17.0.1:53", ZONE_QUESTION).no_error());
}

#[test]
fn a_wildcard_socket_responds_from_the_queried_address() {
    let Some(mut lan) = LanFixture::with_boards(1) else { return };
    lan.start_with(0, &["--dns", "0.0.0.0:8600,[::]:8601"]);

    // The query is from 127.0.0.1, so by default the kernel would also respond from 127.0.0.1.
    // The client's socket is connected to `server`, so it would never receive such a response.
    for server in ["127.0.0.2:8600", "127.0.0.2:8601"] {
        assert!(lan.dns_query(0, server, ZONE_QUESTION).no_error(), "{server}");
    }
}

#[test]
fn an_empty_tcp_frame_closes_the_connection() {
    let Some(mut lan) = LanFixture::with_boards(1) else { return };
    lan.start_with(0, &["--dns", LOCAL_SERVER]);
    let mut stream = lan.net().run_inside(0, || TcpStream::connect(LOCAL_SERVER)).unwrap();

    // Over TCP, each DNS message begins with its 16-bit length.
    stream.write_all(&0_u16.to_be_bytes()).unwrap();

    assert_eq!(stream.read(&mut [0; 2]).unwrap(), 0);
}

#[test]
fn instances_on_one_board_share_an_address_record() {
    let Some(mut lan) = LanFixture::with_boards(1) else { return };
    lan.start_with(0, &["--dns", LOCAL_SERVER]);
    let answer_count = |name: &str, rtype| {
        let response = lan.dns_query(0, LOCAL_SERVER, (&format!("{name}.solder.internal"), rtype));
        response.header_counts().ancount()
    };

    lan.cli(0).ok("service add node_exporter --port 9100 --check off");
    lan.cli(0).ok("service add node_exporter --id second --port 9101 --tag Blue --check off");

    wait::until("both instances are listed", || answer_count("node_exporter", Rtype::SRV) == 2);
    // Names ignore case, and a hyphen matches an underscore.
    assert_eq!(answer_count("node-exporter", Rtype::A), 1);
    assert_eq!(answer_count("blue.node-exporter", Rtype::SRV), 1);
}
