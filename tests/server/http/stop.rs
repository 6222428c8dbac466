//! Stopping a server.

use std::net::TcpStream;
use std::time::Duration;

use solder_server::http::*;
use test_support::wait::until;

use super::server::*;

#[test]
fn requests_under_way_are_answered() {
    let mut server = Server::start(Options::default());
    let mut slow = server.connect();
    let mut idle = server.connect();
    let mut fresh = server.connect();
    let mut half = server.connect();
    let mut watcher = server.connect();
    watcher.write(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n");
    watcher.read_to("watching\n\r\n");
    idle.write(b"GET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n");
    idle.read_raw_response();
    half.write(b"GET /ign");
    slow.write(b"GET /slow HTTP/1.1\r\nHost: localhost\r\n\r\n");
    server.slow_started.recv_timeout(LONG).expect("the request reaches the handler");
    let took = server.stop();
    assert!(took < LONG / 4, "stopped after {took:?}");
    let answer = slow.read_to_end();
    assert!(answer.contains("\r\nConnection: close\r\n") && answer.ends_with("slow\n"), "{answer}");
    assert_eq!(watcher.read_to_end(), "5\r\ngone\n\r\n0\r\n\r\n");
    for client in [&mut idle, &mut fresh, &mut half] {
        assert_eq!(client.read_to_end(), "");
    }
    // A process that another test is starting holds a copy of the listener for a moment.
    until("the server no longer listens", || TcpStream::connect(server.address).is_err());
}

#[test]
fn an_endless_request_is_cut_off() {
    let limits = Limits { stop_timeout: Duration::from_millis(200), ..Limits::default() };
    let mut server = Server::with_limits(limits);
    let mut client = server.connect();
    client.write(b"GET /flood HTTP/1.1\r\nHost: localhost\r\n\r\n");
    client.read(1000);
    let took = server.stop();
    assert!(took >= Duration::from_millis(200) && took < LONG / 4, "stopped after {took:?}");
}

#[test]
fn a_server_without_connections_stops_at_once() {
    let took = Server::start(Options::default()).stop();
    assert!(took < LONG / 4, "stopped after {took:?}");
}
