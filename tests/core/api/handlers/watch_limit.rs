//! The limit on the number of watches, which applies to all streams together.
//!
//! The limit (`watches_max`) keeps a client that leaks watches from using up a board's memory. Each
//! WebSocket or HTTP request to `/v3/watch` is one stream, which numbers its watches from 0.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::{golden, wait};

use super::fixture::ApiFixture;
use super::websocket_client::WebSocketClient;

fn server_with_limit(watches_max: usize) -> ApiFixture {
    ApiFixture::with_options(solder_api::Options { watches_max, ..solder_api::Options::default() })
}

/// Requests a watch, and returns the reason if the server rejects it.
fn create_watch(socket: &mut WebSocketClient) -> Result<(), String> {
    socket.send(json!({"create_request": {"key": b64(b"a")}}));
    outcome(&socket.receive())
}

/// As in etcd, a rejected watch is reported as created, with a cancel reason.
fn outcome(response: &Value) -> Result<(), String> {
    assert_eq!(response["result"]["created"], true, "{response}");
    match response["result"]["cancel_reason"].as_str() {
        Some(reason) => Err(reason.to_owned()),
        None => Ok(()),
    }
}

#[test]
fn rejects_a_watch_over_the_limit_until_another_ends() {
    let server = server_with_limit(2);
    let mut first = WebSocketClient::open(&server, "/v3/watch");
    let mut second = WebSocketClient::open(&server, "/v3/watch");
    create_watch(&mut first).unwrap();
    create_watch(&mut first).unwrap();

    golden::assert_message("cancel reason", &create_watch(&mut second).unwrap_err());

    first.send(json!({"cancel_request": {"watch_id": 0}}));
    assert_eq!(first.receive()["result"]["canceled"], true);
    create_watch(&mut second).unwrap();
    create_watch(&mut second).unwrap_err();

    drop(first);
    wait::until("the closed stream's watch is released", || create_watch(&mut second).is_ok());
}

#[test]
fn a_watch_of_a_long_key_counts_several_times() {
    // A watch counts once, and once more for every 256 bytes of its key. Each watch here counts
    // four times, so only the first one fits.
    let server = server_with_limit(5);
    let request = json!({"create_request": {"key": b64(&[b'k'; 1000])}});

    let mut stream = server.watch(&[request.clone(), request]);

    outcome(&stream.message()).unwrap();
    outcome(&stream.message()).unwrap_err();
}
