//! Tests that a server deletes 100,000 keys atomically, without holding all changes in memory.
//!
//! The server keeps at most `--pending-bytes-max` of changes in memory before it writes them to its
//! database, so it applies the delete in parts. The test measures anonymous memory, which excludes
//! the memory-mapped database file. A `Sampler` repeats a measurement in the background. The suite
//! can also run against a real etcd, to which the memory limit does not apply.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::Server;
use test_support::client::{CallError, Client};
use test_support::program::{is_emulated, is_etcd};
use test_support::wait::until_ok;

use super::keys::{
    DELETE_TIMEOUT, NO_LEASE, assert_delete_was_atomic, count_keys, delete_keys, put_keys,
    sample_key_counts,
};
use super::sampler::Sampler;

const KEYS: usize = 100_000;

/// The limit for the server's anonymous memory. Holding all of the deletes would take 30 MB.
const MEMORY_BYTES_MAX: u64 = 12 << 20;

#[test]
#[ignore = "slow"]
fn range_delete_uses_bounded_memory() {
    let server = start_server();
    put_keys(&mut long_timeout_client(&server), KEYS, NO_LEASE);

    check_delete(&server, delete_keys);
}

#[test]
#[ignore = "slow"]
fn lease_revocation_uses_bounded_memory() {
    let server = start_server();
    let mut client = long_timeout_client(&server);
    let lease = 7;
    client.call("/v3/lease/grant", &json!({"ID": lease.to_string(), "TTL": "10000"})).unwrap();
    put_keys(&mut client, KEYS, lease);

    let request = json!({"ID": lease.to_string()});
    check_delete(&server, |client| client.call("/v3/lease/revoke", &request));
}

fn start_server() -> Server {
    Server::new().args("--pending-bytes-max=1MiB").started()
}

fn long_timeout_client(server: &Server) -> Client {
    server.client().with_timeout(DELETE_TIMEOUT)
}

/// Runs `delete`, which removes all keys, while sampling the key count and the server's memory.
fn check_delete(server: &Server, delete: impl FnOnce(&mut Client) -> Result<Value, CallError>) {
    let key_counts = sample_key_counts(server);
    let usage = server.usage();
    let memory = Sampler::start(Duration::from_millis(2), move || usage.anonymous_bytes());

    // On a slow machine, the request times out while the delete continues.
    let mut client = long_timeout_client(server);
    let result = delete(&mut client);
    assert!(matches!(result, Ok(_) | Err(CallError::Unknown(_))), "{result:?}");
    until_ok(DELETE_TIMEOUT, || match count_keys(&mut client) {
        Ok(0) => Ok(()),
        remaining => Err(remaining),
    });

    let peak_bytes = memory.stop().into_iter().max().unwrap();
    let key_counts = key_counts.stop();
    assert!(!key_counts.is_empty(), "no read succeeded");
    assert_delete_was_atomic(&key_counts, KEYS);

    // Under an emulator, most of the memory is the emulator's.
    if !is_etcd() && !is_emulated() {
        assert!(peak_bytes <= MEMORY_BYTES_MAX, "the server used {peak_bytes} bytes");
    }
}
