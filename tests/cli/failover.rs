//! How commands move to the next endpoint when one is unreachable or fails.
//!
//! The endpoints are mock servers with fixed replies, and addresses at which nothing listens.
//!
//! A `Scripted` server sends its replies in order, whatever the request. `Reply::Nothing` closes
//! the connection without a response. `BrokenStream` sends its chunks and then closes the
//! connection, and `OpenStream` keeps it open. The bodies are in etcd's JSON format, with keys in
//! base64 (`aw==` is `k`).

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::golden::assert_message;
use test_support::server::free_address;
use test_support::{Cli, assert_contains};

use super::helpers::lines_with_prefix;
use super::scripted::{Reply, Scripted};

fn cli_with_endpoints(endpoints: &[SocketAddr]) -> Cli {
    let endpoints: Vec<String> = endpoints.iter().map(SocketAddr::to_string).collect();
    Cli::new().endpoint(endpoints.join(","))
}

fn reply(status: u16, body: Value) -> Reply {
    Reply::Whole(status, body.to_string())
}

/// Starts a server that responds to one `get` with the key `k` and the value `v`.
fn server_with_key() -> Scripted {
    let kv = json!({ "key": b64(b"k"), "value": b64(b"v") });
    let response = json!({ "header": { "revision": "5" }, "kvs": [kv], "count": "1" });
    Scripted::new(vec![reply(200, response)])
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
    let broken = Scripted::new(vec![Reply::Nothing]);
    let cli = cli_with_endpoints(&[broken.address, server_with_key().address]);

    assert_eq!(cli.ok("get k"), "k\nv\n");
    assert_eq!(broken.requests().len(), 1);
}

#[test]
fn retries_a_read_if_the_server_has_no_leader() {
    // Code 14 is gRPC's `UNAVAILABLE`.
    let error = json!({ "code": 14, "message": "etcdserver: no leader" });
    let leaderless = Scripted::new(vec![reply(503, error)]);
    let cli = cli_with_endpoints(&[leaderless.address, server_with_key().address]);

    assert_eq!(cli.ok("get k"), "k\nv\n");
}

/// The first server may have applied the put before the connection broke, so a retry could apply it
/// twice.
#[test]
fn does_not_retry_a_write_with_an_unknown_outcome() {
    let broken = Scripted::new(vec![Reply::Nothing]);
    let spare = Scripted::new(vec![]);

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
    let error = json!({ "error": message, "code": 4, "message": message });
    // Any request that the command sends gets this error. Eight replies are more than it needs.
    let server = Scripted::new(vec![reply(504, error); 8]);

    let stderr = cli_with_endpoints(&[server.address, free_address()]).fails("gpio set n3/lamp on");

    assert_eq!(stderr, format!("Error: {message}\n"));
}

/// Both members advertise the same loopback client URL, which leads to `hall`. When `hall` responds
/// in place of `shed`, the command asks `hall` to relay the request, but `hall` is too old for
/// that. The mock server replaces `PORT` with its own port.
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
    let server = Scripted::new(vec![
        reply(200, json!({ "members": [member("10", "hall"), member("11", "shed")] })),
        // The members' roles.
        reply(200, json!({ "header": header })),
        // The status requests for both members arrive at `hall`.
        reply(200, hall_status.clone()),
        reply(200, hall_status),
        // The request to relay.
        reply(404, json!({ "code": 5, "message": "Not Found" })),
    ]);

    let output = server.cli().run("endpoint status --cluster");

    assert_eq!(output.code, Some(1), "{output:?}");
    assert_eq!(output.stdout.lines().count(), 1, "{output:?}");
    assert_message("error", &output.stderr);
}

/// Formats one message of a streamed response.
fn stream_line(result: Value) -> String {
    format!("{}\n", json!({ "result": result }))
}

/// The first message of a watch.
///
/// No header in these streams has a cluster ID. A watch that knows the ID sends extra reads after
/// it reconnects, to detect a restore. Without the ID it sends none, so one reply is enough for
/// each mock server.
fn watch_created() -> String {
    stream_line(json!({ "header": { "revision": "4" }, "created": true }))
}

/// A message with the last events of a revision.
fn watch_events(revision: u64, keys: &[&str]) -> String {
    stream_line(watch_result(revision, keys))
}

/// A message with some events of a revision. More events of that revision follow.
fn watch_fragment(revision: u64, keys: &[&str]) -> String {
    let mut result = watch_result(revision, keys);
    result["fragment"] = json!(true);
    stream_line(result)
}

