//! Watching a revision that has thousands of events.
//!
//! The server sends such a revision in pieces to save memory. On every transport, the pieces must
//! form one message, and no other message may come between them.
//!
//! The transports are chunked HTTP, WebSockets and server-sent events. Over HTTP, `message` reads a
//! JSON message that must be a single chunk. `multi_chunk_message` joins the chunks of one message,
//! and also returns their number.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Connection;

use super::client::{int64, items, prefix_range, with_fields};
use super::fixture::ApiFixture;
use super::websocket_client::{OPCODE_CONTINUATION, OPCODE_TEXT, WebSocketClient};

const KEY_COUNT: usize = 3000;

fn key(index: usize) -> String {
    format!("k/{index:05}")
}

/// Puts many keys, deletes them with one request, and returns the revision of the delete.
fn create_large_revision(server: &ApiFixture) -> i64 {
    server.put_all((0..KEY_COUNT).map(key), "value");
    let response = server.call("/v3/kv/deleterange", prefix_range("k/"));
    assert_eq!(response["deleted"], KEY_COUNT.to_string());
    int64(&response["header"]["revision"])
}

/// Returns a request to watch all these keys.
fn watch_request(options: Value) -> Value {
    json!({"create_request": with_fields(prefix_range("k/"), options)})
}

fn start_watch(server: &ApiFixture, options: Value) -> Connection {
    let mut stream = server.watch(&[watch_request(options)]);
    assert_eq!(stream.message()["result"]["created"], true);
    stream
}

fn events(message: &Value) -> &[Value] {
    message["result"]["events"].as_array().unwrap()
}

#[track_caller]
fn assert_deletes_all_keys(events: &[Value], revision: i64) {
    assert_eq!(events.len(), KEY_COUNT);
    for (index, event) in events.iter().enumerate() {
        assert_eq!(event["type"], "DELETE");
        assert_eq!(event["kv"]["key"], b64(key(index).as_bytes()), "{index}");
        assert_eq!(int64(&event["kv"]["mod_revision"]), revision);
    }
}

#[test]
fn watches_on_one_stream_do_not_interleave_their_chunks() {
    const WITH_PREV_KV: i64 = 7;
    let server = ApiFixture::start();
    let revision = create_large_revision(&server);
    let mut stream = server.watch(&[
        watch_request(
            json!({"start_revision": revision, "watch_id": WITH_PREV_KV, "prev_kv": true}),
        ),
        watch_request(json!({"start_revision": revision, "watch_id": 8})),
        watch_request(json!({"start_revision": revision, "watch_id": 9, "filters": ["NODELETE"]})),
        json!({"progress_request": {}}),
    ]);
    for _ in 0..3 {
        assert_eq!(stream.message()["result"]["created"], true);
    }

    // A watch has caught up when it has received this put.
    server.put("k/", "");
    let mut caught_up = BTreeSet::new();
    while caught_up.len() < 3 {
        let (message, chunk_count) = stream.multi_chunk_message();
        let watch_id = int64(&message["result"]["watch_id"]);
        let events = events(&message);

        // etcd's JSON omits the type of a put.
        if events.iter().all(|event| event.get("type").is_none()) {
            assert_eq!(events.len(), 1);
            caught_up.insert(watch_id);
            continue;
        }

        assert!(chunk_count > 2, "{chunk_count} chunks");
        assert_eq!(int64(&message["result"]["header"]["revision"]), revision);
        assert_eq!(message["result"].get("fragment"), None);
        assert_deletes_all_keys(events, revision);
        let has_prev_kv = events.iter().all(|event| event["prev_kv"]["value"] == b64(b"value"));
        assert_eq!(has_prev_kv, watch_id == WITH_PREV_KV);
    }

    // The progress response waits until all watches have caught up. Its ID -1 means all watches.
    let (progress, _) = stream.multi_chunk_message();
    assert_eq!(progress["result"]["watch_id"], "-1");
    assert_eq!(int64(&progress["result"]["header"]["revision"]), revision + 1);
}

#[test]
fn a_watch_that_is_already_running_receives_one_message() {
    let server = ApiFixture::start();
    let mut stream = start_watch(&server, json!({"filters": ["NOPUT"]}));

    let revision = create_large_revision(&server);

    let (message, _) = stream.multi_chunk_message();
    assert_deletes_all_keys(events(&message), revision);
}

#[test]
fn sends_several_messages_if_the_client_requests_fragments() {
    let server = ApiFixture::start();
    let revision = create_large_revision(&server);
    let mut stream = start_watch(&server, json!({"start_revision": revision, "fragment": true}));

    let mut all_events = Vec::new();
    loop {
        let message = stream.message();
        assert!(!events(&message).is_empty());
        all_events.extend_from_slice(events(&message));
        if message["result"]["fragment"] != true {
            break;
        }
    }
    assert_deletes_all_keys(&all_events, revision);

    server.put("k/", "");
    assert_eq!(events(&stream.message()).len(), 1);
}

#[test]
fn a_websocket_receives_one_message_in_many_frames() {
    let server = ApiFixture::start();
    let revision = create_large_revision(&server);
    let mut socket = WebSocketClient::open(&server, "/v3/watch");
    socket.send(watch_request(json!({"start_revision": revision})));
    assert_eq!(socket.receive()["result"]["created"], true);

    // Send a request in the middle of the large message. Its response must wait for the end of that
    // message.
    let mut frames = vec![socket.receive_frame()];
    // An empty request cancels watch 0, which is the only watch.
    socket.send(json!({"cancel_request": {}}));
    while !frames.last().unwrap().is_final {
        frames.push(socket.receive_frame());
    }

    assert!(frames.len() > 2, "{} frames", frames.len());
    assert_eq!(frames[0].opcode, OPCODE_TEXT);
    assert!(frames[1..].iter().all(|frame| frame.opcode == OPCODE_CONTINUATION));
    let payload: Vec<u8> = frames.into_iter().flat_map(|frame| frame.payload).collect();
    let message: Value = serde_json::from_slice(&payload).unwrap();
    assert_deletes_all_keys(items(&message["result"]["events"]), revision);
    assert_eq!(socket.receive()["result"]["canceled"], true);
}

/// Resumes a stream of server-sent events just before `revision`, and reads that revision.
fn read_server_sent_events(server: &ApiFixture, revision: i64) -> String {
    let header = format!("Last-Event-ID: {}", revision - 1);
    let mut stream = server.open_stream("GET", "/kv/k/?watch&prefix", &[&header], "");

    let mut text = String::new();
    while !text.contains(&format!("\nid: {revision}\n")) {
        text += str::from_utf8(&stream.chunk().unwrap()).unwrap();
    }
    text
}

/// A client that reconnects in the middle of a revision therefore receives all of it again.
#[test]
fn only_the_last_server_sent_event_of_a_revision_has_an_id() {
    let server = ApiFixture::start();
    let revision = create_large_revision(&server);

    let text = read_server_sent_events(&server, revision);
    assert_eq!(text.matches("event: delete").count(), KEY_COUNT);
    assert_eq!(text.matches("id: ").count(), 1);

    server.put("k/a", "1");
    let text = read_server_sent_events(&server, revision + 1);
    assert_eq!(text.matches("event: delete").count(), 0);
    assert_eq!(text.matches("event: put").count(), 1);
}
