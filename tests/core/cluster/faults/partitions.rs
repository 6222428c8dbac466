//! Tests how a cluster behaves while links between its members are cut.
//!
//! Each member is a process in its own network namespace, so the test can drop packets between
//! members. Clients can still reach every member. The election timeout is 500 ms.

use std::thread;
use std::time::Duration;

use serde_json::json;
use test_support::client::b64;
use test_support::wait::{self, TIMEOUT};
use test_support::{Client, Cluster, print_uncaptured, require};

use super::availability::{measure_downtime, wait_for_write};
use super::{FAST_ELECTIONS, operations, start_cluster};

/// A follower that cannot reach the leader, but can reach other members, must not disrupt the
/// cluster with one election after another.
#[test]
#[ignore = "needs root"]
fn partial_partition_does_not_cause_repeated_elections() {
    for size in [3, 5] {
        let mut cluster = start_cluster(size, &FAST_ELECTIONS);
        let leader = cluster.newest_leader();
        let term_before = cluster.wait_for_status(leader).term;

        let downtime = measure_downtime(&mut cluster, |cluster| cut_off_follower(cluster, leader));

        let term_after = cluster.wait_for_status(cluster.newest_leader()).term;
        let summary = format!("downtime {downtime:?}, terms {term_before} to {term_after}");
        print_uncaptured(&format!("partial partition of {size} members: {summary}"));
        // Each election raises the term. This tolerates two, far fewer than a disruptive follower
        // causes.
        assert!(term_after <= term_before + 2, "{summary}");
        // The partition lasted this long, so some writes must have succeeded during it.
        assert!(downtime < Duration::from_secs(5), "{summary}");
    }
}

/// Cuts a follower's link to the leader, and later also drops another follower's packets to it.
/// Each phase lasts several election timeouts. Heals the network after five seconds.
fn cut_off_follower(cluster: &Cluster, leader: usize) {
    let followers = cluster.all_but(leader);

    cluster.net().cut_both(leader, followers[0]);
    thread::sleep(Duration::from_secs(3));

    cluster.net().cut(followers[1], followers[0]);
    thread::sleep(Duration::from_secs(2));

    cluster.net().heal_all();
    thread::sleep(Duration::from_millis(500));
}

/// The fifth voter is offline, which must not prevent the handover.
#[test]
#[ignore = "needs root"]
fn leadership_moves_to_the_voter_that_reaches_everyone() {
    require::solder();
    let mut cluster = start_cluster(5, &[]);
    let [leader, cut_off, badly_connected, hub, offline] = [0, 1, 2, 3, 4];
    cluster.move_leader_to(leader);

    cluster.kill(offline);
    cluster.net().cut(cut_off, leader);
    cluster.net().cut_both(cut_off, badly_connected);

    wait::until("the hub leads", || cluster.newest_leader() == hub);
    wait::until("the voter serves again", || cluster.can_read(cut_off));
    assert_eq!(cluster.leader(), hub);
}

#[test]
#[ignore = "needs root"]
fn isolated_leader_serves_only_serializable_reads() {
    let mut cluster = start_cluster(3, &FAST_ELECTIONS);
    let leader = cluster.newest_leader();
    cluster.put(leader, "k", "old");

    cluster.isolate(leader);

    // This takes several election timeouts, so it covers the time before and after the leader
    // notices that it is isolated.
    let mut client = cluster.client(leader).with_timeout(Duration::from_millis(100));
    for _ in 0..10 {
        assert_eq!(serializable_read(cluster.client(leader), b"k"), b"old");
        assert!(client.put(b"k", b"new").is_err(), "a write succeeded without a quorum");
        assert!(client.get(b"k").is_err(), "a linearizable read succeeded without a quorum");
    }

    // The majority elects a new leader, and the old one steps down.
    wait_for_write(&cluster.addresses_but(leader));
    // A leader ID of 0 means that the member knows no leader.
    wait::until("the isolated leader steps down", || cluster.wait_for_status(leader).leader == 0);
    assert_eq!(serializable_read(cluster.client(leader), b"k"), b"old");

    // After the partition, all members converge.
    operations::heal(&mut cluster);
    let revision = cluster.client(leader).retry(TIMEOUT, |client| client.get(b"k")).revision;
    cluster.assert_same_data_at(revision);
}

/// Reads the member's own data, which needs no quorum.
fn serializable_read(client: Client, key: &[u8]) -> Vec<u8> {
    let request = json!({"key": b64(key), "serializable": true});
    client.with_timeout(TIMEOUT).range(&request).unwrap().kvs.remove(0).value
}
