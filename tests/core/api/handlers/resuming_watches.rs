//! Many watches that resume together, as after an outage of the network.

use serde_json::{Value, json};
use test_support::client::b64;

use super::client::{int64, items};
use super::fixture::ApiFixture;

const WATCHES: usize = 500;
const MISSED_CHANGES: usize = 10;

fn key(index: usize) -> String {
    format!("k/{index:03}")
}

#[test]
fn watches_of_different_keys_get_several_missed_events_in_a_message() {
    let server = ApiFixture::start();
    for _ in 0..MISSED_CHANGES {
        server.put_all((0..WATCHES).map(key), &"v".repeat(100));
    }

    let create = |index: usize| {
        let key = b64(key(index).as_bytes());
        json!({"create_request": {"key": key, "start_revision": 1, "watch_id": index + 1}})
    };
    let mut stream = server.watch(&(0..WATCHES).map(create).collect::<Vec<Value>>());

    let mut versions = vec![0; WATCHES];
    let mut messages = 0;
    while versions.iter().any(|&version| version < MISSED_CHANGES as i64) {
        let (message, _) = stream.multi_chunk_message();
        let index = int64(&message["result"]["watch_id"]) as usize - 1;
        let events = items(&message["result"]["events"]);
        messages += usize::from(!events.is_empty());

        for event in events {
            versions[index] += 1;
            assert_eq!(event["kv"]["key"], b64(key(index).as_bytes()));
            assert_eq!(int64(&event["kv"]["version"]), versions[index]);
        }
    }
    assert!(messages <= WATCHES * MISSED_CHANGES / 2, "{messages} messages");
}