/// The revision in the header is ahead of all events, so a client must not resume from it.
fn watch_result(revision: u64, keys: &[&str]) -> Value {
    let mut events = Vec::new();
    for key in keys {
        let kv = json!({ "key": b64(key.as_bytes()), "mod_revision": revision.to_string() });
        events.push(json!({ "kv": kv }));
    }
    json!({ "header": { "revision": "9" }, "events": events })
}

fn request_bodies(server: &Scripted) -> Vec<String> {
    server.requests().into_iter().map(|request| request.body).collect()
}

#[test]
fn a_watch_resumes_after_its_last_event() {
    // The chunks end in the middle of messages, and the last chunk completes two of them.
    let stream = watch_created() + &watch_events(5, &["k"]) + &watch_events(6, &["k"]);
    let chunks = [&stream[..70], &stream[70..120], &stream[120..]].map(str::to_owned);
    let first = Scripted::new(vec![Reply::BrokenStream(chunks.to_vec())]);
    let second =
        Scripted::new(vec![Reply::OpenStream(vec![watch_created(), watch_events(7, &["k"])])]);
    let cli = cli_with_endpoints(&[first.address, free_address(), second.address]);

    let watch = cli.spawn("watch k -w fields");

    assert_eq!(
        lines_with_prefix(&watch, r#""ModRevision""#, 3),
        [r#""ModRevision" : 5"#, r#""ModRevision" : 6"#, r#""ModRevision" : 7"#]
    );
    assert_eq!(request_bodies(&first), [r#"{"create_request":{"key":"aw==","fragment":true}}"#]);
    assert_eq!(
        request_bodies(&second),
        [r#"{"create_request":{"key":"aw==","start_revision":"7","fragment":true}}"#]
    );
}

/// Two connections break in the middle of revision 6. Each new server sends that revision from its
/// beginning, in different fragments. The watch must still print every event once.
///
/// A stream can start only at the beginning of a revision. So the watch counts the events of
/// revision 6 that it has printed, and skips that many in the next stream: three at the second
/// server (`a` to `c`), and four at the third (`a` to `d`).
#[test]
fn a_watch_resumes_in_the_middle_of_a_revision() {
    let first = Scripted::new(vec![Reply::BrokenStream(vec![
        watch_created(),
        watch_events(5, &["a"]),
        watch_fragment(6, &["a", "b", "c"]),
    ])]);
    let second = Scripted::new(vec![Reply::BrokenStream(vec![
        watch_created(),
        watch_fragment(6, &["a", "b"]),
        watch_fragment(6, &["c", "d"]),
    ])]);
    let third = Scripted::new(vec![Reply::OpenStream(vec![
        watch_created(),
        watch_fragment(6, &["a", "b", "c", "d"]),
        watch_events(6, &["e"]),
        watch_events(7, &["a"]),
    ])]);
    let cli = cli_with_endpoints(&[first.address, second.address, third.address]);

    let watch = cli.spawn("watch a --prefix -w fields");

    let expected = ["a", "a", "b", "c", "d", "e", "a"].map(|key| format!(r#""Key" : "{key}""#));
    assert_eq!(lines_with_prefix(&watch, r#""Key""#, expected.len()), expected);
    for server in [second, third] {
        assert_contains(&request_bodies(&server)[0], r#""start_revision":"6""#);
    }
}

#[test]
fn keep_alive_continues_at_another_endpoint_until_the_lease_expires() {
    // Each renewal is one request. A response without a TTL means that the lease has expired.
    // The command reads one message for each renewal, so it never notices that the stream breaks.
    // Only `Reply::Nothing` is a failure, and moves the command to `second`.
    let renewed = Reply::BrokenStream(vec![stream_line(json!({ "ID": "7", "TTL": "3" }))]);
    let expired = Reply::BrokenStream(vec![stream_line(json!({ "ID": "7" }))]);
    let first = Scripted::new(vec![renewed.clone(), Reply::Nothing]);
    let second = Scripted::new(vec![renewed, expired]);

    let output = cli_with_endpoints(&[first.address, second.address]).run("lease keep-alive 7");

    assert_eq!(
        output.stdout,
        "lease 0000000000000007 keepalived with TTL(3)\n\
         lease 0000000000000007 keepalived with TTL(3)\n\
         lease 0000000000000007 expired or revoked.\n"
    );
}
