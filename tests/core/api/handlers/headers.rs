//! Headers that change how the API handles a request: timeouts, proxies and credentials.
//!
//! `ApiFixture` runs a server in the test's process, and the requests use plain HTTP. An access
//! token is Solder's own credential, of the form `NAME.SECRET`. A `Grpc-Timeout` is a number with a
//! case-sensitive unit, such as `H` (hours), `S` (seconds) or `m` (milliseconds).

use std::time::{Duration, Instant};

use serde_json::json;
use test_support::assert_contains;
use test_support::client::b64;

use super::fixture::ApiFixture;
use super::websocket_client::WebSocketClient;

/// Requests for the key `a`.
const RANGE: &str = r#"{"key":"YQ=="}"#;
const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

/// The message of etcd, which clients match.
const DEADLINE_EXCEEDED: &str = "context deadline exceeded";

#[test]
fn validates_the_grpc_timeout_header() {
    let server = ApiFixture::start();
    let range = |timeout| {
        server.send("POST", "/v3/kv/range", &[&format!("Grpc-Timeout: {timeout}")], RANGE)
    };

    // A timeout of zero means no timeout.
    for valid in ["5S", "20000m", "1H", "0S"] {
        assert_eq!(range(valid).status, 200, "{valid}");
    }
    for invalid in ["x", "5", "5s"] {
        let response = range(invalid);
        assert_eq!(response.status, 400, "{invalid}");
        assert_contains(response.text(), &format!("invalid grpc-timeout: {invalid}"));
    }
}

#[test]
fn grpc_timeout_ends_a_blocked_call() {
    let server = ApiFixture::start();
    let lock = json!({"name": b64(b"door")});
    // Without a lease in the request, each call gets its own lease. So the second call has to wait.
    server.call("/v3/lock/lock", &lock);

    let start = Instant::now();
    let response = server.send("POST", "/v3/lock/lock", &["Grpc-Timeout: 200m"], lock.to_string());

    assert!(start.elapsed() >= Duration::from_millis(200));
    assert_eq!(response.status, 504);
    assert_contains(response.text(), DEADLINE_EXCEEDED);
}

#[test]
fn grpc_timeout_ends_a_stream_with_an_error_message() {
    let server = ApiFixture::start();

    let response = server.send("POST", "/v3/watch", &["Grpc-Timeout: 200m"], WATCH);

    assert_eq!(response.status, 200);
    let messages: Vec<&str> = response.text().lines().collect();
    assert_eq!(messages.len(), 2, "{messages:?}");
    assert_contains(messages[0], r#""created":true"#);
    assert_contains(messages[1], DEADLINE_EXCEEDED);
}

/// `X-Accel-Buffering: no` tells nginx to forward each event immediately.
#[test]
fn only_streams_disable_proxy_buffering() {
    let server = ApiFixture::start();
    let disables_buffering = |method, path, body| {
        let (_status, headers) = server.start_request(method, path, &[], body).head();
        headers.contains(&("x-accel-buffering".to_owned(), "no".to_owned()))
    };

    assert!(disables_buffering("POST", "/v3/watch", WATCH));
    assert!(disables_buffering("GET", "/kv/a?watch", ""));
    assert!(disables_buffering("GET", "/page/events?show=boards", ""));
    assert!(!disables_buffering("POST", "/v3/kv/range", RANGE));
}

/// Local clients need no credential, but a request from a local proxy may come from anywhere.
#[test]
fn a_forwarded_request_needs_an_access_token() {
    let server = ApiFixture::with_https();
    let token = server.create_access_token(json!({"name": "tester"}));
    let valid = format!("Authorization: Bearer {token}");
    let invalid = format!("Authorization: Bearer tester.{}", "0".repeat(32));

    for forwarded in ["X-Forwarded-For: 10.0.0.9", "FORWARDED: for=10.0.0.9", "via: 1.1 proxy"] {
        for (method, path) in [("POST", "/v3/kv/range"), ("GET", "/kv/?prefix"), ("GET", "/self")] {
            let status = |headers: &[&str]| server.send(method, path, headers, RANGE).status;
            assert_eq!(status(&[]), 200, "{path}");
            assert_eq!(status(&[forwarded]), 401, "{path} with {forwarded}");
            assert_eq!(status(&[forwarded, &invalid]), 401, "{path} with {forwarded}");
            assert_eq!(status(&[forwarded, &valid]), 200, "{path} with {forwarded}");
        }
    }
}

/// A script in a browser cannot set the `Authorization` header of a WebSocket.
#[test]
fn accepts_an_access_token_as_a_websocket_subprotocol() {
    let server = ApiFixture::with_https();
    let token = server.create_access_token(json!({"name": "tester"}));
    let headers =
        ["X-Forwarded-For: 10.0.0.9", &format!("Sec-WebSocket-Protocol: Bearer, {token}")];

    // A browser closes the connection unless the server selects one of the offered subprotocols.
    let mut socket = WebSocketClient::open_with_headers(&server, "/v3/kv/range", &headers);
    assert_eq!(socket.response_header("sec-websocket-protocol"), Some("Bearer"));
    socket.send(json!({"key": b64(b"a")}));
    assert!(socket.receive()["header"]["revision"].is_string());

    let without_token = WebSocketClient::open(&server, "/v3/kv/range");
    assert_eq!(without_token.response_header("sec-websocket-protocol"), None);
}
