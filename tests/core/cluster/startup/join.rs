//! Joining a running cluster as in etcd: `member add`, and then a start with
//! `--initial-cluster-state=existing`.

use serde_json::json;
use test_support::client::b64;
use test_support::{Cluster, assert_contains, wait};

use super::{Via, add_learner, add_voter, remove_member, spawn_together, wait_for_members};
use crate::cluster::helpers::messages::assert_golden;
use crate::cluster::helpers::requests::post;
use crate::cluster::helpers::{JOIN_EXISTING, errors, wait_for_local_value};

const FOUNDERS: [&str; 3] = ["a", "b", "c"];
const ALL: [&str; 4] = ["a", "b", "c", "d"];

/// `solder join` matches this part of the exit message. The rest depends on how the member learns
/// of its removal.
const REMOVED: &str = "was removed from the cluster";

/// Logged when a TLS handshake with a peer fails.
const UNTRUSTED_PEER_LOG: &str = "certificates from the same CA";

#[test]
#[ignore = "slow"]
fn rejects_a_join_that_does_not_match_the_member_list() {
    let mut cluster = Cluster::named(&ALL);
    spawn_together(&mut cluster, &FOUNDERS, &[]);
    cluster.put("a", "key", "value");

    cluster.spawn_with_members("d", &ALL, &[JOIN_EXISTING]);
    let message = cluster.wait_for_exit_error("d");
    // `member add` has not been run for `d` yet.
    assert_golden("not added", &message);
    assert_contains(&message, cluster.peer_url("d"));

    add_learner(&cluster, "d", Via("a"));

    // `--initial-cluster` must name the new member and all existing members.
    cluster.spawn_with_members("d", &["b", "c"], &[JOIN_EXISTING]);
    assert_golden("own name is missing", &cluster.wait_for_exit_error("d"));

    cluster.spawn_with_members("d", &["a", "d"], &[JOIN_EXISTING]);
    assert_golden("other members are missing", &cluster.wait_for_exit_error("d"));
}

#[test]
#[ignore = "slow"]
fn learner_joins_is_promoted_and_is_removed() {
    let mut cluster = Cluster::named(&ALL);
    spawn_together(&mut cluster, &FOUNDERS, &[]);
    cluster.put("a", "before", "1");

    let id = add_learner(&cluster, "d", Via("a"));
    cluster.spawn_with_members("d", &ALL, &[JOIN_EXISTING]);
    assert_serves_data_but_rejects_writes(&cluster, "d");

    cluster.call("b", "/v3/cluster/member/promote", &json!({"ID": id.to_string()}));
    cluster.put("d", "after", "2");
    wait::until("d is listed", || cluster.member_ids("d").get("d") == Some(&id));

    // A restart needs neither the name nor the member list.
    cluster.stop("d");
    cluster.spawn_with_flags("d", &[]);
    assert_eq!(cluster.value("d", "after").as_deref(), Some("2"));
    wait::until("d keeps its name", || cluster.member_ids("a").get("d") == Some(&id));

    // A removed member exits, and cannot start again.
    remove_member(&cluster, id, Via("a"));
    let message = cluster.wait_for_exit_error("d");
    assert_contains(&message, REMOVED);
    assert_contains(&message, "--initial-cluster-state existing");

    cluster.spawn_with_members("d", &ALL, &[]);
    assert_contains(&cluster.wait_for_exit_error("d"), REMOVED);
    cluster.put("a", "without d", "3");
}

fn assert_serves_data_but_rejects_writes(cluster: &Cluster, learner: &str) {
    wait_for_local_value(cluster, learner, "before", "1");

    let put = post(cluster.address(learner), "/v3/kv/put", &json!({"key": b64(b"key")}));
    assert_eq!(put.error(), errors::UNSUPPORTED_FOR_LEARNER);

    cluster.cli(learner).current_dir(cluster.dir(learner)).ok("snapshot save snapshot.db");
}

#[test]
#[ignore = "slow"]
fn joins_over_tls_only_with_a_trusted_certificate() {
    let mut cluster = Cluster::named(&ALL);
    cluster.use_tls();
    let trusted_flags = cluster.flags.clone();
    spawn_together(&mut cluster, &FOUNDERS, &[]);
    cluster.put("a", "key", "value");
    add_voter(&cluster, "d", Via("b"));

    // Each call of `use_tls` creates a new CA, which the running members do not trust. So `d`
    // cannot fetch its ID, which it needs to create its data.
    cluster.use_tls();
    cluster.spawn_with_members("d", &ALL, &[JOIN_EXISTING]);
    cluster.wait_for_log("d", UNTRUSTED_PEER_LOG);
    assert!(!cluster.data_dir("d").exists());

    cluster.flags = trusted_flags;
    cluster.spawn_with_members("d", &ALL, &[JOIN_EXISTING]);
    assert_eq!(cluster.value("d", "key").as_deref(), Some("value"));
    wait_for_members(&cluster, &ALL, Via("d"));

    // A member that creates a cluster also checks its peers over TLS first. So the wiped `d` finds
    // the running cluster, and exits.
    cluster.kill("d");
    cluster.wipe("d");
    cluster.spawn_with_members("d", &ALL, &["--initial-cluster-state=new"]);
    let message = cluster.wait_for_exit_error("d");
    let etcd_errors = ["cluster ID mismatch", "already been bootstrapped"];
    assert!(etcd_errors.iter().any(|error| message.contains(error)), "{message}");
}
