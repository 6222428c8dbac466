//! Streams that require a leader end when their member loses it, so that clients can fail over.
//!
//! `open_requiring_leader` opens a stream of etcd's JSON API over a WebSocket, with etcd's
//! `hasleader` header. The cluster has two voters, so killing either leaves the other without a
//! leader.

use std::net::SocketAddr;

use serde_json::json;
use test_support::client::b64;
use test_support::{Cluster, wait};

use crate::cluster::helpers::errors::{NO_LEADER, TIMED_OUT};
use crate::cluster::helpers::websocket::WebSocket;

const KEEP_ALIVE: &str = r#"{"ID":1}"#;

/// Opens a stream and reads its first response. Retries if an election interferes.
fn start_stream(address: SocketAddr, path: &str, request: &str) -> WebSocket {
    wait::until_ok(wait::TIMEOUT, || {
        let mut socket = WebSocket::open_requiring_leader(address, path);
        socket.send(request);
        let response = socket.receive();
        if response.contains("\"result\"") { Ok(socket) } else { Err(response) }
    })
}

#[test]
#[ignore = "slow"]
fn every_stream_ends_when_its_member_loses_the_leader() {
    let mut cluster = Cluster::with_voters(2);
    // The lease and the election give the streams something to renew and to observe. This is etcd's
    // election API for clients, not a Raft election.
    let election = b64(b"election");
    cluster.call(0, "/v3/lease/grant", &json!({"ID": 1, "TTL": 300}));
    cluster.call(0, "/v3/election/campaign", &json!({"name": election, "lease": 1}));

    let address = cluster.address(0);
    // Four streams: one with a request in flight, one between requests, one that only receives, and
    // one that has never sent a request.
    let mut renewing = start_stream(address, "/v3/lease/keepalive", KEEP_ALIVE);
    let idle = start_stream(address, "/v3/lease/keepalive", KEEP_ALIVE);
    let observe = json!({"name": election}).to_string();
    let observer = start_stream(address, "/v3/election/observe", &observe);
    let unused = WebSocket::open_requiring_leader(address, "/v3/watch");

    cluster.kill(1);
    renewing.send(KEEP_ALIVE);

    // On a slow machine, the request timeout can end the renewal first.
    let last = renewing.receive();
    assert!(last.contains(NO_LEADER.message) || last.contains(TIMED_OUT.message), "{last}");

    for (name, mut socket) in [("idle", idle), ("observer", observer), ("unused", unused)] {
        let last = socket.receive();
        assert!(last.contains(NO_LEADER.message), "{name}: {last}");
    }
}
