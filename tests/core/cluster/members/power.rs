//! After a power cut, a member may start without a quorum. It must still serve the writes that it
//! knows to be committed, so it records the commit index in its WAL.
//!
//! The WAL is the write-ahead log, which a member replays when it starts.

use serde_json::json;
use test_support::client::{RangeResult, b64, prefix_end};
use test_support::fault::Hold;
use test_support::{Cluster, assert_contains, golden, require, wait};

use crate::cluster::helpers::messages::{log_message, redact_numbers};
use crate::cluster::helpers::requests::get;
use crate::cluster::helpers::wait_until_listening;

const KEYS: i64 = 20;

fn put_key(cluster: &Cluster, member: usize, number: i64) {
    cluster.client(member).put(format!("key/{number:02}").as_bytes(), b"value").unwrap();
}

/// Counts the keys in the member's own data. This needs no quorum.
fn local_keys(cluster: &Cluster, member: usize) -> RangeResult {
    let request = json!({
        "key": b64(b"key/"),
        "range_end": b64(&prefix_end(b"key/")),
        "count_only": true,
        "serializable": true,
    });
    wait::until_ok(wait::TIMEOUT, || cluster.client(member).range(&request))
}

fn wait_until_all_members_have(cluster: &Cluster, key_count: i64) {
    for member in cluster.all() {
        wait::until("the member has all keys", || local_keys(cluster, member).count == key_count);
    }
}

/// Asserts that the first successful read includes all keys. So the member must not serve reads
/// before it has replayed its WAL.
#[track_caller]
fn assert_serves_all_keys(cluster: &Cluster, member: usize) {
    let keys = local_keys(cluster, member);
    assert_eq!(keys.count, KEYS);
    // An empty store is at revision 1.
    assert_eq!(keys.revision, KEYS + 1);
}

#[test]
#[ignore = "slow"]
fn member_without_a_quorum_serves_acknowledged_writes_after_a_restart() {
    let mut cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    for number in 1..=KEYS {
        put_key(&cluster, leader, number);
    }
    wait_until_all_members_have(&cluster, KEYS);
    for member in cluster.all() {
        cluster.stop_and_assert_success(member);
    }

    for member in cluster.all() {
        // Each member runs alone, so it never has a quorum.
        cluster.spawn(member);
        assert_serves_all_keys(&cluster, member);
        assert_eq!(get(cluster.address(member), "/livez").status, 200);
        cluster.kill(member);
    }

    cluster.start_all();
    wait_until_all_members_have(&cluster, KEYS);
}

#[test]
#[ignore = "slow"]
fn reports_progress_while_it_replays_the_wal() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    // With only two members running, each put waits until member 0 has synced it.
    cluster.kill(2);
    let leader = cluster.leader();
    // Each WAL entry records what was committed before it, so the last key needs one more put.
    for number in 1..=KEYS + 1 {
        put_key(&cluster, leader, number);
    }
    cluster.kill(0);
    cluster.kill(1);

    // This makes the restarted server pause at the start of its WAL replay, until `release`.
    let replay = Hold::new(cluster.server_mut(0), "replay");
    replay.begin();
    cluster.spawn(0);
    wait_until_listening(&cluster, 0);

    let readiness = get(cluster.address(0), "/readyz").text;
    let progress = log_message(&readiness, "starting");
    golden::assert_message("readiness", &redact_numbers(progress));
    // The replay is paused at its start, so the reported progress is zero.
    assert_contains(progress, " 0 of ");

    replay.release();
    assert_serves_all_keys(&cluster, 0);
    let readiness = get(cluster.address(0), "/readyz").text;
    assert!(!readiness.contains("starting"), "{readiness}");
}

/// Returns how many bytes the average member writes to its WAL for a series of separate puts.
fn wal_bytes_per_member(cluster_size: usize) -> u64 {
    let cluster = Cluster::with_voters(cluster_size);
    let leader = cluster.leader();

    // Once the first put is applied, the entries from startup have been written too.
    put_key(&cluster, leader, 1);
    wait_until_all_members_have(&cluster, 1);
    let before = total_wal_bytes(&cluster);

    for number in 2..=KEYS {
        put_key(&cluster, leader, number);
        wait_until_all_members_have(&cluster, number);
    }
    (total_wal_bytes(&cluster) - before) / cluster_size as u64
}

fn total_wal_bytes(cluster: &Cluster) -> u64 {
    cluster.boards.iter().map(|server| server.usage().wal_bytes()).sum()
}

/// The commit index is written together with the next put. A separate write would double the bytes.
#[test]
#[ignore = "slow"]
fn recording_the_commit_index_needs_no_extra_wal_writes() {
    require::solder();
    let alone = wal_bytes_per_member(1);
    let replicated = wal_bytes_per_member(3);

    assert!(replicated < alone + alone / 2, "{replicated} bytes with three members, {alone} alone");
}
