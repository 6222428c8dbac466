//! A member serves repeated reads of a key from a cache. No client may be able to tell.
//!
//! Each test first makes a key *hot*: it reads the key until the member's metrics show a read from
//! the cache. It then changes the key in some way, and expects the next read to show the change.

use std::time::Duration;

use serde_json::json;
use test_support::client::b64;
use test_support::program::is_etcd;
use test_support::{Cluster, require, wait};

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::helpers::requests::{get, post};

const KEY: &str = "heating/hall";

fn cached_reads(cluster: &Cluster, member: usize) -> f64 {
    Metrics::scrape(cluster, member).value("solder_store_cached_reads_total").unwrap()
}

/// Reads `KEY` until `member` serves it from the cache. Every read must return `expected`.
fn make_hot(cluster: &Cluster, member: usize, expected: Option<&str>) {
    if is_etcd() {
        return;
    }

    let reads_before = cached_reads(cluster, member);
    wait::until("the key is served from the cache", || {
        assert_eq!(cluster.value(member, KEY).as_deref(), expected);
        cached_reads(cluster, member) > reads_before
    });
}

#[test]
#[ignore = "slow"]
fn every_member_sees_a_put_and_a_delete_immediately() {
    let cluster = Cluster::with_voters(3);
    let assert_everywhere = |expected: Option<&str>| {
        for member in cluster.all() {
            assert_eq!(cluster.value(member, KEY).as_deref(), expected, "at member {member}");
        }
    };
    for member in cluster.all() {
        make_hot(&cluster, member, None);
    }

    for round in 0..30 {
        let writer = round % cluster.size();
        let value = round.to_string();

        cluster.put(writer, KEY, &value);
        assert_everywhere(Some(&value));

        cluster.client(writer).delete(KEY.as_bytes()).unwrap();
        assert_everywhere(None);
    }
}

#[test]
#[ignore = "slow"]
fn hot_key_disappears_when_its_lease_expires() {
    let cluster = Cluster::with_voters(3);
    let follower = cluster.follower();
    make_hot(&cluster, follower, None);

    let lease = cluster.call(follower, "/v3/lease/grant", &json!({"TTL": "5"}))["ID"].clone();
    let put = json!({"key": b64(KEY.as_bytes()), "value": b64(b"21"), "lease": lease});
    cluster.call(follower, "/v3/kv/put", &put);
    assert_eq!(cluster.value(follower, KEY).as_deref(), Some("21"));

    // A prefix is never read from this cache, so it shows when the store has deleted the key.
    wait::until("the lease expires", || {
        let keys = cluster.client(follower).get_prefix(KEY.as_bytes());
        keys.is_ok_and(|keys| keys.kvs.is_empty())
    });
    assert_eq!(cluster.value(follower, KEY), None);
}

#[test]
#[ignore = "slow"]
fn member_without_a_quorum_serves_a_hot_key_only_as_a_serializable_read() {
    let mut cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    cluster.put(leader, KEY, "21");
    make_hot(&cluster, leader, Some("21"));

    for follower in cluster.all_but(leader) {
        cluster.kill(follower);
    }

    let linearizable =
        cluster.client(leader).with_timeout(Duration::from_secs(2)).get(KEY.as_bytes());
    assert!(linearizable.is_err(), "a linearizable read succeeded without a quorum");

    let serializable = json!({"key": b64(KEY.as_bytes()), "serializable": true});
    assert_eq!(cluster.client(leader).range(&serializable).unwrap().kvs[0].value, b"21");
}

#[test]
fn hot_key_still_has_its_history_and_read_options() {
    let cluster = Cluster::single_member(&[]);
    let key = b64(KEY.as_bytes());
    let first_revision = cluster.client(0).put(KEY.as_bytes(), b"20").unwrap();
    cluster.put(0, KEY, "21");
    make_hot(&cluster, 0, Some("21"));
    let read = |request| post(cluster.address(0), "/v3/kv/range", &request).ok();

    let old = read(json!({"key": key, "revision": first_revision}));
    assert_eq!(old["kvs"][0]["value"], b64(b"20"));

    let keys_only = read(json!({"key": key, "keys_only": true}));
    assert_eq!(keys_only["kvs"][0]["key"], key);
    assert_eq!(keys_only["kvs"][0].get("value"), None);

    let count_only = read(json!({"key": key, "count_only": true}));
    assert_eq!(count_only["count"], "1");
    assert_eq!(count_only.get("kvs"), None);

    let filtered = read(json!({"key": key, "max_mod_revision": first_revision}));
    assert_eq!(filtered.get("kvs"), None);

    // None of these reads has replaced the cached record with an incomplete one.
    assert_eq!(cluster.value(0, KEY).as_deref(), Some("21"));
}

/// A probe that the cache answered would pass while the store hangs on a broken disk.
#[test]
#[ignore = "slow"]
fn health_probes_bypass_the_cache() {
    require::solder();
    let cluster = Cluster::single_member(&[]);
    let rounds = 20;
    let reads_before = cached_reads(&cluster, 0);

    for path in ["/health", "/livez", "/readyz"].repeat(rounds) {
        assert_eq!(get(cluster.address(0), path).status, 200, "{path}");
    }

    // Scraping the metrics causes a few reads too.
    let reads = cached_reads(&cluster, 0) - reads_before;
    assert!(reads < rounds as f64 / 2.0, "{reads} reads were served from the cache");
}
