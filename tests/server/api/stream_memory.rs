//! Open streams cannot keep large requests in memory beyond the server's total limit.

use std::io::{Read as _, Write as _};

use serde_json::json;
use solder_server::http::Limits;
use test_support::client::b64;
use test_support::http::Connection;
use test_support::wait::until;

use super::server::Server;

const REQUEST_BYTES: u16 = 60_000;

/// Starts a watch over a WebSocket with a large request. Returns `None` if the server closes the
/// socket instead of responding.
fn watch_with_large_request(server: &Server) -> Option<Connection> {
    let headers = [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    ];
    let mut client = server.connect();
    client.request("GET", "/v3/watch", &headers, b"");
    assert_eq!(client.head().0, 101);

    // One text frame with a 16-bit length, masked with zeros.
    let mut request = br#"{"create_request":{"key":"YQ=="}}"#.to_vec();
    request.resize(REQUEST_BYTES.into(), b' ');
    let frame = [&[0x81, 0xfe][..], &REQUEST_BYTES.to_be_bytes(), &[0; 4], &request].concat();
    client.socket().write_all(&frame).ok()?;

    let mut first_byte = [0];
    client.socket().read_exact(&mut first_byte).ok()?;
    (first_byte == [0x81]).then_some(client)
}

#[test]
fn the_buffer_of_a_websocket_counts_until_the_socket_closes() {
    let server = Server::with_limits(Limits { bodies_bytes_max: 100_000, ..Limits::default() });

    let first = watch_with_large_request(&server).expect("one request fits");
    assert!(watch_with_large_request(&server).is_none());

    drop(first);
    until("the memory is free again", || watch_with_large_request(&server).is_some());
}

#[test]
fn an_observer_cannot_keep_a_name_that_is_too_long_for_a_key() {
    let server = Server::start();

    let request = json!({"name": b64(&[b'n'; 2000])});
    let (_, response) = server.post("/v3/election/observe", &request.to_string());

    let message = response["error"]["message"].as_str().unwrap();
    assert!(message.contains("too long"), "{message}");
}
