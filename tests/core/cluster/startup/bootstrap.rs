//! Creating a cluster from `--initial-cluster`, and restarting a member with other flags.

use std::time::{Duration, Instant};

use test_support::Cluster;

use super::{Via, spawn_together, wait_for_members};
use crate::cluster::helpers::messages::{assert_golden, log_message};
use crate::cluster::helpers::{JOIN_EXISTING, unreachable_url};

#[test]
#[ignore = "slow"]
fn elects_the_first_leader_without_waiting_for_an_election_timeout() {
    let members = ["a", "b", "c"];
    let long_timeouts = ["--heartbeat-interval=500", "--election-timeout=50000"];
    let mut cluster = Cluster::named(&members);

    for situation in ["new cluster", "after a power cut"] {
        let start = Instant::now();
        spawn_together(&mut cluster, &members, &long_timeouts);
        for member in members {
            cluster.wait_until_serving(member);
        }

        let elapsed = start.elapsed();
        // The election timeout is 50 s.
        assert!(elapsed < Duration::from_secs(30), "{situation}: the election took {elapsed:?}");

        for member in members {
            cluster.kill(member);
        }
    }
}

#[test]
fn rejects_an_initial_cluster_that_differs_from_the_running_cluster() {
    let mut cluster = Cluster::named(&["a", "b"]);
    cluster.spawn_with_members("a", &["a"], &[]);
    cluster.put("a", "key", "value");

    // `b` wants to create a cluster with `a`, but `a` has already created a cluster alone.
    cluster.spawn_with_members("b", &["a", "b"], &[]);
    assert_golden("different members", &cluster.wait_for_exit_error("b"));

    // `b` wants to join a cluster, but its list names no other member to contact.
    cluster.spawn_with_members("b", &["b"], &[JOIN_EXISTING]);
    assert_golden("no member to join", &cluster.wait_for_exit_error("b"));
}

#[test]
#[ignore = "slow"]
fn member_with_a_new_token_waits_until_the_old_cluster_has_stopped() {
    let members = ["a", "b"];
    let mut cluster = Cluster::named(&members).bootstrap();
    cluster.put("a", "key", "old");
    let replace = |cluster: &mut Cluster, member: &str| {
        cluster.kill(member);
        cluster.wipe(member);
        cluster.spawn_with_members(member, &members, &["--initial-cluster-token=new"]);
    };

    replace(&mut cluster, "a");
    cluster.wait_for_log("a", "waiting to create the cluster");
    assert!(!cluster.data_dir("a").join("db").exists());

    replace(&mut cluster, "b");
    wait_for_members(&cluster, &members, Via("a"));
    assert_eq!(cluster.value("a", "key"), None);
}

#[test]
fn restart_accepts_a_new_name_and_ignores_new_peer_urls() {
    let mut cluster = Cluster::named(&["a"]).bootstrap();
    cluster.put("a", "key", "value");
    cluster.stop("a");

    // The test still refers to this server as `a` after it has been renamed to `b`.
    let new_url_flag = format!("--initial-advertise-peer-urls={}", unreachable_url());
    cluster.spawn_with_flags("a", &["--name=b", &new_url_flag, JOIN_EXISTING]);

    assert_eq!(cluster.value("a", "key").as_deref(), Some("value"));
    wait_for_members(&cluster, &["b"], Via("a"));
    let log = cluster.log("a");
    assert_golden("new name", log_message(&log, "renamed"));
    assert_golden("new peer URL", log_message(&log, &new_url_flag));
}
