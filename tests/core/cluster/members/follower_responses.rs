//! A follower gives the same responses as the leader, to valid and invalid calls.
//!
//! The test sends one list of calls to two new clusters: to the leader of the first, and to a
//! follower of the second. The calls use etcd's JSON API, in which keys and values are base64, and
//! the range from `\0` to `\0` means all keys.

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::Cluster;
use test_support::client::b64;
use test_support::program::is_etcd;

use crate::cluster::helpers::requests::{ApiResponse, post};
use crate::cluster::helpers::{unreachable_url, wait_for_stable_connections};

/// The path and the body of a request.
type Call = (&'static str, Value);

#[test]
#[ignore = "slow"]
fn follower_responds_to_every_call_like_the_leader() {
    let first = Cluster::with_voters(3);
    let second = Cluster::with_voters(3);
    wait_for_stable_connections();
    let leader = first.address(first.leader());
    let follower = second.address(second.follower());

    for (path, body) in [key_value_calls(), lease_and_compaction_calls(), admin_calls()].concat() {
        if is_etcd() && path == "/v3/kv/unknown" {
            continue;
        }
        let expected = normalized_response(leader, path, &body);
        let actual = normalized_response(follower, path, &body);

        assert_eq!(actual, expected, "{path} {body}");
        // Two equal timeouts or "unavailable" errors would prove nothing.
        assert!(actual["status"] != 503 && actual["status"] != 504, "{path} {body}: {actual}");
    }
}

/// Response fields that differ between two clusters with the same data.
const VARYING_FIELDS: [&str; 8] = [
    "leader",
    "raftIndex",
    "raftTerm",
    "raftAppliedIndex",
    "dbSize",
    "dbSizeInUse",
    "hash",
    "error",
];

/// Sends a call, and returns its status and body without the parts that differ between clusters.
fn normalized_response(address: SocketAddr, path: &str, body: &Value) -> Value {
    let ApiResponse { status, text, mut json } = post(address, path, body);
    let Some(fields) = json.as_object_mut() else {
        return json!({"status": status, "body": text});
    };

    for name in VARYING_FIELDS {
        fields.remove(name);
    }
    if let Some(Value::Object(header)) = fields.get_mut("header") {
        for name in ["cluster_id", "member_id", "raft_term"] {
            assert!(header.remove(name).is_some(), "{path}: the header lacks {name}");
        }
    }
    // Of each member, only the names of its fields are comparable.
    if let Some(Value::Array(members)) = fields.get_mut("members") {
        for member in members {
            *member = json!(Vec::from_iter(member.as_object().unwrap().keys()));
        }
    }
    json!({"status": status, "body": json})
}

/// Valid and invalid puts, reads and transactions. They leave only the key `a`.
fn key_value_calls() -> Vec<Call> {
    let [a, b, one, two] = [b"a", b"b", b"1", b"2"].map(|bytes| b64(bytes));
    let all_keys = json!({"key": b64(b"\0"), "range_end": b64(b"\0")});
    let txn_that_succeeds = json!({
        "compare": [{"key": a, "target": "VALUE", "value": two}],
        "success": [{"request_put": {"key": b, "value": one}}, {"request_range": all_keys}],
    });
    let txn_that_fails = json!({
        "compare": [{"key": a, "target": "VALUE", "value": one}],
        "failure": [{"request_delete_range": {"key": b, "prev_kv": true}}],
    });
    let put_a = json!({"request_put": {"key": a}});

    vec![
        ("/v3/kv/put", json!({"key": a, "value": one})),
        ("/v3/kv/put", json!({"key": a, "value": two, "prev_kv": true})),
        ("/v3/kv/put", json!({})),
        ("/v3/kv/put", json!({"key": b, "ignore_value": true})),
        ("/v3/kv/put", json!({"key": b, "lease": "77"})),
        ("/v3/kv/range", json!({"key": a})),
        ("/v3/kv/range", json!({"key": a, "serializable": true})),
        ("/v3/kv/range", json!({"key": a, "revision": "2"})),
        ("/v3/kv/range", json!({"key": a, "revision": "99"})),
        ("/v3/kv/range", json!({"key": b64(b"\0"), "range_end": b64(b"\0"), "keys_only": true})),
        ("/v3/kv/txn", txn_that_succeeds),
        ("/v3/kv/txn", txn_that_fails),
        ("/v3/kv/txn", json!({"success": [put_a, put_a]})),
    ]
}

/// Lease, compaction and delete calls. Several are repeated, to get the response for work that is
/// already done. The TTL 9000000001 is one second above the maximum.
fn lease_and_compaction_calls() -> Vec<Call> {
    vec![
        ("/v3/lease/grant", json!({"TTL": "1000", "ID": "77"})),
        ("/v3/lease/grant", json!({"TTL": "1000", "ID": "77"})),
        ("/v3/lease/grant", json!({"TTL": "9000000001"})),
        ("/v3/kv/put", json!({"key": b64(b"c"), "value": b64(b"1"), "lease": "77"})),
        ("/v3/lease/leases", json!({})),
        ("/v3/lease/revoke", json!({"ID": "77"})),
        ("/v3/lease/revoke", json!({"ID": "77"})),
        ("/v3/kv/range", json!({"key": b64(b"c")})),
        ("/v3/kv/compaction", json!({"revision": "3"})),
        ("/v3/kv/compaction", json!({"revision": "3", "physical": true})),
        ("/v3/kv/compaction", json!({"revision": "4", "physical": true})),
        ("/v3/kv/range", json!({"key": b64(b"a"), "revision": "2"})),
        ("/v3/kv/deleterange", json!({"key": b64(b"a"), "prev_kv": true})),
        ("/v3/kv/deleterange", json!({"key": b64(b"a")})),
    ]
}

/// Maintenance, membership and auth calls. The put in between fails because of the alarm.
fn admin_calls() -> Vec<Call> {
    let alarm = |action| json!({"action": action, "memberID": "7", "alarm": "NOSPACE"});
    let url = unreachable_url();
    vec![
        ("/v3/maintenance/hashkv", json!({})),
        ("/v3/maintenance/hash", json!({})),
        ("/v3/maintenance/alarm", json!({})),
        ("/v3/maintenance/alarm", alarm("ACTIVATE")),
        ("/v3/kv/put", json!({"key": b64(b"a")})),
        ("/v3/maintenance/alarm", json!({})),
        ("/v3/maintenance/alarm", alarm("DEACTIVATE")),
        ("/v3/maintenance/defragment", json!({})),
        ("/v3/maintenance/status", json!({})),
        ("/v3/maintenance/downgrade", json!({"action": "VALIDATE", "version": "3.5.0"})),
        ("/v3/cluster/member/list", json!({})),
        ("/v3/cluster/member/list", json!({"linearizable": true})),
        // These changes all fail: a new member needs a peer URL without a path, and no member has
        // the ID 1.
        ("/v3/cluster/member/add", json!({})),
        ("/v3/cluster/member/add", json!({"peerURLs": [format!("{url}/")]})),
        ("/v3/cluster/member/promote", json!({"ID": "1"})),
        ("/v3/cluster/member/remove", json!({"ID": "1"})),
        ("/v3/cluster/member/update", json!({"ID": "1", "peerURLs": [url]})),
        ("/v3/auth/status", json!({})),
        ("/v3/kv/unknown", json!({})),
    ]
}
