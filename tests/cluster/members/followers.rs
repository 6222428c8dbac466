//! A client can use any voter: a follower responds like the leader.
//!
//! `Cluster::with_voters` starts real server processes named `m0`, `m1` and so on. The requests use
//! etcd's JSON API, in which keys and values are base64, and the range from `\0` to `\0` means all
//! keys. `wait_for_stable_connections` sleeps until a new cluster accepts membership changes.
//! `is_etcd` is true when the suite runs against a real etcd.

use std::net::SocketAddr;

use serde_json::{Value, json};
use test_support::client::{KeyValue, b64, parse_kv};
use test_support::http::Stream;
use test_support::program::is_etcd;
use test_support::{Cluster, assert_contains, wait};

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::helpers::requests::{
    ApiResponse, elements, get, next_message, open_watch, post,
};
use crate::cluster::helpers::{errors, other_two, unreachable_url, wait_for_stable_connections};

/// The path and the body of a request.
type Call = (&'static str, Value);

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
        ("/v3/maintenance/downgrade", json!({"action": "VALIDATE", "version": "3.4.0"})),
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

/// Sends the same calls to the leader of one cluster and to a follower of another cluster.
#[test]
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

#[test]
fn write_at_one_member_is_immediately_visible_at_another() {
    let cluster = Cluster::with_voters(3);

    for round in 0..30 {
        let value = round.to_string().into_bytes();
        let revision = cluster.client(round % 3).put(b"key", &value).unwrap();

        let read = cluster.client((round + 1) % 3).get(b"key").unwrap();
        assert_eq!(read.kvs[0].value, value);
        assert!(read.revision >= revision, "read at {} after write at {revision}", read.revision);
    }
}

/// Asserts that the next message of the watch has exactly one event, which is this put.
#[track_caller]
fn assert_next_event(watch: &mut Stream, revision: i64, value: &[u8]) {
    let message = next_message(watch);
    let [event] = elements(&message["result"]["events"]) else {
        panic!("expected one event: {message}");
    };
    let actual: KeyValue = parse_kv(&event["kv"]).unwrap();
    assert_eq!(actual.mod_revision, revision);
    assert_eq!(actual.value, value);
}

#[test]
fn watch_at_a_follower_resumes_at_another_member() {
    let cluster = Cluster::with_voters(3);
    let follower = cluster.follower();
    let [writer, fallback] = other_two(follower);

    let mut watch = open_watch(cluster.address(follower), &[], &json!({"key": b64(b"key")}));
    let first = cluster.client(writer).put(b"key", b"1").unwrap();
    assert_next_event(&mut watch, first, b"1");

    drop(watch);
    let missed = cluster.client(writer).put(b"key", b"2").unwrap();

    let resume = json!({"key": b64(b"key"), "start_revision": (first + 1).to_string()});
    let mut watch = open_watch(cluster.address(fallback), &[], &resume);
    assert_next_event(&mut watch, missed, b"2");

    let third = cluster.client(follower).put(b"key", b"3").unwrap();
    assert_next_event(&mut watch, third, b"3");
}

fn transfer_leadership(cluster: &Cluster, via: usize, target_id: u64) -> ApiResponse {
    let request = json!({"targetID": target_id.to_string()});
    post(cluster.address(via), "/v3/maintenance/transfer-leadership", &request)
}

#[test]
fn only_the_leader_transfers_leadership() {
    let cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let leader_id = cluster.id(leader);
    let follower_id = cluster.id(follower);
    let unknown_id = 1;

    for target_id in [leader_id, follower_id, unknown_id] {
        assert_eq!(transfer_leadership(&cluster, follower, target_id).error(), errors::NOT_LEADER);
    }
    assert_eq!(transfer_leadership(&cluster, leader, unknown_id).error(), errors::BAD_TRANSFEREE);
    // A transfer to the current leader succeeds and changes nothing.
    assert_eq!(transfer_leadership(&cluster, leader, leader_id).ok(), json!({}));

    // The old leader responds only once it knows the new leader.
    assert_eq!(transfer_leadership(&cluster, leader, follower_id).ok(), json!({}));
    let status = post(cluster.address(leader), "/v3/maintenance/status", &json!({})).ok();
    assert_eq!(status["leader"], follower_id.to_string());
    assert_eq!(cluster.leader(), follower);
    cluster.client(leader).put(b"key", b"value").unwrap();
}

/// Solder reports the version of etcd whose API it implements.
#[test]
fn follower_reports_its_version_and_health() {
    let cluster = Cluster::with_voters(3);
    let follower = cluster.address(cluster.follower());

    assert_eq!(get(follower, "/version").ok()["etcdcluster"], "3.5.0");
    assert_eq!(get(follower, "/health").status, 200);

    let readiness = get(follower, "/readyz?verbose");
    assert_eq!(readiness.status, 200);
    for check in ["data_corruption", "serializable_read", "linearizable_read", "non_learner"] {
        assert_contains(&readiness.text, &format!("[+]{check} ok\n"));
    }
}

#[test]
fn follower_exports_its_role_and_peer_traffic_as_metrics() {
    let cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let [follower, other] = other_two(leader);
    let own_id = format!("{:x}", cluster.id(follower));
    let leader_id = format!("{:x}", cluster.id(leader));
    let other_id = format!("{:x}", cluster.id(other));

    let metrics = Metrics::scrape(&cluster, follower);
    for (series, expected) in [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_is_leader", 0.0),
        ("etcd_server_is_learner", 0.0),
        (&format!(r#"etcd_server_id{{server_id="{own_id}"}}"#), 1.0),
        (&format!(r#"etcd_network_active_peers{{Local="{own_id}",Remote="{leader_id}"}}"#), 1.0),
        (&format!(r#"etcd_network_active_peers{{Local="{own_id}",Remote="{other_id}"}}"#), 1.0),
        (r#"etcd_cluster_version{cluster_version="3.5"}"#, 1.0),
    ] {
        assert_eq!(metrics.value(series), Some(expected), "{series}");
    }
    for series in [
        format!(r#"etcd_network_peer_sent_bytes_total{{To="{leader_id}"}}"#),
        format!(r#"etcd_network_peer_received_bytes_total{{From="{leader_id}"}}"#),
    ] {
        assert!(metrics.value(&series) > Some(0.0), "{series}");
    }
    assert_eq!(Metrics::scrape(&cluster, leader).value("etcd_server_is_leader"), Some(1.0));

    let round_trips =
        format!(r#"etcd_network_peer_round_trip_time_seconds_count{{To="{leader_id}"}}"#);
    wait::until("a round trip is measured", || {
        Metrics::scrape(&cluster, follower).value(&round_trips) > Some(0.0)
    });
}
