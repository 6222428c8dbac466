//! `solder mirror --once` keeps the order of leased keys, which decides who holds a lock.

use serde_json::json;
use test_support::client::{b64, number};

use super::board::Board;
use super::running::assert_has;

/// Joins the lock's queue with a new lease.
fn enqueue(board: &Board, lease: i64) {
    let mut client = board.0.client();
    client.call("/v3/lease/grant", &json!({"ID": lease, "TTL": 600})).unwrap();

    let key = b64(format!("lock/{lease}").as_bytes());
    client.call("/v3/kv/put", &json!({"key": key, "lease": lease})).unwrap();
}

/// Returns the leases in the lock's queue, from the holder to the last waiter.
fn queue(board: &Board) -> Vec<i64> {
    let request =
        json!({"key": b64(b"lock/"), "range_end": b64(b"lock0"), "sort_target": "CREATE"});
    let response = board.0.client().call("/v3/kv/range", &request).unwrap();
    let keys = response["kvs"].as_array().unwrap();

    for pair in keys.windows(2) {
        assert_ne!(pair[0]["create_revision"], pair[1]["create_revision"], "{response}");
    }
    keys.iter().map(|key| number(&key["lease"]).unwrap()).collect()
}

#[test]
fn a_lock_keeps_its_holder_and_its_queue_in_every_run() {
    let source = Board::new();
    let target = Board::new();
    let mirror = || target.ok(&["mirror", &format!("http://{}", source.0.address()), "--once"]);
    for lease in [3, 1, 2] {
        enqueue(&source, lease);
    }

    mirror();
    assert_eq!(queue(&target), [3, 1, 2]);
    assert_has(&mirror(), "0 written, 0 deleted");

    // The holder's lease ends at the target, because its client still uses the source.
    target.ok(&["lease", "revoke", "3"]);
    mirror();
    assert_eq!(queue(&target), [3, 1, 2]);

    // The holder unlocks and waits again, with the same key, value and lease.
    source.ok(&["lease", "revoke", "3"]);
    enqueue(&source, 3);
    assert_has(&mirror(), "1 written, 1 deleted");
    assert_eq!(queue(&target), [1, 2, 3]);

    // A new value does not move a key.
    source.ok(&["put", "lock/1", "new", "--lease=1"]);
    assert_has(&mirror(), "1 written, 0 deleted");
    assert_eq!(queue(&target), [1, 2, 3]);
}
