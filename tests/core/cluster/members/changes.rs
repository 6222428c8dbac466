//! Adding, updating, promoting and removing members through etcd's API.
//!
//! By default, a cluster may have only one learner. As in etcd, a change is rejected as unhealthy
//! unless enough members have been connected for 5 s. Test servers shorten that wait, and `scaled`
//! converts a duration to match.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::cluster::id;
use test_support::program::is_etcd;
use test_support::server::scaled;
use test_support::{Cluster, require, wait};

use crate::cluster::helpers::requests::{ApiResponse, elements, post};
use crate::cluster::helpers::{
    errors, other_two_members, unreachable_url, wait_for_stable_connections,
};

/// Sends a membership request, such as `add`, to the member `via`.
fn change(cluster: &Cluster, via: usize, action: &str, request: &Value) -> ApiResponse {
    post(cluster.address(via), &format!("/v3/cluster/member/{action}"), request)
}

/// Returns the request that promotes or removes this member.
fn request_for(cluster: &Cluster, member: usize) -> Value {
    json!({"ID": cluster.id(member).to_string()})
}

#[test]
#[ignore = "slow"]
fn every_member_accepts_membership_changes() {
    let cluster = Cluster::with_voters(3);
    wait_for_stable_connections();

    for via in cluster.all() {
        let learner_id = check_add_learner(&cluster, via);
        check_rejected_promotions(&cluster, via, &learner_id);
        // In an update, etcd forgets that the member is a learner.
        if !is_etcd() {
            check_update(&cluster, via, &learner_id);
        }
        check_remove(&cluster, via, &learner_id);
    }

    cluster.client(0).put(b"key", b"value").unwrap();
}

/// Adds a learner that never starts, and returns its ID.
fn check_add_learner(cluster: &Cluster, via: usize) -> Value {
    let url = unreachable_url();
    let request = json!({"peerURLs": [url], "isLearner": true});

    let response = change(cluster, via, "add", &request).ok();

    let learner_id = response["member"]["ID"].clone();
    let learner = json!({"ID": learner_id, "peerURLs": [url], "isLearner": true});
    let members = elements(&response["members"]);
    assert_eq!(response["member"], learner);
    assert_eq!(members.len(), 4, "{response}");
    assert!(members.contains(&learner), "{response}");
    assert!(members.is_sorted_by_key(|member| id(&member["ID"])), "{response}");
    // As in etcd, the header of a membership response has no revision.
    assert_eq!(response["header"].get("revision"), None);

    if is_etcd() {
        // etcd derives an ID from the URL and the time in seconds, so it would report a duplicate
        // ID.
        thread::sleep(Duration::from_millis(1100));
    }
    assert_eq!(change(cluster, via, "add", &request).error(), errors::PEER_URL_EXISTS);

    let second_learner = json!({"peerURLs": [unreachable_url()], "isLearner": true});
    assert_eq!(change(cluster, via, "add", &second_learner).error(), errors::TOO_MANY_LEARNERS);
    learner_id
}

fn check_rejected_promotions(cluster: &Cluster, via: usize, learner_id: &Value) {
    let learner = json!({"ID": learner_id});
    assert_eq!(change(cluster, via, "promote", &learner).error(), errors::LEARNER_NOT_READY);

    let voter = request_for(cluster, via);
    assert_eq!(change(cluster, via, "promote", &voter).error(), errors::NOT_A_LEARNER);
}

fn check_update(cluster: &Cluster, via: usize, learner_id: &Value) {
    // The response sorts the URLs.
    let mut urls = [unreachable_url(), unreachable_url()];
    urls.sort();
    let request = json!({"ID": learner_id, "peerURLs": [urls[1], urls[0]]});
    let response = change(cluster, via, "update", &request).ok();
    let updated = json!({"ID": learner_id, "peerURLs": urls, "isLearner": true});
    assert!(elements(&response["members"]).contains(&updated), "{response}");

    let invalid = json!({"ID": learner_id, "peerURLs": ["nonsense"]});
    assert_eq!(change(cluster, via, "update", &invalid).error(), errors::INVALID_MEMBER_URLS);
}

