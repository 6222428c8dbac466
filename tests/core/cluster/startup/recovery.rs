//! Disaster recovery with `--force-new-cluster`, and from a snapshot.

use serde_json::json;
use test_support::{Cli, Cluster, golden};

use super::{Via, add_learner, spawn_together, wait_for_members};
use crate::cluster::helpers::JOIN_EXISTING;
use crate::cluster::helpers::messages::{log_message, redact_numbers};

const ALL: [&str; 3] = ["a", "b", "c"];
const FORCE: &str = "--force-new-cluster";

#[test]
#[ignore = "slow"]
fn force_new_cluster_recovers_from_a_lost_quorum() {
    let mut cluster = Cluster::named(&ALL).bootstrap();
    // Without `c`, the put waits until `b` has synced it. A read shows only that `b` has applied
    // it.
    cluster.kill("c");
    cluster.put("a", "key", "value");
    assert_eq!(cluster.value("b", "key").as_deref(), Some("value"));
    let old_cluster_id = cluster.wait_for_status("b").cluster;
    cluster.kill("a");
    cluster.kill("b");

    // Saving a snapshot needs no quorum.
    cluster.spawn("b");
    // This call only waits until `b` responds.
    cluster.call("b", "/v3/cluster/member/list", &json!({}));
    cluster.cli("b").current_dir(cluster.dir("b")).ok("snapshot save snapshot.db");
    assert!(cluster.dir("b").join("snapshot.db").exists());
    cluster.stop("b");

    // `b` keeps its data, and becomes the only member of a new cluster.
    cluster.spawn_with_members("b", &ALL, &[FORCE]);
    assert_eq!(cluster.value("b", "key").as_deref(), Some("value"));
    cluster.put("b", "alone", "1");
    assert_ne!(cluster.wait_for_status("b").cluster, old_cluster_id);
    assert_eq!(Vec::from_iter(cluster.member_ids("b").into_keys()), ["b"]);
    let log = cluster.log("b");
    golden::assert_message("warning", &redact_numbers(log_message(&log, &format!("{FORCE}:"))));

    // `spawn` reuses the last flags, so `b` restarts with `--force-new-cluster` still set. An old
    // member returns, and cannot form a quorum with `b`.
    cluster.stop("b");
    cluster.spawn("b");
    cluster.spawn("a");
    assert_eq!(cluster.value("b", "alone").as_deref(), Some("1"));
    cluster.server("a").wait_for_condition("cluster-replaced");
    assert!(cluster.client("a").put(b"key", b"stale").is_err());

    // The old member can join the new cluster with an empty disk.
    cluster.kill("a");
    cluster.wipe("a");
    add_learner(&cluster, "a", Via("b"));
    cluster.spawn_with_members("a", &["a", "b"], &[JOIN_EXISTING]);
    wait_for_members(&cluster, &["a", "b"], Via("b"));
}

#[test]
#[ignore = "slow"]
fn restores_three_members_from_one_snapshot() {
    let mut source = Cluster::single_member(&[]);
    source.put(0, "key", "value");
    source.cli(0).current_dir(source.dir(0)).ok("snapshot save snapshot.db");
    source.kill(0);

    let mut cluster = Cluster::named(&ALL);
    for name in ALL {
        Cli::new().current_dir(source.dir(0)).ok(format!(
            "snapshot restore snapshot.db --name={name} --data-dir={} --initial-cluster={} \
             --initial-advertise-peer-urls={} --initial-cluster-token=restored",
            cluster.data_dir(name).display(),
            cluster.initial_cluster(&ALL),
            cluster.peer_url(name),
        ));
    }
    spawn_together(&mut cluster, &ALL, &[]);

    assert_eq!(cluster.value("c", "key").as_deref(), Some("value"));
    cluster.put("a", "new", "1");
    assert_eq!(cluster.value("b", "new").as_deref(), Some("1"));
    wait_for_members(&cluster, &ALL, Via("c"));
}

/// `c` has never been in contact with `b`, so it does not know the incarnation of `b`.
#[test]
#[ignore = "slow"]
fn a_member_without_the_latest_data_learns_of_the_recovery() {
    let mut cluster = Cluster::named(&ALL);
    cluster.spawn_with_members("c", &ALL, &[]);
    cluster.call("c", "/v3/cluster/member/list", &json!({}));
    cluster.stop("c");
    for name in ["a", "b"] {
        cluster.spawn_with_members(name, &ALL, &[]);
    }
    cluster.put("b", "key", "value");
    cluster.kill("a");
    cluster.stop("b");

    cluster.spawn_with_members("b", &ALL, &[FORCE]);
    cluster.spawn("c");

    cluster.server("c").wait_for_condition("cluster-replaced");
    cluster.server("b").wait_for_condition("old-board-online");
}
