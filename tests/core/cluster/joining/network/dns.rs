//! The sockets of a board's DNS server, and its responses for a service with several instances.
//!
//! Each board serves the zone `solder.internal` at the addresses in `--dns`. A *service* is a named
//! program, such as `web`, that `solder service add` registers on a board. Each registration is an
//! *instance*. The names are `SERVICE.solder.internal` and `TAG.SERVICE.solder.internal`.
//!
//! Each board is a real server, in most tests on a simulated LAN.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};

use domain::base::{Message, Rtype};
use domain::rdata::A;
use test_support::http::RESPONSE_TIMEOUT;
use test_support::server::free_address;
use test_support::{Server, wait};

use crate::cluster::joining::fixture::LanFixture;
use crate::cluster::joining::fixture::mdns::{Question, encode_query};

const ZONE_QUESTION: Question<'_> = ("solder.internal", Rtype::SOA);
const LOCAL_SERVER: &str = "127.0.0.1:8600";

#[test]
#[ignore = "needs root"]
fn serves_an_address_that_appears_later() {
    let mut lan = LanFixture::with_boards(1);
    lan.start_with(0, &["--dns", "172.17.0.1:53"]);
    lan.server(0).wait_for_condition("address-missing");

    lan.net().add_isolated_interface(0, "docker0", Ipv4Addr::new(172, 17, 0, 1));

    assert!(lan.dns_query(0, "172.17.0.1:53", ZONE_QUESTION).no_error());
}

#[test]
#[ignore = "needs root"]
fn a_wildcard_socket_responds_from_the_queried_address() {
    let mut lan = LanFixture::with_boards(1);
    lan.start_with(0, &["--dns", "0.0.0.0:8600,[::]:8601"]);

    // The query is from 127.0.0.1, so by default the kernel would also respond from 127.0.0.1.
    // The client's socket is connected to `server`, so it would never receive such a response.
    for server in ["127.0.0.2:8600", "127.0.0.2:8601"] {
        assert!(lan.dns_query(0, server, ZONE_QUESTION).no_error(), "{server}");
    }
}

#[test]
#[ignore = "needs root"]
fn an_empty_tcp_frame_closes_the_connection() {
    let mut lan = LanFixture::with_boards(1);
    lan.start_with(0, &["--dns", LOCAL_SERVER]);
    let mut stream = lan.net().run_inside(0, || TcpStream::connect(LOCAL_SERVER)).unwrap();

    // Over TCP, each DNS message begins with its 16-bit length.
    stream.write_all(&0_u16.to_be_bytes()).unwrap();

    assert_eq!(stream.read(&mut [0; 2]).unwrap(), 0);
}

#[test]
#[ignore = "needs root"]
fn instances_on_one_board_share_an_address_record() {
    let mut lan = LanFixture::with_boards(1);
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

#[test]
fn resolves_a_service_on_loopback() {
    let dns_address = free_address();
    let server = Server::new().args(format!("--no-mdns --dns={dns_address}")).started();
    let instance = r#"{"addresses": ["10.0.0.7"], "port": 8080, "healthy": true}"#;
    server.cli().ok(["put", "services/web/hall", instance]);

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(dns_address).unwrap();
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
    let mut buffer = [0; 1500];
    let length = wait::until_ok(wait::TIMEOUT, || {
        socket.send(&encode_query(&[("web.solder.internal", Rtype::A)]))?;
        socket.recv(&mut buffer)
    });

    let response = Message::from_slice(&buffer[..length]).unwrap();
    let records = response.answer().unwrap().limit_to::<A>();
    let addresses: Vec<_> = records.map(|record| record.unwrap().data().addr()).collect();
    assert_eq!(addresses, [Ipv4Addr::new(10, 0, 0, 7)]);
}
