//! Adding, updating and removing members.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::cluster::{Cluster, id};
use test_support::program::{is_etcd, skip_on_etcd};
use test_support::server::scaled;

use super::{post, refusal, until};

/// A member counts as healthy once it has been connected for this long, as in etcd.
const STEADY: Duration = Duration::from_secs(6);

fn change(cluster: &Cluster, place: usize, what: &str, request: &Value) -> (u16, Value) {
    post(cluster.address(place), &format!("/v3/cluster/member/{what}"), &request.to_string())
}

fn members(answer: &Value) -> &Vec<Value> {
    answer["members"].as_array().expect("members")
}

#[test]
fn members_can_be_changed_at_any_member() {
    let cluster = Cluster::with_voters(3);
    thread::sleep(scaled(STEADY));
    for place in 0..3 {
        let url = format!("http://127.0.0.1:{}", 9 + place);
        let request = json!({"peerURLs": [url], "isLearner": true});
        let (status, added) = change(&cluster, place, "add", &request);
        assert_eq!(status, 200, "{added}");
        let learner = json!({"ID": added["member"]["ID"], "peerURLs": [url], "isLearner": true});
        assert_eq!(added["member"], learner);
        assert!(members(&added).contains(&learner) && members(&added).len() == 4, "{added}");
        let ids: Vec<u64> = members(&added).iter().map(|member| id(&member["ID"])).collect();
        assert!(ids.is_sorted(), "{ids:?}");
        assert!(added["header"].get("revision").is_none(), "{added}");

        if is_etcd() {
            // Ids depend on the time in seconds.
            thread::sleep(Duration::from_millis(1100));
        }
        let taken = refusal(change(&cluster, place, "add", &request));
        assert_eq!(taken, (400, 9, "etcdserver: Peer URLs already exists".to_owned()));
        let second = refusal(change(
            &cluster,
            place,
            "add",
            &json!({"peerURLs": ["http://127.0.0.1:8"], "isLearner": true}),
        ));
        assert_eq!(second, (400, 9, "etcdserver: too many learner members in cluster".to_owned()));

        let named = json!({"ID": added["member"]["ID"]});
        let early = refusal(change(&cluster, place, "promote", &named));
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        assert_eq!(early, (400, 9, text.to_owned()));
        let voter = json!({"ID": cluster.id(place).to_string()});
        let no_learner = refusal(change(&cluster, place, "promote", &voter));
        assert_eq!(
            no_learner,
            (400, 9, "etcdserver: can only promote a learner member".to_owned())
        );

        let update = json!({"ID": added["member"]["ID"], "peerURLs": ["http://b:1", "http://a:1"]});
        if !is_etcd() {
            let (status, updated) = change(&cluster, place, "update", &update);
            // etcd forgets here that it is a learner.
            let learner = json!({"ID": added["member"]["ID"], "peerURLs": ["http://a:1", "http://b:1"], "isLearner": true});
            assert!(status == 200 && members(&updated).contains(&learner), "{updated}");
            let bad = json!({"ID": added["member"]["ID"], "peerURLs": ["nonsense"]});
            let bad = refusal(change(&cluster, place, "update", &bad));
            assert_eq!(bad, (400, 3, "etcdserver: given member URLs are invalid".to_owned()));
        }
        let (status, left) = change(&cluster, (place + 1) % 3, "remove", &named);
        assert!(status == 200 && members(&left).len() == 3, "{left}");
        let gone = (404, 5, "etcdserver: member not found".to_owned());
        assert_eq!(refusal(change(&cluster, place, "remove", &named)), gone);
        assert_eq!(refusal(change(&cluster, place, "promote", &named)), gone);
        assert_eq!(refusal(change(&cluster, place, "update", &update)), gone);
    }
    cluster.client(0).put(b"a", b"1").expect("a put");
}

#[test]
fn adding_is_refused_until_the_members_have_been_connected_for_5_s() {
    let began = Instant::now();
    let cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    until("the member is added", || {
        let answer =
            refusal(change(&cluster, leader, "add", &json!({"peerURLs": ["http://127.0.0.1:9"]})));
        assert!(
            answer.0 == 200 || answer == (503, 14, "etcdserver: unhealthy cluster".to_owned()),
            "{answer:?}"
        );
        answer.0 == 200
    });
    assert!(began.elapsed() >= scaled(Duration::from_secs(5)), "added after {:?}", began.elapsed());
}

#[test]
fn a_change_that_would_cost_the_majority_is_refused() {
    let mut cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    thread::sleep(scaled(STEADY));
    let gone = (0..3).find(|place| *place != leader).expect("a follower");
    let here = (0..3).find(|place| ![leader, gone].contains(place)).expect("another one");
    let ids = [gone, here].map(|place| json!({"ID": cluster.id(place).to_string()}));
    cluster.kill(gone);
    until("the leader misses the stopped member", || {
        let refused = refusal(change(&cluster, leader, "remove", &ids[1]));
        refused == (503, 14, "etcdserver: unhealthy cluster".to_owned())
    });
    // A member that is unreachable anyway may be removed.
    let (status, left) = change(&cluster, leader, "remove", &ids[0]);
    assert!(status == 200 && members(&left).len() == 2, "{left}");
    cluster.client(leader).put(b"a", b"1").expect("a put");
}

#[test]
fn the_leader_itself_is_removed() {
    if skip_on_etcd() {
        // It may stop before it has answered.
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    cluster.client(0).put(b"a", b"1").expect("a put");
    thread::sleep(scaled(STEADY));
    let leader = cluster.leader();
    let request = json!({"ID": cluster.id(leader).to_string()});
    let (status, left) = change(&cluster, leader, "remove", &request);
    assert!(status == 200 && members(&left).len() == 2, "{left}");
    let other = (leader + 1) % 3;
    let mut client = cluster.client(other);
    // Requests to the removed member may be lost, and their outcome is unknown.
    client.retry(3 * STEADY, |client| client.put(b"a", b"2"));
    cluster.server_mut(leader).wait_for_exit();
}
