//! The limit on the watches of all streams together.

use serde_json::{Value, json};
use solder_server::api;
use test_support::client::b64;
use test_support::wait::until;

use super::server::Server;
use super::sockets::Socket;

fn server_with_limit(watches_max: usize) -> Server {
    Server::with(api::Options { watches_max, ..api::Options::default() })
}

/// Requests a watch, and returns the reason if the server refuses it.
fn create_watch(socket: &mut Socket) -> Result<(), String> {
    socket.say(json!({"create_request": {"key": b64(b"a")}}));
    outcome(&socket.hear())
}

fn outcome(response: &Value) -> Result<(), String> {
    assert_eq!(response["result"]["created"], true, "{response}");
    match response["result"]["cancel_reason"].as_str() {
        Some(reason) => Err(reason.to_owned()),
        None => Ok(()),
    }
}

#[test]
fn a_watch_over_the_limit_is_refused_until_another_ends() {
    let server = server_with_limit(2);
    let mut first = Socket::open(&server, "/v3/watch");
    let mut second = Socket::open(&server, "/v3/watch");
    create_watch(&mut first).unwrap();
    create_watch(&mut first).unwrap();

    let reason = create_watch(&mut second).unwrap_err();
    assert!(reason.contains("too many watches on this member (limit 2)"), "{reason}");

    first.say(json!({"cancel_request": {"watch_id": 0}}));
    assert_eq!(first.hear()["result"]["canceled"], true);
    create_watch(&mut second).unwrap();
    create_watch(&mut second).unwrap_err();

    drop(first);
    until("the closed stream's watch is released", || create_watch(&mut second).is_ok());
}

#[test]
fn a_watch_of_a_long_key_counts_several_times() {
    let server = server_with_limit(5);
    let request = json!({"create_request": {"key": b64(&[b'k'; 1000])}}).to_string();

    let mut client = server.connect();
    client.request("POST", "/v3/watch", &[], request.repeat(2).as_bytes());
    assert_eq!(client.head().0, 200);

    outcome(&client.message()).unwrap();
    outcome(&client.message()).unwrap_err();
}
