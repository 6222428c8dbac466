//! A learner receives all data but does not vote. As in etcd, it serves only requests that accept
//! stale data.
//!
//! These clusters have a static member list, so only an explicit request promotes a learner.

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::{Connection, Request, Stream};
use test_support::{Cluster, require, wait};

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::helpers::requests::{elements, get, post};
use crate::cluster::helpers::{
    errors, unreachable_url, wait_for_local_value, wait_until_listening,
};

/// Returns the path and body of each call that a learner must reject.
fn unsupported_calls() -> Vec<(&'static str, Value)> {
    let key = b64(b"key");
    vec![
        ("/v3/kv/put", json!({"key": key})),
        ("/v3/kv/range", json!({"key": key})),
        ("/v3/kv/deleterange", json!({"key": key})),
        ("/v3/kv/txn", json!({})),
        ("/v3/kv/compaction", json!({"revision": "1"})),
        ("/v3/watch", json!({"create_request": {"key": key}})),
        ("/v3/lease/grant", json!({"TTL": "10"})),
        ("/v3/lease/revoke", json!({"ID": "10"})),
        ("/v3/lease/timetolive", json!({"ID": "10"})),
        ("/v3/lease/leases", json!({})),
        ("/v3/lease/keepalive", json!({"ID": "10"})),
        ("/v3/cluster/member/list", json!({})),
        ("/v3/cluster/member/add", json!({"peerURLs": [unreachable_url()]})),
        ("/v3/cluster/member/remove", json!({"ID": "1"})),
        ("/v3/cluster/member/update", json!({"ID": "1"})),
        ("/v3/cluster/member/promote", json!({"ID": "1"})),
        ("/v3/maintenance/alarm", json!({})),
        ("/v3/maintenance/defragment", json!({})),
        ("/v3/maintenance/hash", json!({})),
        ("/v3/maintenance/hashkv", json!({})),
        ("/v3/maintenance/transfer-leadership", json!({})),
        ("/v3/maintenance/downgrade", json!({})),
        ("/v3/auth/status", json!({})),
    ]
}

#[test]
#[ignore = "slow"]
fn learner_serves_only_local_reads_status_and_snapshots() {
    let mut cluster = Cluster::with_voters(3);
    cluster.put(0, "key", "value");
    let (learner, id) = cluster.join_learner();
    let address = cluster.address(learner);

    for (path, body) in unsupported_calls() {
        assert_eq!(post(address, path, &body).error(), errors::UNSUPPORTED_FOR_LEARNER, "{path}");
    }

    wait_for_local_value(&cluster, learner, "key", "value");

    let status = post(address, "/v3/maintenance/status", &json!({})).ok();
    assert_eq!(status["isLearner"], true);
    assert_eq!(status["header"]["member_id"], id.to_string());

    assert_eq!(get(address, "/health").status, 200);
    let readiness = get(address, "/readyz/non_learner");
    assert_eq!(readiness.status, 503);
    assert_eq!(readiness.text, "[-]non_learner failed: not supported for learner\n\n");

    let request = Request::post("/v3/maintenance/snapshot", b"{}");
    let mut snapshot = Stream::open(Connection::open(address).unwrap(), &request).unwrap();
    assert_eq!(snapshot.status(), 200);
    assert!(snapshot.message().unwrap().is_some());
}

#[test]
fn promotion_makes_a_learner_a_voter() {
    let mut cluster = Cluster::with_voters(3);
    let (learner, id) = cluster.join_learner();
    let leader = cluster.leader();
    let follower = cluster.follower();
    let id = id.to_string();

    // A learner cannot become the leader.
    let path = "/v3/maintenance/transfer-leadership";
    let transfer = post(cluster.address(leader), path, &json!({"targetID": id}));
    assert_eq!(transfer.error(), errors::BAD_TRANSFEREE);

    // The promotion succeeds once the learner has caught up, and only once.
    let promote =
        || post(cluster.address(follower), "/v3/cluster/member/promote", &json!({"ID": id}));
    wait::until("the learner is promoted", || promote().status == 200);
    assert_eq!(promote().error(), errors::NOT_A_LEARNER);

    let list = cluster.call(leader, "/v3/cluster/member/list", &json!({"linearizable": true}));
    let members = elements(&list["members"]);
    assert_eq!(members.len(), 4);
    assert!(members.iter().all(|member| member.get("isLearner").is_none()), "{list}");
    cluster.put(learner, "key", "value");

    // etcd counts promotions at the leader instead of the member that received the request.
    require::solder();
    let metrics = Metrics::scrape(&cluster, follower);
    let reason = errors::NOT_A_LEARNER.message;
    let failures = format!(r#"etcd_server_learner_promote_failures{{Reason="{reason}"}}"#);
    assert_eq!(metrics.value("etcd_server_learner_promote_successes"), Some(1.0));
    // This counts the repeated promotion. Attempts that came too early have another reason.
    assert_eq!(metrics.value(&failures), Some(1.0));
}

/// A new member finds out that it is a learner only when the leader sends it the data. A request
/// that arrives earlier must wait for that, and then be rejected.
#[test]
#[ignore = "slow"]
fn rejects_a_request_that_arrives_before_the_learner_knows_its_role() {
    require::solder();
    let mut cluster = Cluster::with_voters(1);
    cluster.put(0, "key", "value");

    // Freeze the leader as soon as the learner has fetched its ID.
    let (learner, _) = cluster.spawn_learner();
    let identity_file = cluster.data_dir(learner).join("member.toml");
    wait::until("the learner has its ID", || identity_file.exists());
    cluster.pause(0);
    wait_until_listening(&cluster, learner);

    let address = cluster.address(learner);
    let request = json!({"peerURLs": [unreachable_url()]});
    let pending = thread::spawn(move || post(address, "/v3/cluster/member/add", &request));
    // Give the request time to arrive. If it arrives later, the result must be the same.
    thread::sleep(Duration::from_millis(300));
    cluster.resume(0);

    assert_eq!(pending.join().unwrap().error(), errors::UNSUPPORTED_FOR_LEARNER);
    let list = cluster.call(0, "/v3/cluster/member/list", &json!({}));
    assert_eq!(elements(&list["members"]).len(), 2, "{list}");
}
