//! Tests the sockets of the DNS server, its responses for many instances, and DNS-SD.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::Duration;

use domain::base::{Message, MessageBuilder, Name, Rtype};
use test_support::wait::{TIMEOUT, until, until_ok};

use super::nearby::{Avahi, ask};
use super::site::Site;

const ZONE: &str = "solder.internal";

fn query(name: &str, rtype: Rtype) -> Vec<u8> {
    let mut query = MessageBuilder::new_vec().question();
    query.push((Name::vec_from_str(name).expect("a name"), rtype)).expect("a short query");
    query.finish()
}

/// Queries the first board from 127.0.0.1. Accepts a response only from the queried address.
fn exchange(site: &Site, server: &str, query: &[u8]) -> Message<Vec<u8>> {
    let socket = site.net().run_inside(0, || UdpSocket::bind("127.0.0.1:0").expect("a free port"));
    socket.connect(server).expect("a route");
    socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a valid timeout");

    let mut buffer = [0; 1500];
    let length = until_ok(TIMEOUT, || {
        socket.send(query)?;
        socket.recv(&mut buffer)
    });
    Message::from_octets(buffer[..length].to_vec()).expect("a DNS message")
}

fn serve_dns(site: &mut Site, addresses: &str) {
    site.serve(0, &["--dns", addresses]);
    site.wait_until_serving(0);
}

fn add_service(site: &Site, arguments: &str) {
    let line = format!("service add {arguments} --check off");
    let added = site.command(0, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(added.status, 0, "{added:?}");
}

#[test]
fn serves_an_address_that_appears_later() {
    let Some(mut site) = Site::build(1) else { return };
    serve_dns(&mut site, "172.17.0.1:53");
    site.boards[0].wait_for_condition("address-missing");

    site.net().add_isolated_interface(0, "docker0", Ipv4Addr::new(172, 17, 0, 1));

    assert!(exchange(&site, "172.17.0.1:53", &query(ZONE, Rtype::SOA)).no_error());
}

#[test]
fn a_wildcard_responds_from_the_queried_address() {
    let Some(mut site) = Site::build(1) else { return };
    serve_dns(&mut site, "0.0.0.0:8600,[::]:8601");

    for server in ["127.0.0.2:8600", "127.0.0.2:8601"] {
        assert!(exchange(&site, server, &query(ZONE, Rtype::SOA)).no_error(), "{server}");
    }
}

#[test]
fn an_empty_tcp_frame_closes_the_connection() {
    let Some(mut site) = Site::build(1) else { return };
    serve_dns(&mut site, "127.0.0.1:8600");
    let connect = || TcpStream::connect("127.0.0.1:8600").expect("the server listens");
    let mut stream = site.net().run_inside(0, connect);

    stream.write_all(&[0, 0]).expect("an open connection");

    assert_eq!(stream.read(&mut [0; 2]).expect("a clean close"), 0);
}

#[test]
fn instances_on_one_board_share_an_address_record() {
    let Some(mut site) = Site::build(1) else { return };
    serve_dns(&mut site, "127.0.0.1:8600");
    add_service(&site, "node_exporter --port 9100");
    add_service(&site, "node_exporter --id second --port 9101 --tag Blue");

    let count = |name: &str, rtype| {
        let response = exchange(&site, "127.0.0.1:8600", &query(&format!("{name}.{ZONE}"), rtype));
        response.header_counts().ancount()
    };
    until("both instances are listed", || count("node_exporter", Rtype::SRV) == 2);
    assert_eq!(count("node-exporter", Rtype::A), 1);
    assert_eq!(count("blue.node-exporter", Rtype::SRV), 1);
}

/// Registers a NAS on the first board, and finds it from the second machine.
fn register_and_browse_a_nas(site: &mut Site) {
    serve_dns(site, "127.0.0.1:8600");
    add_service(site, "nas --address 10.77.0.9 --port 445");

    let host = "solder-0a4d0009.local";
    let location = format!("nas on n1._nas._tcp.local SRV {host} 445");
    ask(site, 0, &[("_nas._tcp.local", Rtype::PTR)], &location);
    for name in [host, "nas.local"] {
        ask(site, 0, &[(name, Rtype::A)], &format!("{name} A 10.77.0.9"));
    }
}

#[test]
fn announces_a_service_on_another_machine_without_avahi() {
    let Some(mut site) = Site::build(2) else { return };
    register_and_browse_a_nas(&mut site);
}

#[test]
fn announces_a_service_on_another_machine_through_avahi() {
    let Some(mut site) = Site::build(2) else { return };
    let Some(_avahi) = Avahi::start(&mut site, 0) else { return };
    register_and_browse_a_nas(&mut site);
}
