//! Streams over plain HTTP/1.1: watches, server-sent events and snapshots.
//!
//! `ApiFixture` runs a server in the test's process. Its empty store is at revision 1.
//! `server.watch` sends several watch requests in one body. `is_quiet` checks that nothing arrives
//! for 150 ms, and `chunk` returns `None` at the regular end of a response.

use serde_json::json;
use sha2::{Digest, Sha256};
use solder_client::rpc::{self, SnapshotResponse, StreamMessage};
use test_support::client::b64;
use test_support::http::Connection;

use super::client::{int64, items};
use super::fixture::ApiFixture;

/// `Connection::message` checks that each message is exactly one HTTP chunk.
#[test]
fn two_watches_share_a_stream_with_one_message_per_chunk() {
    let server = ApiFixture::start();
    let plain = json!({"create_request": {"key": b64(b"a")}});
    let with_prev_kv = json!({"create_request": {"key": b64(b"a"), "prev_kv": true}});
    let mut stream =
        server.start_request("POST", "/v3/watch", &[], format!("{plain}{with_prev_kv}"));
    let (status, headers) = stream.head();
    assert_eq!(status, 200);
    assert!(headers.contains(&("transfer-encoding".to_owned(), "chunked".to_owned())));
    // etcd's JSON omits the watch ID 0.
    assert_eq!(stream.message()["result"].get("watch_id"), None);
    assert_eq!(stream.message()["result"]["watch_id"], "1");

    server.put("a", "1");
    server.put("a", "2");

    let mut events_by_watch = [Vec::new(), Vec::new()];
    while events_by_watch.iter().any(|events| events.len() < 2) {
        let result = &stream.message()["result"];
        let watch_id = int64(&result["watch_id"]) as usize;
        events_by_watch[watch_id].extend_from_slice(items(&result["events"]));
    }
    let [plain_events, prev_kv_events] = events_by_watch;
    assert_eq!(plain_events[1].get("prev_kv"), None);
    assert_eq!(prev_kv_events[0].get("prev_kv"), None);
    assert_eq!(prev_kv_events[1]["prev_kv"]["value"], b64(b"1"));
    assert_eq!(prev_kv_events[1]["kv"], plain_events[1]["kv"]);
}

#[test]
fn rejects_an_invalid_first_request_with_status_400() {
    let server = ApiFixture::start();

    for path in ["/v3/watch", "/v3/lease/keepalive", "/v3/maintenance/snapshot"] {
        let response = server.try_call(path, "junk");
        assert_eq!(response.status, 400, "{path}");
        // 3 is gRPC's INVALID_ARGUMENT.
        assert_eq!(response.body["error"]["code"], 3, "{path}");
    }
}

#[test]
fn sends_no_progress_from_before_the_start_of_a_watch() {
    let server = ApiFixture::start();
    let requests = [
        json!({"create_request": {"key": b64(b"a")}}),
        json!({"create_request": {"key": b64(b"b"), "start_revision": 2}}),
        json!({"progress_request": {}}),
    ];

    let mut early = server.watch(&requests);
    assert_eq!(early.message()["result"]["created"], true);
    assert_eq!(early.message()["result"]["created"], true);
    assert!(early.is_quiet());

    server.put("unwatched", "");
    let mut late = server.watch(&requests);
    let [_, _, progress] = [(); 3].map(|()| late.message());
    assert_eq!(progress["result"]["watch_id"], "-1");
    assert_eq!(progress["result"]["header"]["revision"], "2");
}

#[test]
fn sends_progress_when_a_watch_catches_up_without_any_events() {
    let server = ApiFixture::start();
    server.put("unwatched", "");

    let mut stream = server.watch(&[
        json!({"create_request": {"key": b64(b"b"), "start_revision": 1}}),
        json!({"progress_request": {}}),
    ]);

    assert_eq!(stream.message()["result"]["created"], true);
    let progress = stream.message();
    // As in etcd, the ID -1 means that the response applies to all watches of the stream.
    assert_eq!(progress["result"]["watch_id"], "-1");
    assert_eq!(progress["result"]["header"]["revision"], "2");
    assert!(stream.is_quiet());
}

