//! etcd's JSON calls over WebSockets. Unlike plain HTTP, a WebSocket lets the client send more
//! requests while a stream is running.
//!
//! `ApiFixture` runs a server in the test's process. Its empty store is at revision 1. Each request
//! and each response is one JSON message, with keys and values in base64.

use serde_json::json;
use test_support::client::b64;

use super::fixture::ApiFixture;
use super::websocket_client::{OPCODE_CLOSE, WebSocketClient};

#[track_caller]
fn assert_closes(mut socket: WebSocketClient) {
    let frame = socket.receive_frame();
    assert!(frame.is_final);
    assert_eq!(frame.opcode, OPCODE_CLOSE);
}

#[test]
fn a_unary_call_sends_one_response_and_closes() {
    let server = ApiFixture::start();

    let mut socket = WebSocketClient::open(&server, "/v3/kv/put");
    socket.send(json!({"key": b64(b"a"), "value": b64(b"1")}));
    assert_eq!(socket.receive()["header"]["revision"], "2");
    assert_closes(socket);

    let mut socket = WebSocketClient::open(&server, "/v3/kv/put");
    socket.send(json!({}));
    assert_eq!(socket.receive()["message"], "etcdserver: key is not provided");
    assert_closes(socket);
}

#[test]
fn watches_can_be_added_and_canceled_on_a_running_stream() {
    let server = ApiFixture::start();
    let mut socket = WebSocketClient::open(&server, "/v3/watch");

    socket.send(json!({"create_request": {"key": b64(b"a")}}));
    assert_eq!(socket.receive()["result"]["created"], true);
    server.put("a", "1");
    assert_eq!(socket.receive()["result"]["events"][0]["kv"]["value"], b64(b"1"));

    // Replace the watch of `a` with a watch of `b`.
    socket.send(json!({"create_request": {"key": b64(b"b"), "watch_id": 7}}));
    assert_eq!(socket.receive()["result"]["watch_id"], "7");
    // An empty request cancels watch 0, which is the ID that the server gave to the first watch.
    socket.send(json!({"cancel_request": {}}));
    assert_eq!(socket.receive()["result"]["canceled"], true);

    server.put("a", "2");
    server.put("b", "3");
    let result = &socket.receive()["result"];
    assert_eq!(result["watch_id"], "7");
    assert_eq!(result["events"][0]["kv"]["value"], b64(b"3"));

    socket.send(json!({"progress_request": {}}));
    let progress = &socket.receive()["result"];
    // As in etcd, the ID -1 means that the response applies to all watches of the stream.
    assert_eq!(progress["watch_id"], "-1");
    assert_eq!(progress["header"]["revision"], "4");
}

#[test]
fn each_keep_alive_request_renews_the_lease() {
    let server = ApiFixture::start();
    let lease = server.call("/v3/lease/grant", json!({"TTL": 60}));
    let mut socket = WebSocketClient::open(&server, "/v3/lease/keepalive");

    for _ in 0..3 {
        socket.send(json!({"ID": lease["ID"]}));
        assert_eq!(socket.receive()["result"]["TTL"], "60");
    }
}

#[test]
fn a_burst_of_keep_alives_gets_its_responses_in_order_until_an_invalid_request() {
    let server = ApiFixture::start();
    let mut socket = WebSocketClient::open(&server, "/v3/lease/keepalive");

    for id in 1..=100 {
        socket.send(json!({"ID": id}));
    }
    socket.send(json!({"ID": "invalid"}));

    for id in 1..=100 {
        assert_eq!(socket.receive()["result"]["ID"], id.to_string());
    }
    assert_closes(socket);
}
