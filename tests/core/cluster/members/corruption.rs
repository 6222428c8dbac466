//! Members compare the results of their entries. That finds a member whose store is wrong but
//! passes its own check, as after a bit flip in RAM.
//!
//! `storage/damage` tests the damage that a member finds by itself.

use std::fs;
use std::sync::Arc;

use serde_json::json;
use solder_base::types::{Command, Index, Payload};
use solder_mvcc::store::{Lmdb, LmdbOptions, Options, Store};
use solder_wal::{self as wal, StoreCheckpoint, WalDirectory};
use test_support::client::b64;
use test_support::store::StoreExt as _;
use test_support::{Cluster, require, wait};

use crate::cluster::helpers::conflicts::{follow_advice, status_text};
use crate::cluster::helpers::errors::CORRUPT;
use crate::cluster::helpers::requests::post;
use crate::cluster::helpers::{local_value, wait_for_local_value};

const HEALTHY: usize = 0;
const DIVERGED: usize = 1;

/// Returns a cluster in which `key` is "right". `DIVERGED` has applied "wrong", and is stopped.
fn diverged_cluster(voters: usize, learners: usize) -> Cluster {
    require::solder();
    let mut cluster = Cluster::with_voters(voters);
    for _ in 0..learners {
        cluster.join_learner();
    }
    cluster.put(HEALTHY, "key", "old");
    wait_for_local_value(&cluster, DIVERGED, "key", "old");

    let database = cluster.data_dir(DIVERGED).join("db/data.mdb");
    cluster.stop(DIVERGED);
    let before_put = fs::read(&database).unwrap();

    cluster.spawn(DIVERGED);
    cluster.put(HEALTHY, "key", "right");
    wait_for_local_value(&cluster, DIVERGED, "key", "right");
    cluster.stop(DIVERGED);

    let last = Store::open(open_database(&cluster), Options::default()).unwrap().applied();
    fs::write(&database, before_put).unwrap();
    replay_with_wrong_put(&cluster, last.index);
    cluster
}

fn open_database(cluster: &Cluster) -> Arc<Lmdb> {
    // A process that another test is starting may briefly hold a copy of the lock.
    let dir = cluster.data_dir(DIVERGED).join("db");
    Arc::new(wait::until_ok(wait::TIMEOUT, || Lmdb::open(&dir, &LmdbOptions::default())))
}

/// Applies the entries in the WAL up to `last`, but stores a wrong value.
fn replay_with_wrong_put(cluster: &Cluster, last: Index) {
    let database = open_database(cluster);
    let mut store = Store::open(database.clone(), Options::default()).unwrap();

    let mut disk = WalDirectory::open_read_only(cluster.data_dir(DIVERGED).join("wal")).unwrap();
    let applied = store.applied().index;
    let checkpoint = StoreCheckpoint { applied, catching_up: false, members: store.membership() };
    let (_, log) = wal::peek(&mut disk, checkpoint).unwrap().unwrap();

    for mut entry in log.entries.into_iter().filter(|entry| entry.index() <= last) {
        if let Payload::Command { data, .. } = &mut entry.payload
            && let Ok((Command::Put(mut put), _)) = Command::decode_authorized(data)
        {
            put.value = "wrong".into();
            *data = Command::Put(put).encode();
        }
        store.apply_fully(&entry).unwrap();
    }
    store.start_flush(last).unwrap().run(&*database).unwrap();
}

fn compact(cluster: &Cluster, member: usize, revision: i64) {
    let request = json!({"revision": revision.to_string()});
    post(cluster.address(member), "/v3/kv/compaction", &request).ok();
}

#[track_caller]
fn assert_outvoted(cluster: &Cluster) {
    cluster.server(DIVERGED).wait_for_condition("storage-repaired");
    wait_for_local_value(cluster, DIVERGED, "key", "right");
    cluster.put(DIVERGED, "later", "1");
    assert_eq!(cluster.call(HEALTHY, "/v3/maintenance/alarm", &json!({})).get("alarms"), None);
    assert!(cluster.data_dir(DIVERGED).join("db/data.mdb.damaged").exists());
}

#[test]
#[ignore = "slow"]
fn member_that_differs_from_the_majority_is_repaired_and_keeps_its_old_database() {
    let mut cluster = diverged_cluster(3, 0);

    cluster.spawn(DIVERGED);

    assert_outvoted(&cluster);
}

#[test]
#[ignore = "slow"]
fn learner_that_returns_decides_between_two_voters() {
    let mut cluster = diverged_cluster(2, 1);
    let learner = 2;
    cluster.stop(learner);
    cluster.spawn(DIVERGED);
    cluster.server(DIVERGED).wait_for_condition("data-conflict");

    cluster.spawn(learner);

    assert_outvoted(&cluster);
}

#[test]
#[ignore = "slow"]
fn one_against_one_stops_writes_and_keeps_both_versions() {
    for (voters, learners) in [(1, 1), (2, 0)] {
        let mut cluster = diverged_cluster(voters, learners);

        cluster.spawn(DIVERGED);

        // Each has its own value, so the operator must choose.
        for member in cluster.all() {
            wait::until("the status shows the key", || {
                status_text(&cluster, member).matches(r#"lacks ("key")"#).count() >= 2
            });
        }
        let put = json!({"key": b64(b"later")});
        wait::until("writes are rejected", || {
            post(cluster.address(HEALTHY), "/v3/kv/put", &put).error() == CORRUPT
        });
        for (member, value) in [(HEALTHY, "right"), (DIVERGED, "wrong")] {
            assert_eq!(local_value(&cluster, member, "key").as_deref(), Some(value));
            assert_eq!(cluster.server(member).metric("solder_current"), Some(0.0));
        }

        // The conflict outlasts a restart without the other member.
        let file = cluster.data_dir(HEALTHY).join("db/conflicts.json");
        wait::until("the conflict is saved", || file.exists());
        cluster.stop(DIVERGED);
        cluster.stop(HEALTHY);
        cluster.spawn(HEALTHY);
        cluster.server(HEALTHY).wait_for_condition("data-conflict");
        cluster.spawn(DIVERGED);

        let rejoined = follow_advice(&mut cluster, HEALTHY);
        assert_eq!(cluster.value(rejoined, "key").as_deref(), Some("right"));
    }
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
