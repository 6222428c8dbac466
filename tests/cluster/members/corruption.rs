//! Members compare a hash of their data after each compaction. A member whose data differs raises
//! the CORRUPT alarm and stops serving.
//!
//! The tests damage a stopped member by deleting a row of its LMDB database directly.

use std::time::Duration;

use serde_json::json;
use solder_raft_store::store::{Backend, Lmdb, LmdbOptions, Table};
use test_support::client::b64;
use test_support::http::{Connection, Request, Stream};
use test_support::{Cluster, assert_fields, wait};

use crate::cluster::helpers::errors::CORRUPT;
use crate::cluster::helpers::requests::{
    ApiResponse, elements, get, next_message, open_watch, post,
};
use crate::cluster::helpers::{wait_for_local_value, wait_until_listening};

const HEALTHY: usize = 0;
const DAMAGED: usize = 1;
/// A compaction makes the members compare their hashes. This revision is after the damaged one.
const COMPACTION_REVISION: i64 = 10;
const LEASE_ID: &str = "7";

/// Starts three members with 20 keys. `DAMAGED` lacks the first revision, which no checksum
/// reveals.
fn cluster_with_undetected_damage() -> Cluster {
    let mut cluster = Cluster::with_voters(3);
    cluster.move_leader_to(HEALTHY);
    for number in 0..20 {
        cluster.put(HEALTHY, &format!("k{number}"), "1");
    }
    wait_for_local_value(&cluster, DAMAGED, "k19", "1");

    cluster.stop(DAMAGED);
    delete_first_revision(&cluster, DAMAGED);
    cluster.spawn(DAMAGED);
    cluster.wait_until_serving(DAMAGED);
    cluster
}

fn delete_first_revision(cluster: &Cluster, member: usize) {
    let dir = cluster.data_dir(member).join("db");
    let database = Lmdb::open(&dir, &LmdbOptions::default()).unwrap();
    let first_key = {
        let snapshot = database.read().unwrap();
        let mut rows = snapshot.scan(Table::Revs, &[]).unwrap();
        let (key, _) = rows.next().unwrap().unwrap();
        key.to_vec()
    };
    database.write(&mut |txn| txn.delete(Table::Revs, &first_key)).unwrap();
}

fn local_read(cluster: &Cluster, member: usize) -> ApiResponse {
    post(cluster.address(member), "/v3/kv/range", &json!({"key": b64(b"k1"), "serializable": true}))
}

fn compact(cluster: &Cluster, member: usize, revision: i64) {
    let request = json!({"revision": revision.to_string()});
    post(cluster.address(member), "/v3/kv/compaction", &request).ok();
}

#[test]
#[ignore = "slow"]
fn corrupt_member_raises_an_alarm_and_rejects_requests() {
    let mut cluster = cluster_with_undetected_damage();
    let lease = json!({"ID": LEASE_ID});
    cluster.call(DAMAGED, "/v3/lease/grant", &json!({"ID": LEASE_ID, "TTL": "600"}));

    compact(&cluster, HEALTHY, COMPACTION_REVISION);

    wait::until("the corruption is detected", || local_read(&cluster, DAMAGED).status != 200);
    assert_eq!(local_read(&cluster, DAMAGED).error(), CORRUPT);
    local_read(&cluster, HEALTHY).ok();
    for path in ["/v3/lease/keepalive", "/v3/lease/timetolive"] {
        assert_eq!(post(cluster.address(DAMAGED), path, &lease).error(), CORRUPT, "{path}");
        post(cluster.address(HEALTHY), path, &lease).ok();
    }

    // The member rejects requests immediately, but its alarm must first be committed.
    let list_alarms = || cluster.call(HEALTHY, "/v3/maintenance/alarm", &json!({}));
    wait::until("the alarm is raised", || !elements(&list_alarms()["alarms"]).is_empty());
    let alarm = json!({"alarm": "CORRUPT", "memberID": cluster.id(DAMAGED).to_string()});
    assert_eq!(list_alarms()["alarms"], json!([alarm]));
    assert_eq!(get(cluster.address(DAMAGED), "/health").status, 503);

    // After a restart, the member rejects requests again once it has replayed its WAL.
    cluster.kill(DAMAGED);
    cluster.spawn(DAMAGED);
    wait_until_listening(&cluster, DAMAGED);
    wait::until("reads are rejected again", || local_read(&cluster, DAMAGED).error() == CORRUPT);
}

#[test]
#[ignore = "slow"]
fn corrupt_member_ends_its_watches() {
    let cluster = cluster_with_undetected_damage();
    let create = json!({"key": b64(b"watched")});
    let mut watch = open_watch(cluster.address(DAMAGED), &create);
    let mut healthy_watch = open_watch(cluster.address(HEALTHY), &create);
    // This is Solder's REST form of a watch, which sends server-sent events.
    let connection = Connection::open(cluster.address(DAMAGED)).unwrap();
    let mut event_stream = Stream::open(connection, &Request::get("/kv/watched?watch")).unwrap();
    assert_eq!(event_stream.status(), 200);
    // Consume the stream's initial message, so that the next message is the error.
    assert!(event_stream.message().unwrap().is_some());

    compact(&cluster, HEALTHY, COMPACTION_REVISION);

    let error = json!({"code": CORRUPT.grpc_code, "message": CORRUPT.message});
    assert_fields(&next_message(&mut watch)["error"], &error);
    assert_eq!(watch.message().unwrap(), None);

    // Server-sent events report the error as a comment.
    let comment = format!(": {}", CORRUPT.message);
    assert_eq!(event_stream.message().unwrap(), Some(comment.into_bytes()));
    assert_eq!(event_stream.message().unwrap(), None);

    let new_watch = post(cluster.address(DAMAGED), "/v3/watch", &json!({"create_request": create}));
    assert_eq!(new_watch.status, 500);

    // At the healthy member, the watch stays open without a message, so a read times out.
    wait::until("the alarm is raised", || {
        cluster.call(HEALTHY, "/v3/maintenance/alarm", &json!({}))["alarms"].is_array()
    });
    healthy_watch.set_timeout(Duration::from_millis(300)).unwrap();
    assert!(healthy_watch.message().is_err());
}

#[test]
#[ignore = "slow"]
fn members_with_equal_data_raise_no_alarm() {
    let cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let follower = cluster.follower();

    for _ in 0..10 {
        let revision = cluster.client(leader).put(b"key", b"value").unwrap();
        compact(&cluster, follower, revision);
    }

    assert_eq!(cluster.call(leader, "/v3/maintenance/alarm", &json!({})).get("alarms"), None);
}
