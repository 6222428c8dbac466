//! A frozen member keeps its connections open, but is not reachable.

use rustix::process::Signal;
use serde_json::Value;
use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;
use test_support::wait::{TIMEOUT, until_ok};

use super::commands::run_at;

fn name(member: usize) -> String {
    format!("m{member}")
}

/// Waits until `status` at `observer` shows exactly these members as offline, and returns its JSON.
fn wait_for_offline(cluster: &Cluster, observer: usize, members: &[usize]) -> String {
    let expected: Vec<String> = members.iter().copied().map(name).collect();
    until_ok(TIMEOUT, || {
        let (_, stdout, _) = run_at(cluster, observer..observer + 1, &["status", "-w", "json"]);
        let status: Value = serde_json::from_str(&stdout).unwrap_or_default();
        let Some(boards) = status["boards"].as_array() else { return Err(stdout) };

        // A member that is frozen before it has published its name is listed by its ID.
        let is_named = |member| boards.iter().any(|board| board["name"] == name(member));
        if !cluster.all().into_iter().all(is_named) {
            return Err(stdout);
        }

        let offline = boards.iter().filter(|board| board["state"] == "away");
        let mut offline: Vec<&str> = offline.filter_map(|board| board["name"].as_str()).collect();
        offline.sort_unstable();
        if offline == expected { Ok(stdout) } else { Err(stdout) }
    })
}

fn wait_for_all_online(cluster: &Cluster) {
    for observer in cluster.all() {
        wait_for_offline(cluster, observer, &[]);
    }
}

#[test]
fn a_leader_and_a_follower_report_frozen_voters() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::with_voters(3);
    wait_for_all_online(&cluster);

    for choose_survivor in [Cluster::leader, Cluster::follower] {
        let survivor = choose_survivor(&cluster);
        let others = cluster.all_but(survivor);
        for &member in &others {
            cluster.signal(member, Signal::STOP);
        }
        let status = wait_for_offline(&cluster, survivor, &others);
        assert!(
            status.contains("1 of 3 voters reachable") && status.contains("not responding"),
            "{status}"
        );

        for &member in &others {
            cluster.signal(member, Signal::CONT);
        }
        wait_for_all_online(&cluster);
    }
}

#[test]
fn voters_and_learners_report_each_other() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    let (learner, _) = cluster.join_learner();
    wait_for_all_online(&cluster);

    cluster.signal(learner, Signal::STOP);
    for voter in 0..3 {
        wait_for_offline(&cluster, voter, &[learner]);
    }
    cluster.signal(learner, Signal::CONT);

    let mut frozen = Vec::new();
    for voter in 0..3 {
        cluster.signal(voter, Signal::STOP);
        frozen.push(voter);
        wait_for_offline(&cluster, learner, &frozen);
    }
}
