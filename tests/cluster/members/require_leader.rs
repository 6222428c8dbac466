//! Calls that require a leader end when their member loses it, so that clients can fail over.

use std::net::SocketAddr;

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::http::Connection;

use super::{PATIENCE, until};

const RENEWAL: &str = r#"{"ID":1}"#;

/// Opens a WebSocket for a call that requires a leader.
fn open(address: SocketAddr, path: &str) -> Connection {
    let headers = [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
        "Grpc-Metadata-hasleader: true",
    ];

    let mut socket = Connection::open(address).unwrap();
    socket.set_timeout(3 * PATIENCE).unwrap();
    socket.request("GET", path, &headers, b"");
    assert_eq!(socket.head().0, 101);
    socket
}

/// Sends a short text frame, masked with zeros.
fn send(socket: &mut Connection, text: &str) {
    let head = [0x81, 0x80 | u8::try_from(text.len()).unwrap(), 0, 0, 0, 0];
    socket.write(&[&head, text.as_bytes()].concat());
}

fn receive(socket: &mut Connection) -> String {
    let length = match socket.read(2)[1] {
        126 => u16::from_be_bytes(socket.read(2).try_into().unwrap()),
        length => length.into(),
    };
    String::from_utf8(socket.read(length.into())).unwrap()
}

/// Opens a stream and reads its first response. Retries if an election gets in the way.
fn start_stream(address: SocketAddr, path: &str, request: &str) -> Connection {
    let mut started = None;
    until("the stream has started", || {
        let socket = started.insert(open(address, path));
        send(socket, request);
        receive(socket).contains("\"result\"")
    });
    started.unwrap()
}

#[test]
fn every_stream_ends_when_its_member_loses_the_leader() {
    let mut cluster = Cluster::with_voters(2);
    cluster.call(0, "/v3/lease/grant", &json!({"ID": 1, "TTL": 300}));
    cluster.call(0, "/v3/election/campaign", &json!({"name": "ZQ==", "lease": 1}));

    let address = cluster.address(0);
    let mut renewing = start_stream(address, "/v3/lease/keepalive", RENEWAL);
    let idle = start_stream(address, "/v3/lease/keepalive", RENEWAL);
    let observer = start_stream(address, "/v3/election/observe", r#"{"name":"ZQ=="}"#);
    let unused = open(address, "/v3/watch");

    cluster.kill(1);
    send(&mut renewing, RENEWAL);

    let streams =
        [("renewing", renewing), ("idle", idle), ("observer", observer), ("unused", unused)];
    for (name, mut socket) in streams {
        let last = receive(&mut socket);
        // On a slow machine, the request timeout can end the renewal first.
        let has_timed_out = name == "renewing" && last.contains("request timed out");
        assert!(last.contains("etcdserver: no leader") || has_timed_out, "{name}: {last}");
    }
}