/// Removes the learner through another member, and checks that `via` no longer finds it.
fn check_remove(cluster: &Cluster, via: usize, learner_id: &Value) {
    let learner = json!({"ID": learner_id});
    let response = change(cluster, (via + 1) % 3, "remove", &learner).ok();
    assert_eq!(elements(&response["members"]).len(), 3, "{response}");

    let update = json!({"ID": learner_id, "peerURLs": [unreachable_url()]});
    for (action, request) in [("remove", &learner), ("promote", &learner), ("update", &update)] {
        let response = change(cluster, via, action, request);
        assert_eq!(response.error(), errors::MEMBER_NOT_FOUND, "{action}");
    }
}

#[test]
#[ignore = "slow"]
fn rejects_a_new_voter_until_the_members_have_been_connected_for_5_s() {
    let start = Instant::now();
    let cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let request = json!({"peerURLs": [unreachable_url()]});

    wait::until("the member is added", || {
        let response = change(&cluster, leader, "add", &request);
        assert!(response.status == 200 || response.error() == errors::UNHEALTHY, "{response:?}");
        response.status == 200
    });

    assert!(start.elapsed() >= scaled(Duration::from_secs(5)), "added after {:?}", start.elapsed());
}

#[test]
#[ignore = "slow"]
fn adds_a_member_while_a_voter_is_offline_unless_that_loses_the_quorum() {
    require::solder();
    for size in [3, 4] {
        let mut cluster = Cluster::with_voters(size);
        let leader = cluster.leader();
        cluster.kill(cluster.follower());
        cluster.server(leader).wait_for_condition("board-offline");
        let add = |is_learner: bool| {
            let request = json!({"peerURLs": [unreachable_url()], "isLearner": is_learner});
            change(&cluster, leader, "add", &request)
        };

        wait::until("a learner is added", || add(true).status == 200);
        // Three running voters are a quorum of five, but not of six. Two are no quorum of four.
        if size == 4 {
            add(false).ok();
        }
        assert_eq!(add(false).error(), errors::UNHEALTHY);

        cluster.put(leader, "key", "value");
    }
}

#[test]
#[ignore = "slow"]
fn rejects_a_removal_that_would_lose_the_quorum() {
    let mut cluster = Cluster::with_voters(3);
    wait_for_stable_connections();
    let leader = cluster.leader();
    let [dead, alive] = other_two_members(leader);
    let remove_dead = request_for(&cluster, dead);
    let remove_alive = request_for(&cluster, alive);

    cluster.kill(dead);
    // Removing the live follower would leave two voters, one of them dead, and so no quorum.
    // The leader rejects the removal only once it has lost its connection to the killed member, so
    // this test relies on the leader noticing the kill before the request arrives.
    wait::until("the leader rejects removing the live follower", || {
        change(&cluster, leader, "remove", &remove_alive).error() == errors::UNHEALTHY
    });

    let response = change(&cluster, leader, "remove", &remove_dead).ok();
    assert_eq!(elements(&response["members"]).len(), 2, "{response}");
    cluster.client(leader).put(b"key", b"value").unwrap();
}

#[test]
#[ignore = "slow"]
fn leader_removes_itself_and_exits() {
    // etcd may exit before it has responded.
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    cluster.put(0, "key", "before");
    wait_for_stable_connections();
    let leader = cluster.leader();

    let response = change(&cluster, leader, "remove", &request_for(&cluster, leader)).ok();

    assert_eq!(elements(&response["members"]).len(), 2, "{response}");
    cluster.put((leader + 1) % 3, "key", "after");
    cluster.server_mut(leader).wait_for_exit();
}

#[test]
#[ignore = "slow"]
fn follower_removes_itself_and_exits() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    wait_for_stable_connections();
    let follower = (cluster.leader() + 1) % 3;

    let response = change(&cluster, follower, "remove", &request_for(&cluster, follower)).ok();

    assert_eq!(elements(&response["members"]).len(), 2, "{response}");
    cluster.server_mut(follower).wait_for_exit();
}