#[test]
fn a_stream_without_watches_stays_open_and_ends_cleanly_on_shutdown() {
    let server = ApiFixture::start();
    let mut stream = server.start_request("POST", "/v3/watch", &[], "{}");
    server.wait_for_watch_streams(1);
    assert!(stream.is_quiet());

    server.signal_stop();

    let (status, _headers) = stream.head();
    assert_eq!(status, 200);
    assert_eq!(stream.chunk(), None);
}

#[test]
fn splits_large_events_if_the_client_requests_fragments() {
    let server = ApiFixture::start();
    // Each value has 1 MiB in base64.
    for key in ["a", "b", "c", "d"] {
        server.put(key, &"\0".repeat(768 << 10));
    }

    let watch =
        json!({"key": b64(b"a"), "range_end": b64(b"e"), "start_revision": 2, "fragment": true});
    let mut stream = server.watch(&[json!({"create_request": watch})]);

    assert_eq!(stream.message()["result"]["created"], true);
    let mut event_count = 0;
    while event_count < 4 {
        let message = stream.message();
        // All four events together would have more than 4 MiB.
        assert!(message.to_string().len() < 3 << 20);
        event_count += message["result"]["events"].as_array().unwrap().len();
    }
}

/// Reads `count` server-sent events or comments. Each of them ends with an empty line.
fn read_events(stream: &mut Connection, count: usize) -> String {
    let mut text = String::new();
    while text.matches("\n\n").count() < count {
        text += str::from_utf8(&stream.chunk().unwrap()).unwrap();
    }
    text
}

#[test]
fn streams_server_sent_events_and_resumes_after_the_last_event_id() {
    let put_event = "event: put\ndata: {\"key\":\"p/a\",\"value\":\"1\",\"rev\":2}\nid: 2\n\n";
    let delete_event = "event: delete\ndata: {\"key\":\"p/a\",\"rev\":3}\nid: 3\n\n";
    let server = ApiFixture::start();
    server.put("p/a", "1");

    let mut stream = server.start_request("GET", "/kv/p/?watch&prefix&rev=2", &[], "");
    let (status, headers) = stream.head();
    assert_eq!(status, 200);
    assert!(headers.contains(&("content-type".to_owned(), "text/event-stream".to_owned())));
    assert_eq!(read_events(&mut stream, 2), format!(": watching from revision 2\n\n{put_event}"));

    server.send_ok("DELETE", "/kv/p/?prefix", "");
    assert_eq!(read_events(&mut stream, 1), delete_event);

    // A browser reconnects with the original URL, so the header takes precedence over `rev`.
    let mut resumed =
        server.open_stream("GET", "/kv/p/?watch&prefix&rev=1", &["Last-Event-ID: 2"], "");
    assert_eq!(resumed.chunk().unwrap(), b": watching from revision 3\n\n");
    assert_eq!(resumed.chunk().unwrap(), delete_event.as_bytes());
}

#[test]
fn a_snapshot_ends_with_its_sha256() {
    let server = ApiFixture::start();
    server.send_ok("PUT", "/kv/a", vec![7; 100_000]);

    let mut messages = Vec::new();
    for line in server.send_ok("POST", "/v3/maintenance/snapshot", "{}").lines() {
        let message: StreamMessage<SnapshotResponse> = rpc::decode(line.as_bytes()).unwrap();
        messages.push(message.result.unwrap());
    }

    let last = messages.pop().unwrap();
    let mut data = Vec::new();
    for message in messages {
        assert!(message.blob.len() <= 32 << 10);
        data.extend_from_slice(&message.blob);
    }
    assert_eq!(last.remaining_bytes, 0);
    assert_eq!(last.blob[..], Sha256::digest(&data)[..]);
    // etcd's tools only look for a hash after a whole number of 512-byte blocks.
    assert_eq!(data.len() % 512, 0);
}
