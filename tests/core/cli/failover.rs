//! How commands move to the next endpoint when one is unreachable or fails.
//!
//! The endpoints are addresses at which nothing listens, and mock servers that send a fixed list of
//! replies in order. The replies are in etcd's JSON format.

use serde_json::json;
use test_support::client::b64;
use test_support::golden::assert_message;
use test_support::server::free_address;

use super::helpers::cli_with_endpoints;
use super::mock_server::{MockServer, Reply};

/// Starts a server that responds to one `get` with the key `k` and the value `v`.
fn server_with_key() -> MockServer {
    let kv = json!({ "key": b64(b"k"), "value": b64(b"v") });
    let response = json!({ "header": { "revision": "5" }, "kvs": [kv], "count": "1" });
    MockServer::with_replies(vec![Reply::ok(response)])
}

#[test]
fn the_error_names_every_unreachable_endpoint() {
    let first = free_address();
    let second = free_address();

    let stderr = cli_with_endpoints(&[first, second]).fails("put k v");

    let stderr = stderr.replace(&first.to_string(), "<first>");
    assert_message("error", &stderr.replace(&second.to_string(), "<second>"));
}

#[test]
fn skips_an_unreachable_endpoint() {
    let cli = cli_with_endpoints(&[free_address(), server_with_key().address]);

    assert_eq!(cli.ok("get k"), "k\nv\n");
}

#[test]
fn retries_a_read_after_a_broken_connection() {
    let broken = MockServer::with_replies(vec![Reply::Disconnect]);
    let cli = cli_with_endpoints(&[broken.address, server_with_key().address]);

    assert_eq!(cli.ok("get k"), "k\nv\n");
    assert_eq!(broken.requests().len(), 1);
}

#[test]
fn retries_a_read_if_the_server_has_no_leader() {
    // Code 14 is gRPC's `UNAVAILABLE`.
    let error = json!({ "code": 14, "message": "etcdserver: no leader" });
    let leaderless = MockServer::with_replies(vec![Reply::error(503, error)]);
    let cli = cli_with_endpoints(&[leaderless.address, server_with_key().address]);

    assert_eq!(cli.ok("get k"), "k\nv\n");
}

/// The first server may have applied the put before the connection broke, so a retry could apply it
/// twice.
#[test]
fn does_not_retry_a_write_with_an_unknown_outcome() {
    let broken = MockServer::with_replies(vec![Reply::Disconnect]);
    let spare = MockServer::with_replies(vec![]);

    let stderr = cli_with_endpoints(&[broken.address, spare.address]).fails("put k v");

    assert_message("error", &stderr);
    assert_eq!(broken.requests().len(), 1);
    assert_eq!(spare.requests().len(), 0);
}

/// The server has reported the outcome, so the unreachable second endpoint is irrelevant.
#[cfg(feature = "gpio")]
#[test]
fn a_definite_error_gets_no_advice_about_endpoints() {
    let message = "n3 did not respond within 5 s, so the command was withdrawn";
    let body = json!({ "error": message, "code": 4, "message": message }).to_string();
    let error = Reply::ClassifiedError { status: 504, class: "board-offline", body };
    // Any request that the command sends gets this error. Eight replies are more than it needs.
    let server = MockServer::with_replies(vec![error; 8]);

    let stderr = cli_with_endpoints(&[server.address, free_address()]).fails("gpio set n3/lamp on");

    assert_eq!(stderr, format!("Error: {message}\n"));
}

/// Both members advertise the same loopback client URL, which leads to `hall`. When `hall` responds
/// in place of `shed`, the command asks `hall` to relay the request, but `hall` lacks that call,
/// as etcd does. The mock server replaces `PORT` with its own port.
#[test]
fn endpoint_status_does_not_attribute_a_response_to_another_member() {
    let member = |id: &str, name: &str| {
        json!({
            "ID": id,
            "name": name,
            "peerURLs": [format!("https://192.0.2.{id}:2380")],
            "clientURLs": ["http://127.0.0.1:PORT"],
        })
    };
    let header = json!({ "member_id": "10" });
    let hall_status = json!({ "header": header, "version": "3.5.30", "leader": "10" });
    let server = MockServer::with_replies(vec![
        Reply::ok(json!({ "members": [member("10", "hall"), member("11", "shed")] })),
        // The members' roles.
        Reply::ok(json!({ "header": header })),
        // The status requests for both members arrive at `hall`.
        Reply::ok(hall_status.clone()),
        // The conditions of `hall`.
        Reply::ok(json!({ "header": header })),
        Reply::ok(hall_status),
        // The request to relay.
        Reply::error(404, json!({ "code": 5, "message": "Not Found" })),
    ]);

    let output = server.cli().run("endpoint status --cluster");

    assert_eq!(output.code, Some(1), "{output:?}");
    assert_eq!(output.stdout.lines().count(), 1, "{output:?}");
    assert_message("error", &output.stderr);
}
