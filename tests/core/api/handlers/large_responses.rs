//! Large responses are streamed in chunks, so that the server never holds all of one in memory.
//!
//! `ApiFixture` runs a server in the test's process. The tests store 3000 keys, which make a
//! response of several hundred KB. `Response::chunks` has the size of each HTTP chunk that arrived.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Response;

use super::client::{int64, items, prefix_range, with_fields};
use super::fixture::ApiFixture;

const KEY_COUNT: usize = 3000;

fn key(index: usize) -> String {
    format!("k{index:04}")
}

fn value() -> String {
    "v".repeat(100)
}

fn server_with_keys() -> ApiFixture {
    let server = ApiFixture::start();
    server.put_all((0..KEY_COUNT).map(key), &value());
    server
}

fn delete_all_with_prev_kv() -> Value {
    with_fields(prefix_range("k"), json!({"prev_kv": true}))
}

#[track_caller]
fn assert_many_chunks(response: &Response) {
    assert!(response.chunks.len() > 3, "chunk sizes: {:?}", response.chunks);
}

#[track_caller]
fn assert_has_all_keys(kvs: &Value) {
    assert_eq!(items(kvs).len(), KEY_COUNT);
    for (index, kv) in items(kvs).iter().enumerate() {
        assert_eq!(kv["key"], b64(key(index).as_bytes()));
        assert_eq!(kv["value"], b64(value().as_bytes()));
    }
}

#[test]
fn a_large_range_is_chunked_and_a_small_range_has_a_content_length() {
    let server = server_with_keys();
    let mut client = server.connect();

    let large = client.send("POST", "/v3/kv/range", &[], prefix_range("k").to_string().as_bytes());
    assert_many_chunks(&large);
    assert!(large.chunks.iter().all(|&bytes| bytes < 300_000), "{:?}", large.chunks);
    let body = large.json();
    assert_has_all_keys(&body["kvs"]);
    assert_eq!(int64(&body["count"]), KEY_COUNT as i64);

    // This reuses the connection, which must still work after the chunked response.
    let request = with_fields(prefix_range("k"), json!({"limit": 2}));
    let small = client.send("POST", "/v3/kv/range", &[], request.to_string().as_bytes());
    assert!(small.header("content-length").is_some());
    let body = small.json();
    assert_eq!(items(&body["kvs"]).len(), 2);
    assert_eq!(body["more"], true);
}

#[test]
#[ignore = "slow"]
fn a_large_transaction_response_is_chunked() {
    let server = server_with_keys();
    let txn = json!({"success": [
        {"request_range": prefix_range("k")},
        {"request_delete_range": delete_all_with_prev_kv()},
        {"request_range": prefix_range("k")},
    ]});

    let response = server.send("POST", "/v3/kv/txn", &[], txn.to_string());

    assert_many_chunks(&response);
    let results = &response.json()["responses"];
    assert_has_all_keys(&results[0]["response_range"]["kvs"]);
    assert_has_all_keys(&results[1]["response_delete_range"]["prev_kvs"]);
    assert_eq!(int64(&results[1]["response_delete_range"]["deleted"]), KEY_COUNT as i64);
    assert_eq!(results[2]["response_range"].get("kvs"), None);
}

#[test]
fn the_previous_values_of_a_large_delete_are_chunked() {
    let server = server_with_keys();

    let response =
        server.send("POST", "/v3/kv/deleterange", &[], delete_all_with_prev_kv().to_string());

    assert_many_chunks(&response);
    assert_has_all_keys(&response.json()["prev_kvs"]);
}

#[test]
fn a_large_prefix_listing_is_chunked() {
    let server = server_with_keys();

    let response = server.get("/kv/k?prefix");

    assert_many_chunks(&response);
    assert_eq!(response.header("content-type"), Some("application/x-ndjson"));
    let lines: Vec<&str> = response.text().lines().collect();
    assert_eq!(lines.len(), KEY_COUNT);
    // `put_all` writes 100 keys per transaction, and the first transaction creates revision 2.
    assert_eq!(lines[7], format!(r#"{{"key":"k0007","value":"{}","rev":2}}"#, value()));
}
