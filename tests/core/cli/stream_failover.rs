//! How `watch` and `lease keep-alive` continue at the next endpoint when their connection breaks.
//!
//! Each endpoint is a mock server that sends fixed chunks in etcd's JSON format. After a
//! `BrokenStream` it closes the connection, and after an `OpenStream` it keeps the connection open.

use serde_json::{Value, json};
use test_support::assert_contains;
use test_support::client::b64;
use test_support::server::free_address;

use super::helpers::{cli_with_endpoints, lines_with_prefix};
use super::mock_server::{MockServer, Reply};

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
fn events_at_revision(revision: u64, keys: &[&str]) -> String {
    stream_line(watch_result(revision, keys))
}

/// A message with some events of a revision. More events of that revision follow.
fn fragment_of_revision(revision: u64, keys: &[&str]) -> String {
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

fn request_bodies(server: &MockServer) -> Vec<String> {
    server.requests().into_iter().map(|request| request.body).collect()
}

#[test]
fn a_watch_resumes_after_its_last_event() {
    // The chunks end in the middle of messages, and the last chunk completes two of them.
    let stream = watch_created() + &events_at_revision(5, &["k"]) + &events_at_revision(6, &["k"]);
    let chunks = [&stream[..70], &stream[70..120], &stream[120..]].map(str::to_owned);
    let first = MockServer::with_replies(vec![Reply::BrokenStream(chunks.to_vec())]);
    let second = MockServer::with_replies(vec![Reply::OpenStream(vec![
        watch_created(),
        events_at_revision(7, &["k"]),
    ])]);
    let cli = cli_with_endpoints(&[first.address, free_address(), second.address]);

    let watch = cli.spawn("watch k -w fields");

    assert_eq!(
        lines_with_prefix(&watch, r#""ModRevision""#, 3),
        [r#""ModRevision" : 5"#, r#""ModRevision" : 6"#, r#""ModRevision" : 7"#]
    );
    // `aw==` is the key `k` in base64.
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
    let first = MockServer::with_replies(vec![Reply::BrokenStream(vec![
        watch_created(),
        events_at_revision(5, &["a"]),
        fragment_of_revision(6, &["a", "b", "c"]),
    ])]);
    let second = MockServer::with_replies(vec![Reply::BrokenStream(vec![
        watch_created(),
        fragment_of_revision(6, &["a", "b"]),
        fragment_of_revision(6, &["c", "d"]),
    ])]);
    let third = MockServer::with_replies(vec![Reply::OpenStream(vec![
        watch_created(),
        fragment_of_revision(6, &["a", "b", "c", "d"]),
        events_at_revision(6, &["e"]),
        events_at_revision(7, &["a"]),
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
#[ignore = "slow"]
fn keep_alive_continues_at_another_endpoint_until_the_lease_expires() {
    // Each renewal is one request. A response without a TTL means that the lease has expired.
    // The command reads one message for each renewal, so it never notices that the stream breaks.
    // Only `Reply::Disconnect` is a failure, and moves the command to `second`.
    let renewed = Reply::BrokenStream(vec![stream_line(json!({ "ID": "7", "TTL": "3" }))]);
    let expired = Reply::BrokenStream(vec![stream_line(json!({ "ID": "7" }))]);
    let first = MockServer::with_replies(vec![renewed.clone(), Reply::Disconnect]);
    let second = MockServer::with_replies(vec![renewed, expired]);

    let output = cli_with_endpoints(&[first.address, second.address]).run("lease keep-alive 7");

    assert_eq!(
        output.stdout,
        "lease 0000000000000007 keepalived with TTL(3)\n\
         lease 0000000000000007 keepalived with TTL(3)\n\
         lease 0000000000000007 expired or revoked.\n"
    );
}
