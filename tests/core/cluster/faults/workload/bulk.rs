//! A client that creates large revisions during a fault test: transactions with many big values,
//! and range deletes.
//!
//! Its responses are not checked. It exists so that the comparisons between members, and between
//! watches, also cover revisions with many events.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use test_support::StopFlag;
use test_support::client::{b64, prefix_end};

use crate::cluster::storage::history::failover::FailoverClient;

const KEY_PREFIX: &str = "b/";
const KEY_COUNT: usize = 100;
const PUTS_PER_TXN_MAX: usize = 30;
const VALUE_BYTES_MAX: usize = 8 << 10;

/// Sends requests until `stop` is set.
pub(super) fn run(addresses: &[SocketAddr], seed: u64, stop: &StopFlag) {
    let mut client = FailoverClient::new(addresses, Duration::from_secs(5));
    // The nemesis uses the seed as it is, and the two must make independent choices.
    let mut rng = Rng::with_seed(!seed);

    while !stop.is_set() {
        let deletes_all_keys = one_in(10, &mut rng);
        let result = if deletes_all_keys {
            client.current().call("/v3/kv/deleterange", &all_keys())
        } else {
            client.current().call("/v3/kv/txn", &random_txn(&mut rng))
        };

        // Sometimes switch members after a success too, so that all receive large requests.
        if result.is_err() || one_in(5, &mut rng) {
            client.fail_over(Duration::ZERO);
        }
        thread::sleep(Duration::from_millis(rng.u64(..100)));
    }
}

fn one_in(chances: u8, rng: &mut Rng) -> bool {
    rng.u8(..chances) == 0
}

fn random_txn(rng: &mut Rng) -> Value {
    // A transaction may not put the same key twice.
    let mut keys: Vec<usize> = (0..KEY_COUNT).collect();
    rng.shuffle(&mut keys);
    keys.truncate(rng.usize(1..PUTS_PER_TXN_MAX));

    let mut puts = Vec::new();
    for key in keys {
        let key = format!("{KEY_PREFIX}{key}");
        let value = vec![b'.'; rng.usize(..VALUE_BYTES_MAX)];
        puts.push(json!({"request_put": {"key": b64(key.as_bytes()), "value": b64(&value)}}));
    }
    json!({"success": puts})
}

fn all_keys() -> Value {
    let prefix = KEY_PREFIX.as_bytes();
    json!({"key": b64(prefix), "range_end": b64(&prefix_end(prefix))})
}
