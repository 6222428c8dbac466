//! A frozen member keeps its connections open but does not respond. `solder status` must still show
//! it as offline.
//!
//! The members are called `m0`, `m1` and so on. `pause` freezes a member with SIGSTOP.

use serde_json::Value;
use test_support::{Cluster, require, wait};

use crate::cluster::helpers::messages::assert_golden;
use crate::cluster::helpers::requests::elements;

const OFFLINE_STATE: &str = "away";

/// Returns the indexes of the members that a status shows as offline. `None` if it lacks a member.
fn offline_members(cluster: &Cluster, status: &Value) -> Option<Vec<usize>> {
    let mut offline = Vec::new();
    for member in cluster.all() {
        // A member that has not published its name yet is listed by its ID, so this search fails.
        let name = format!("m{member}");
        let board = elements(&status["boards"]).iter().find(|board| board["name"] == name)?;
        if board["state"] == OFFLINE_STATE {
            offline.push(member);
        }
    }
    Some(offline)
}

/// Waits until the status at `observer` shows exactly these members as offline, and returns it.
#[track_caller]
fn wait_for_offline(cluster: &Cluster, observer: usize, expected: &[usize]) -> Value {
    wait::until_ok(wait::TIMEOUT, || {
        let output = cluster.cli(observer).run("status -w json");
        let status = serde_json::from_str(&output.stdout).unwrap_or_default();
        match offline_members(cluster, &status) {
            Some(offline) if offline == expected => Ok(status),
            _ => Err(output),
        }
    })
}

fn wait_for_all_online(cluster: &Cluster) {
    for observer in cluster.all() {
        wait_for_offline(cluster, observer, &[]);
    }
}

#[test]
#[ignore = "slow"]
fn leader_and_follower_report_frozen_voters() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    wait_for_all_online(&cluster);

    let observer = 0;
    for (observer_role, leader) in [("leader", observer), ("follower", 1)] {
        cluster.move_leader_to(leader);
        cluster.pause(1);
        cluster.pause(2);

        let status = wait_for_offline(&cluster, observer, &[1, 2]);
        let conditions = elements(&status["conditions"]);
        let no_quorum = conditions.iter().find(|condition| condition["code"] == "no-quorum");
        assert_golden(observer_role, no_quorum.unwrap()["details"].as_str().unwrap());

        cluster.spawn_or_resume_all();
        wait_for_all_online(&cluster);
    }
}

#[test]
#[ignore = "slow"]
fn voters_and_learners_report_each_other() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let voters = cluster.all();
    let (learner, _) = cluster.join_learner();
    wait_for_all_online(&cluster);

    cluster.pause(learner);
    for &voter in &voters {
        wait_for_offline(&cluster, voter, &[learner]);
    }
    cluster.resume(learner);

    let mut frozen = Vec::new();
    for voter in voters {
        cluster.pause(voter);
        frozen.push(voter);
        wait_for_offline(&cluster, learner, &frozen);
    }
}
