//! A cluster that chooses its voters by itself.

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;

use super::commands::ok;
use super::{post, until};

/// The number of voters, as the member at this place knows it.
fn voters(cluster: &Cluster, place: usize) -> usize {
    let members = post(cluster.address(place), "/v3/cluster/member/list", "{}").1;
    let members = members["members"].as_array().expect("members").iter();
    members.filter(|member| member.get("isLearner").is_none()).count()
}

fn is_learner(cluster: &Cluster, place: usize) -> bool {
    post(cluster.address(place), "/v3/maintenance/status", "{}").1["isLearner"] == true
}

/// The reason for a member's role, from the first member.
fn why(cluster: &Cluster, id: u64) -> String {
    why_at(cluster, 0, id)
}

fn why_at(cluster: &Cluster, place: usize, id: u64) -> String {
    let roles = post(cluster.address(place), "/v3/cluster/roles", "{}").1;
    let roles = roles["roles"].as_array().cloned().unwrap_or_default();
    let id = id.to_string();
    let role = roles.iter().find(|role| role["ID"] == *id);
    role.map_or_else(String::new, |role| role["why"].as_str().unwrap_or_default().to_owned())
}

#[test]
fn an_odd_number_votes_and_dead_voters_are_replaced() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::single_member(&["--voters=3", "--replace-after=5s"]);
    let (second, second_id) = cluster.join_learner();
    until("the reason is shown", || why(&cluster, second_id).starts_with("learner: with 2 voters"));
    assert_eq!(voters(&cluster, 0), 1);
    let (third, _) = cluster.join_learner();
    until("three vote", || voters(&cluster, 0) == 3);
    let (fourth, fourth_id) = cluster.join_learner();
    until("the reason is shown", || {
        why(&cluster, fourth_id) == "learner: the cluster has its maximum of 3 voters"
    });
    commands_tell(&cluster);
    // Any voter can be asked.
    let follower = if cluster.leader() == third { second } else { third };
    let roles = post(cluster.address(follower), "/v3/cluster/roles", "{}").1;
    let roles = roles["roles"].as_array().cloned().unwrap_or_default();
    let dated = roles.iter().filter(|role| role["since"].is_string()).count();
    assert_eq!((roles.len(), dated), (4, 4), "{roles:?}");

    let lost = if cluster.leader() == second { third } else { second };
    cluster.kill(lost);
    until("it is replaced", || {
        cluster.client(0).put(b"meanwhile", b"1").expect("the cluster is writable throughout");
        !is_learner(&cluster, fourth)
    });
    // The promoted member can apply the change before the first member does.
    until("three vote again", || voters(&cluster, 0) == 3);
    cluster.spawn(lost);
    until("the board logs its demotion", || {
        cluster.log_tail(lost).contains("this board is a learner now: it was unreachable for")
    });
    until("the board reports its new role", || is_learner(&cluster, lost));

    ok(&cluster, &["cluster", "set", "--voters", "1"]);
    until("one votes", || voters(&cluster, 0) == 1);
    ok(&cluster, &["cluster", "set", "--voters", "0"]);
    until("no reasons are shown", || {
        cluster.call(0, "/v3/cluster/roles", &json!({})).get("roles").is_none()
    });
    let list = ok(&cluster, &["member", "list"]);
    assert!(list.lines().all(|line| line.split(", ").count() == 6), "{list}");
}

/// Returns the learner's place and id, too.
fn three_voters_and_a_learner() -> (Cluster, usize, u64) {
    let mut cluster = Cluster::single_member(&["--voters=3"]);
    cluster.join_learner();
    cluster.join_learner();
    until("three vote", || voters(&cluster, 0) == 3);
    let (place, learner) = cluster.join_learner();
    until("it has caught up", || why(&cluster, learner).contains("maximum of 3 voters"));
    (cluster, place, learner)
}

/// Only a leader has connections to learners, so without one nothing is known of them.
#[test]
fn learners_are_not_called_lost_for_lack_of_a_leader() {
    if skip_on_etcd() {
        return;
    }
    let (mut cluster, _, learner) = three_voters_and_a_learner();
    let leader = cluster.leader();
    let [left, lost] = [1, 2].map(|next| (leader + next) % 3);
    cluster.kill(lost);
    cluster.kill(leader);
    let mut whys = Vec::new();
    until("there is no leader", || {
        whys.push(why_at(&cluster, left, learner));
        whys.last().is_some_and(|why| why.starts_with("learner: no answer yet: only a leader"))
    });
    assert!(!whys.iter().any(|why| why.contains("not reached")), "{whys:?}");
}

/// The same holds for a new leader, which begins to connect with the learners when it is elected.
#[test]
fn a_new_leader_gives_learners_time_to_answer() {
    if skip_on_etcd() {
        return;
    }
    let (mut cluster, place, learner) = three_voters_and_a_learner();
    let leader = cluster.leader();
    cluster.signal(place, Signal::STOP);
    cluster.kill(leader);
    let left = [1, 2].map(|next| (leader + next) % 3);
    until("the learner is given up", || {
        let seen = left.map(|place| {
            let answer = post(cluster.address(place), "/v3/cluster/roles", "{}").1;
            let find = |list: &str| {
                let members = answer[list].as_array().map_or(&[][..], Vec::as_slice);
                members.iter().find(|member| member["ID"] == *learner.to_string()).cloned()
            };
            let role =
                find("roles").unwrap_or_default()["why"].as_str().unwrap_or_default().to_owned();
            (role, find("unreached").is_some())
        });
        let is_early =
            |(why, is_unreached): &(String, bool)| *is_unreached && why.contains("no answer yet");
        assert!(!seen.iter().any(is_early), "{seen:?}");
        seen.iter()
            .all(|(why, is_unreached)| *is_unreached && why.starts_with("learner: not reached for"))
    });
    cluster.signal(place, Signal::CONT);
}

fn commands_tell(cluster: &Cluster) {
    let settings = "heartbeat-interval 100 ms\nelection-timeout 1000 ms\nvoters 3\nreplace-after 5s\nmax-learners 100\n";
    assert_eq!(ok(cluster, &["cluster", "get"]), settings);
    let list = ok(cluster, &["member", "list"]);
    let ends = |end: &str| list.lines().filter(|line| line.ends_with(end)).count();
    assert_eq!(
        (ends(", voter: one of 3"), ends("Z, learner: the cluster has its maximum of 3 voters")),
        (3, 1),
        "{list}"
    );
    // The founder has a reason, too, although it was never promoted.
    assert_eq!((ends("Z, voter: one of 3"), ends(", , voter: one of 3")), (3, 0), "{list}");
    let table = ok(cluster, &["member", "list", "-w", "table"]);
    assert!(table.contains("│ IS LEARNER │") && table.contains("WHY"), "{table}");
    let json: Value =
        serde_json::from_str(&ok(cluster, &["member", "list", "-w", "json"])).expect("JSON");
    let whys = json["members"]
        .as_array()
        .expect("members")
        .iter()
        .filter(|member| member["why"].is_string());
    assert_eq!(whys.count(), 4, "{json}");
    let fields = ok(cluster, &["member", "list", "-w", "fields"]);
    assert_eq!(fields.matches("\"Why\" : \"voter: one of 3\"").count(), 3, "{fields}");
}
