//! `solder mirror --once` also copies leases, so that a whole store can move to a new cluster. It
//! keeps the order in which leased keys were created, because that order decides a lock's holder.
//!
//! The tests run the command at the target. Its JSON result counts the `written` and `deleted`
//! keys, and the `leases`.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::{b64, number};
use test_support::random::env_number;
use test_support::{Server, assert_fields, require};

use super::{Batch, NO_LEASE, mirror_once_from, mirrored_keys};

fn grant_lease(server: &Server, lease: i64, ttl: Duration) {
    let ttl_s = ttl.as_secs();
    server.client().call("/v3/lease/grant", &json!({"ID": lease, "TTL": ttl_s})).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_second_run_restores_a_key_whose_lease_has_ended_at_the_target() {
    let source = Server::new().started();
    let target = Server::new().started();
    grant_lease(&source, 7, Duration::from_secs(600));
    source.cli().ok("put s/leased 1 --lease=7");

    // Revoking the lease at the target deletes the copy. The source still has both, so the second
    // run copies them again.
    for _ in 0..2 {
        assert_eq!(target.cli().json(mirror_once_from(&source))["written"], 1);
        assert_eq!(mirrored_keys(&target), "s/leased=1");

        target.cli().ok("lease revoke 7");
        assert_eq!(mirrored_keys(&target), "");
    }
}

/// Returns the name, the value and the lease of each key below `s/`.
fn keys_with_leases(server: &Server) -> Vec<Value> {
    let request = json!({"key": b64(b"s/"), "range_end": b64(b"s0")});
    let response = server.client().call("/v3/kv/range", &request).unwrap();

    let kvs = response["kvs"].as_array().unwrap();
    kvs.iter().map(|kv| json!([kv["key"], kv["value"], kv["lease"]])).collect()
}

#[test]
#[ignore = "slow"]
fn a_store_moves_in_with_its_leases_while_clients_write() {
    check_move_while_clients_write(&Server::new().started());
}

#[test]
#[ignore = "needs etcd"]
fn an_etcd_store_moves_in_with_its_leases_while_clients_write() {
    check_move_while_clients_write(&Server::new().binary(require::etcd()).started());
}

/// `ROUNDS` sets the number of batches, so `ROUNDS=1000` moves 100 000 keys.
fn check_move_while_clients_write(source: &Server) {
    let target = Server::new().started();
    let mut client = source.client();

    // Each batch has a lease, but only the odd batches attach their keys to it.
    let batches: i64 = env_number("ROUNDS").unwrap_or(10);
    for batch in 1..=batches {
        grant_lease(source, batch, Duration::from_secs(3600));
        let lease = if batch % 2 == 1 { batch } else { NO_LEASE };
        let dir = format!("s/{batch}");
        Batch { dir: &dir, key_count: 100, value: "value", lease }.put(&mut client).unwrap();
    }

    // The source keeps changing during the first run.
    let mut first_run = target.cli().spawn(mirror_once_from(source));
    for step in 0..1_000_000 {
        if !first_run.is_running() {
            break;
        }
        let batch = step % batches;
        client.put(format!("s/{batch}/0").as_bytes(), step.to_string().as_bytes()).unwrap();
        client.delete(format!("s/{batch}/1").as_bytes()).unwrap();
    }
    let output = first_run.wait();
    assert!(output.is_success(), "{output:?}");

    // The second run completes the move.
    assert_eq!(target.cli().json(mirror_once_from(source))["leases"], batches);
    assert!(keys_with_leases(source) == keys_with_leases(&target));

    // Even a lease without keys has moved, with its TTL.
    assert_eq!(target.cli().json("lease keep-alive --once 2")["TTL"], 3600);
}

/// Joins the queue of the lock `lock` with a new lease, as etcd's clients do.
fn enqueue(server: &Server, lease: i64) {
    grant_lease(server, lease, Duration::from_secs(600));
    server.cli().ok(format!("put lock/{lease} '' --lease={lease:x}"));
}

/// Returns the leases in the lock's queue, from the holder to the last waiter.
fn lock_queue(server: &Server) -> Vec<i64> {
    let request =
        json!({"key": b64(b"lock/"), "range_end": b64(b"lock0"), "sort_target": "CREATE"});
    let response = server.client().call("/v3/kv/range", &request).unwrap();
    let kvs = response["kvs"].as_array().unwrap();

    // Keys with the same create revision would have no order.
    for pair in kvs.windows(2) {
        assert_ne!(pair[0]["create_revision"], pair[1]["create_revision"], "{response}");
    }
    kvs.iter().map(|kv| number(&kv["lease"]).unwrap()).collect()
}

#[test]
fn a_lock_keeps_its_holder_and_its_queue_in_every_run() {
    let source = Server::new().started();
    let target = Server::new().started();
    let mirror = || target.cli().json(mirror_once_from(&source));
    for lease in [3, 1, 2] {
        enqueue(&source, lease);
    }

    mirror();
    assert_eq!(lock_queue(&target), [3, 1, 2]);
    assert_fields(&mirror(), &json!({"written": 0, "deleted": 0}));

    // The holder's lease ends at the target, because its client still uses the source.
    target.cli().ok("lease revoke 3");
    mirror();
    assert_eq!(lock_queue(&target), [3, 1, 2]);

    // The holder unlocks and waits again, with the same key, value and lease.
    source.cli().ok("lease revoke 3");
    enqueue(&source, 3);
    // To move the key to the end of the queue, the mirror deletes it and creates it again.
    assert_fields(&mirror(), &json!({"written": 1, "deleted": 1}));
    assert_eq!(lock_queue(&target), [1, 2, 3]);

    // A new value does not move a key.
    source.cli().ok("put lock/1 new --lease=1");
    assert_fields(&mirror(), &json!({"written": 1, "deleted": 0}));
    assert_eq!(lock_queue(&target), [1, 2, 3]);
}
