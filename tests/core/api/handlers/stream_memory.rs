//! Open streams cannot keep large requests in memory beyond the server's total limit.
//!
//! `bodies_bytes_max` is the memory for the large requests of all clients together. A WebSocket
//! keeps the buffer of a large request while it is open, so that buffer must count towards the
//! limit.

use std::io::{Read as _, Write as _};

use serde_json::json;
use solder_http::Limits;
use test_support::client::b64;
use test_support::http::Connection;
use test_support::{golden, wait};

use super::fixture::ApiFixture;
use super::websocket_client::UPGRADE_HEADERS;

/// One request of this size fits into the test's limit of 100,000 bytes, and two do not.
const REQUEST_BYTES: u16 = 60_000;

/// Starts a watch over a WebSocket with a large request. Returns `None` if the server closes the
/// socket instead of responding.
fn watch_with_large_request(server: &ApiFixture) -> Option<Connection> {
    let mut client = server.start_request("GET", "/v3/watch", &UPGRADE_HEADERS, "");
    let (status, _headers) = client.head();
    assert_eq!(status, 101);

    // The request watches the key `a`, and is padded with spaces.
    let mut request = br#"{"create_request":{"key":"YQ=="}}"#.to_vec();
    request.resize(REQUEST_BYTES.into(), b' ');
    // 0x81 marks a final text frame. 0xfe means that the frame is masked, and that a 16-bit length
    // follows. Clients must mask their payload by XOR, and a mask of zeros leaves it unchanged.
    let frame = [&[0x81, 0xfe][..], &REQUEST_BYTES.to_be_bytes(), &[0; 4], &request].concat();
    client.socket().write_all(&frame).ok()?;

    // A response starts with 0x81 (text), and a rejection with 0x88 (close).
    let mut first_byte = [0];
    client.socket().read_exact(&mut first_byte).ok()?;
    (first_byte == [0x81]).then_some(client)
}

#[test]
fn the_buffer_of_a_websocket_counts_until_the_socket_closes() {
    let server = ApiFixture::with_limits(Limits { bodies_bytes_max: 100_000, ..Limits::default() });

    let first = watch_with_large_request(&server).expect("one request fits");
    assert!(watch_with_large_request(&server).is_none());

    drop(first);
    wait::until("the memory is free again", || watch_with_large_request(&server).is_some());
}

/// The stream would otherwise keep a name of any size in memory.
#[test]
fn rejects_observing_an_election_whose_name_is_too_long_for_a_key() {
    let server = ApiFixture::start();

    let request = json!({"name": b64(&[b'n'; 2000])});
    let response = server.try_call("/v3/election/observe", request);

    golden::assert_message("error", response.body["error"]["message"].as_str().unwrap());
}
