//! Transactions that have only ranges read the member's own store.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Request;
use test_support::{Cluster, require};

use crate::cluster::helpers::requests::{post, send};

const TXN: &str = "/v3/kv/txn";

fn range(key: &str, revision: i64, serializable: bool) -> Value {
    let key = b64(key.as_bytes());
    json!({"request_range": {"key": key, "revision": revision, "serializable": serializable}})
}

#[test]
fn only_serializable_ranges_work_without_a_quorum() {
    require::solder();
    let mut cluster = Cluster::with_voters(2);
    cluster.put(0, "a", "1");
    cluster.kill(1);

    let compare = json!([{"key": b64(b"a"), "target": "VALUE", "value": b64(b"1")}]);
    let read = range("a", 0, true);
    let response =
        post(cluster.address(0), TXN, &json!({"compare": compare, "success": [read]})).ok();
    assert_eq!(response["responses"][0]["response_range"]["kvs"][0]["value"], b64(b"1"));

    let headers = &[("Grpc-Timeout".to_owned(), "100m".to_owned())];
    for txn in [
        json!({"compare": compare}),
        json!({"success": [read], "failure": [range("a", 0, false)]}),
        json!({"success": [read], "failure": [{"request_put": {"key": b64(b"a")}}]}),
    ] {
        let body = txn.to_string();
        let request = Request { headers, ..Request::post(TXN, body.as_bytes()) };
        assert_ne!(send(cluster.address(0), &request).status, 200, "{txn}");
    }
}

#[test]
fn linearizable_ranges_see_the_latest_put_and_write_nothing() {
    const ROUNDS: u64 = 20;
    let cluster = Cluster::with_voters(2);
    let raft_index = || -> u64 {
        let status = post(cluster.address(0), "/v3/maintenance/status", &json!({})).ok();
        status["raftIndex"].as_str().unwrap().parse().unwrap()
    };
    let txn = json!({"success": [range("a", 0, false)]});

    let first_index = raft_index();
    for round in 0..ROUNDS {
        let value = round.to_string();
        let writer = round as usize % 2;
        cluster.put(writer, "a", &value);

        let response = post(cluster.address(1 - writer), TXN, &txn).ok();
        let row = &response["responses"][0]["response_range"]["kvs"][0];
        assert_eq!(row["value"], b64(value.as_bytes()));
    }

    // The members add a few entries of their own after they start.
    assert!(raft_index() - first_index < 2 * ROUNDS);
}

/// Compares each field of a key, a missing key, several keys, all keys and a hidden key.
fn sample_compares() -> Vec<Value> {
    let ranges = [("a", ""), ("missing", ""), ("a", "c"), ("\0", "\0"), ("/_solder/x", "")];
    let operands = [
        ("VERSION", "version", json!(0)),
        ("CREATE", "create_revision", json!(2)),
        ("MOD", "mod_revision", json!(4)),
        ("LEASE", "lease", json!(7)),
        ("VALUE", "value", json!(b64(b"2"))),
    ];

    let mut compares = Vec::new();
    for (key, end) in ranges {
        for (target, field, operand) in &operands {
            for result in ["EQUAL", "GREATER"] {
                compares.push(json!({
                    "key": b64(key.as_bytes()), "range_end": b64(end.as_bytes()),
                    "target": target, "result": result, *field: operand,
                }));
            }
        }
    }
    compares
}

#[test]
fn returns_the_same_as_a_replicated_transaction() {
    let cluster = Cluster::single_member(&[]);
    cluster.put(0, "a", "1");
    cluster.put(0, "b", "3");
    cluster.call(0, "/v3/lease/grant", &json!({"ID": 7, "TTL": 300}));
    cluster.call(0, "/v3/kv/put", &json!({"key": b64(b"a"), "value": b64(b"2"), "lease": 7}));
    cluster.call(0, "/v3/kv/compaction", &json!({"revision": 3}));

    let assert_same = |compare: &[Value], revision: i64| {
        let run = |serializable, further_ops: &[Value]| {
            let branch = |key| [&[range(key, revision, serializable)], further_ops].concat();
            let txn = json!({"compare": compare, "success": branch("a"), "failure": branch("b")});
            let text = post(cluster.address(0), TXN, &txn).text;

            let mut response: Value = serde_json::from_str(&text).unwrap();
            if let Some(results) = response["responses"].as_array_mut() {
                results.truncate(1);
            }
            response
        };

        let replicated = run(false, &[json!({"request_delete_range": {"key": b64(b"missing")}})]);
        for serializable in [true, false] {
            assert_eq!(run(serializable, &[]), replicated, "{compare:?} at revision {revision}");
        }
    };

    for compare in sample_compares() {
        assert_same(&[compare], 0);
    }
    for revision in -1..=5 {
        assert_same(&[], revision);
    }
}
