//! A client can use any voter. Reads, watches, health checks and metrics work at a follower, and
//! only a leadership transfer needs the leader. The requests use etcd's JSON API.

use serde_json::json;
use test_support::client::{KeyValue, b64, parse_kv};
use test_support::http::Stream;
use test_support::{Cluster, assert_contains, wait};

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::helpers::requests::{
    ApiResponse, elements, get, next_message, open_watch, post,
};
use crate::cluster::helpers::{errors, other_two_members};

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
    let [writer, fallback] = other_two_members(follower);

    let mut watch = open_watch(cluster.address(follower), &json!({"key": b64(b"key")}));
    let first = cluster.client(writer).put(b"key", b"1").unwrap();
    assert_next_event(&mut watch, first, b"1");

    drop(watch);
    let missed = cluster.client(writer).put(b"key", b"2").unwrap();

    let resume = json!({"key": b64(b"key"), "start_revision": (first + 1).to_string()});
    let mut watch = open_watch(cluster.address(fallback), &resume);
    assert_next_event(&mut watch, missed, b"2");

    let third = cluster.client(follower).put(b"key", b"3").unwrap();
    assert_next_event(&mut watch, third, b"3");
}

fn transfer_leadership(cluster: &Cluster, via: usize, target_id: u64) -> ApiResponse {
    let request = json!({"targetID": target_id.to_string()});
    post(cluster.address(via), "/v3/maintenance/transfer-leadership", &request)
}

#[test]
#[ignore = "slow"]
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
#[ignore = "slow"]
fn follower_reports_its_version_and_health() {
    let cluster = Cluster::with_voters(3);
    let follower = cluster.address(cluster.follower());

    assert_eq!(get(follower, "/version").ok()["etcdcluster"], "3.6.0");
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
    let [follower, other] = other_two_members(leader);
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
        (r#"etcd_cluster_version{cluster_version="3.6"}"#, 1.0),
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

#[test]
fn a_follower_takes_over_when_the_leader_crashes() {
    let mut cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    cluster.put(leader, "lamp", "on");

    cluster.kill(leader);

    let survivor = cluster.cli((leader + 1) % 3);
    survivor.retry("put fan on");
    assert_eq!(survivor.retry("get lamp --print-value-only"), "on\n");
}
