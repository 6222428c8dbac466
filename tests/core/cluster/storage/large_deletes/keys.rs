//! Creates, counts and deletes the many keys of the large delete tests.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::Server;
use test_support::client::{CallError, Client, b64, prefix_end};

use super::sampler::Sampler;

/// All keys start with this prefix.
pub(super) const PREFIX: &[u8] = b"big/";

pub(super) const NO_LEASE: i64 = 0;

/// How long the tests wait for a large delete. It is longer than the server's request timeout,
/// because the delete continues after its request has timed out.
pub(super) const DELETE_TIMEOUT: Duration = Duration::from_secs(120);

const PUTS_PER_TRANSACTION: usize = 100;

pub(super) fn put_keys(client: &mut Client, count: usize, lease: i64) {
    for first in (0..count).step_by(PUTS_PER_TRANSACTION) {
        let end = count.min(first + PUTS_PER_TRANSACTION);
        let puts: Vec<Value> = (first..end).map(|number| put_request(number, lease)).collect();
        client.call("/v3/kv/txn", &json!({"success": puts})).unwrap();
    }
}

fn put_request(number: usize, lease: i64) -> Value {
    let key = b64(format!("big/{number:08}").as_bytes());
    json!({"request_put": {"key": key, "value": b64(b"value"), "lease": lease.to_string()}})
}

pub(super) fn delete_keys(client: &mut Client) -> Result<Value, CallError> {
    client.call("/v3/kv/deleterange", &key_range())
}

pub(super) fn count_keys(client: &mut Client) -> Result<usize, CallError> {
    let mut request = key_range();
    request["count_only"] = json!(true);
    Ok(client.range(&request)?.count as usize)
}

fn key_range() -> Value {
    json!({"key": b64(PREFIX), "range_end": b64(&prefix_end(PREFIX))})
}

/// Counts the keys again and again. It ignores failed reads, so the server may restart.
pub(super) fn sample_key_counts(server: &Server) -> Sampler<usize> {
    let mut client = server.client();
    Sampler::start(Duration::from_millis(5), move || count_keys(&mut client).ok())
}

/// Asserts that each read saw all keys or none, and that deleted keys never came back.
#[track_caller]
pub(super) fn assert_delete_was_atomic(key_counts: &[usize], total_keys: usize) {
    let mut counts = key_counts.to_vec();
    counts.dedup();

    // There are no counts if every read failed, for example because the server was restarting.
    let is_atomic =
        counts.is_empty() || counts == [total_keys] || counts == [0] || counts == [total_keys, 0];
    assert!(is_atomic, "of {total_keys} keys, the reads saw {counts:?}");
}
