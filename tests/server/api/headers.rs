//! Headers that change what a request means, or who may make it.

use std::time::{Duration, Instant};

use serde_json::json;

use super::permissions::secret;
use super::server::Server;
use super::sockets::Socket;

const RANGE: &[u8] = br#"{"key":"YQ=="}"#;

#[test]
fn a_request_ends_after_the_clients_timeout() {
    let server = Server::start();
    let with = |timeout: &str, path: &str, body: &[u8]| {
        let answer = server.send("POST", path, &[&format!("Grpc-Timeout: {timeout}")], body);
        (answer.status, answer.text().to_owned())
    };
    for good in ["5S", "20000m", "1H", "0S"] {
        assert_eq!(with(good, "/v3/kv/range", RANGE).0, 200, "{good}");
    }
    for bad in ["x", "5", "5s"] {
        let (status, text) = with(bad, "/v3/kv/range", RANGE);
        assert!(status == 400 && text.contains(&format!("invalid grpc-timeout: {bad}")), "{text}");
    }
    assert_eq!(server.post("/v3/lock/lock", r#"{"name":"bA=="}"#).0, 200);
    // The second one would wait for ever.
    let begun = Instant::now();
    let (status, text) = with("200m", "/v3/lock/lock", br#"{"name":"bA=="}"#);
    assert!(status == 504 && text.contains("context deadline exceeded"), "{status} {text}");
    assert!(begun.elapsed() >= Duration::from_millis(200));
    let (status, text) = with("200m", "/v3/watch", br#"{"create_request":{"key":"YQ=="}}"#);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!((status, lines.len()), (200, 2), "{text}");
    assert!(
        lines[0].contains(r#""created":true"#) && lines[1].contains("context deadline exceeded"),
        "{text}"
    );
}

#[test]
fn streams_are_not_collected_by_proxies() {
    let server = Server::start();
    let unbuffered = |method: &str, path: &str, body: &[u8]| {
        let mut client = server.connect();
        client.request(method, path, &[], body);
        client.head().1.iter().any(|(name, value)| name == "x-accel-buffering" && value == "no")
    };
    assert!(unbuffered("POST", "/v3/watch", br#"{"create_request":{"key":"YQ=="}}"#));
    assert!(unbuffered("GET", "/kv/a?watch", b""));
    assert!(unbuffered("GET", "/page/events?show=boards", b""));
    assert!(!unbuffered("POST", "/v3/kv/range", RANGE));
}

#[test]
fn a_forwarded_request_needs_a_credential() {
    let server = Server::secured();
    let (status, access) = server.post("/v3/cluster/access", r#"{"name":"tester"}"#);
    assert_eq!(status, 200, "{access}");
    let secret = secret(&access);
    let good = format!("Authorization: Bearer tester.{secret}");
    let wrong = format!("Authorization: Bearer tester.{}", "0".repeat(32));
    let status = |method: &str, path: &str, headers: &[&str]| {
        server.send(method, path, headers, RANGE).status
    };
    for forwarded in ["X-Forwarded-For: 10.0.0.9", "FORWARDED: for=10.0.0.9", "via: 1.1 proxy"] {
        for (method, path) in [("POST", "/v3/kv/range"), ("GET", "/kv/?prefix"), ("GET", "/self")] {
            assert_eq!(status(method, path, &[]), 200, "{path}");
            assert_eq!(status(method, path, &[forwarded]), 401, "{path} with {forwarded}");
            assert_eq!(status(method, path, &[forwarded, &wrong]), 401, "{path} with {forwarded}");
            assert_eq!(status(method, path, &[forwarded, &good]), 200, "{path} with {forwarded}");
        }
    }
}

#[test]
fn a_script_in_a_browser_sends_its_token_as_a_protocol() {
    let server = Server::secured();
    let (_, access) = server.post("/v3/cluster/access", r#"{"name":"tester"}"#);
    let secret = secret(&access);
    let protocol = format!("Sec-WebSocket-Protocol: Bearer, tester.{secret}");
    let (mut socket, headers) =
        Socket::open_with(&server, "/v3/kv/range", &["X-Forwarded-For: 10.0.0.9", &protocol]);
    // Otherwise the browser would close the connection.
    assert!(
        headers.contains(&("sec-websocket-protocol".to_owned(), "Bearer".to_owned())),
        "{headers:?}"
    );
    socket.say(json!({"key": "YQ=="}));
    assert!(socket.hear()["header"]["revision"].is_string());
    let headers = Socket::open_with(&server, "/v3/kv/range", &[]).1;
    assert!(!headers.iter().any(|(name, _)| name == "sec-websocket-protocol"), "{headers:?}");
}
