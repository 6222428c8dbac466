//! With `--voters=N`, a cluster promotes and demotes its members automatically.
//!
//! A new member starts as a learner. The leader keeps the number of voters odd and at most N, and
//! replaces a voter that has been offline for `--replace-after`. `/v3/cluster/roles` gives the
//! reason for each member's role only as text, so these tests match the constants below.

use serde_json::{Value, json};
use test_support::{Cluster, assert_contains, require, wait};

use crate::cluster::helpers::requests::{elements, post};
use crate::cluster::helpers::{cli_for_all, other_two_members};

const ONE_OF_THREE: &str = "voter: one of 3";
/// The start of the reason why the second member stays a learner: two voters tolerate no failure.
const EVEN_NUMBER: &str = "learner: with 2 voters";
const ENOUGH_VOTERS: &str = "learner: the cluster has its maximum of 3 voters";
const UNREACHABLE: &str = "learner: not reached";
const REACHABILITY_UNKNOWN: &str = "learner: no answer yet";
const UNKNOWN_WITHOUT_LEADER: &str = "learner: no answer yet: only a leader";

const DEMOTED_LOG: &str = "this board is a learner now: it was unreachable for";

/// What one member reports about the role of another member.
#[derive(Debug)]
struct RoleReport {
    /// The explanation of the role, or empty if the observer reports none.
    reason: String,
    /// Whether the response also has the member in its separate list `unreached`.
    is_unreachable: bool,
}

fn role_report(cluster: &Cluster, observer: usize, id: u64) -> RoleReport {
    let response = post(cluster.address(observer), "/v3/cluster/roles", &json!({})).json;
    let id = id.to_string();
    let has_id = |entry: &&Value| entry["ID"] == id;

    let role = elements(&response["roles"]).iter().find(has_id);
    let unreachable = elements(&response["unreached"]).iter().find(has_id);
    RoleReport {
        reason: role.and_then(|role| role["why"].as_str()).unwrap_or_default().to_owned(),
        is_unreachable: unreachable.is_some(),
    }
}

#[track_caller]
fn wait_for_reason(cluster: &Cluster, id: u64, reason: &str) {
    wait::until(reason, || role_report(cluster, 0, id).reason.starts_with(reason));
}

fn voter_count(cluster: &Cluster) -> usize {
    let list = cluster.call(0, "/v3/cluster/member/list", &json!({}));
    elements(&list["members"]).iter().filter(|member| member["isLearner"] != true).count()
}

/// Members 0 to 2 are voters, and this member is a learner.
const LEARNER: usize = 3;

/// Grows a cluster to four members, and checks that the number of voters stays odd.
fn three_voters_and_a_learner(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::single_member(&[&["--voters=3"], flags].concat());

    let (_, second_id) = cluster.join_learner();
    wait_for_reason(&cluster, second_id, EVEN_NUMBER);
    assert_eq!(voter_count(&cluster), 1);

    cluster.join_learner();
    wait::until("there are three voters", || voter_count(&cluster) == 3);

    let (_, fourth_id) = cluster.join_learner();
    wait_for_reason(&cluster, fourth_id, ENOUGH_VOTERS);
    cluster
}

#[test]
#[ignore = "slow"]
fn reports_roles_replaces_a_dead_voter_and_follows_the_setting() {
    require::solder();
    let mut cluster = three_voters_and_a_learner(&["--replace-after=5s"]);
    let cli = cli_for_all(&cluster);
    assert_eq!(
        cli.ok("cluster get"),
        "heartbeat-interval 100 ms\nelection-timeout 1000 ms\n\
         voters 3\nreplace-after 5s\nmax-learners 100\n"
    );
    assert_member_list_shows_reasons(&cluster);

    let follower = if cluster.leader() == 1 { 2 } else { 1 };
    assert_knows_when_roles_began(&cluster, follower);
    check_learner_replaces_dead_voter(&mut cluster, follower);

    cli.ok("cluster set --voters 1");
    wait::until("there is one voter", || voter_count(&cluster) == 1);

    check_zero_voters_turns_roles_off(&cluster);
}

fn assert_knows_when_roles_began(cluster: &Cluster, member: usize) {
    let response = cluster.call(member, "/v3/cluster/roles", &json!({}));
    let roles = elements(&response["roles"]);
    assert_eq!(roles.len(), 4);
    assert!(roles.iter().all(|role| role["since"].is_string()), "{response}");
}

/// Writes must keep succeeding during the replacement. The old voter then returns as a learner.
fn check_learner_replaces_dead_voter(cluster: &mut Cluster, voter: usize) {
    cluster.kill(voter);
    wait::until("the learner is promoted", || {
        cluster.client(0).put(b"key", b"1").unwrap();
        !cluster.wait_for_status(LEARNER).is_learner
    });
    wait::until("there are three voters again", || voter_count(cluster) == 3);

    cluster.spawn(voter);
    cluster.wait_for_log(voter, DEMOTED_LOG);
    wait::until("the old voter is a learner", || cluster.wait_for_status(voter).is_learner);
}

fn check_zero_voters_turns_roles_off(cluster: &Cluster) {
    const ETCD_COLUMNS: usize = 6;
    let cli = cli_for_all(cluster);

    cli.ok("cluster set --voters 0");

    wait::until("no roles are reported", || {
        cluster.call(0, "/v3/cluster/roles", &json!({})).get("roles").is_none()
    });
    let list = cli.ok("member list");
    assert!(list.lines().all(|line| line.split(", ").count() == ETCD_COLUMNS), "{list}");
}

/// Checks each output format of `member list`, for three voters and a learner.
fn assert_member_list_shows_reasons(cluster: &Cluster) {
    let cli = cli_for_all(cluster);

    // Each reason follows a UTC time, also for the first member, which was never promoted.
    let list = cli.ok("member list");
    assert_eq!(list.matches(&format!("Z, {ONE_OF_THREE}\n")).count(), 3, "{list}");
    assert_eq!(list.matches(&format!("Z, {ENOUGH_VOTERS}\n")).count(), 1, "{list}");

    let table = cli.ok("member list -w table");
    assert_contains(&table, "│ IS LEARNER │");
    assert_contains(&table, "WHY");

    let json = cli.json("member list");
    let members = elements(&json["members"]);
    assert_eq!(members.iter().filter(|member| member["why"].is_string()).count(), 4, "{json}");

    let fields = cli.ok("member list -w fields");
    assert_eq!(fields.matches(&format!(r#""Why" : "{ONE_OF_THREE}""#)).count(), 3, "{fields}");
}

/// Only a leader connects to learners, so without a leader their state is unknown.
#[test]
#[ignore = "slow"]
fn learner_is_not_reported_unreachable_while_there_is_no_leader() {
    require::solder();
    let mut cluster = three_voters_and_a_learner(&[]);
    let learner_id = cluster.id(LEARNER);
    let leader = cluster.leader();
    let [survivor, follower] = other_two_members(leader);

    cluster.kill(follower);
    cluster.kill(leader);

    wait::until("the learner's state is unknown", || {
        let reason = role_report(&cluster, survivor, learner_id).reason;
        assert!(!reason.starts_with(UNREACHABLE), "{reason}");
        reason.starts_with(UNKNOWN_WITHOUT_LEADER)
    });
}

/// A leader starts to connect to the learners only when it is elected. It must not list a learner
/// as unreachable while the reason still says that no response is known yet.
#[test]
#[ignore = "slow"]
fn new_leader_gives_a_learner_time_to_respond() {
    require::solder();
    let mut cluster = three_voters_and_a_learner(&[]);
    let learner_id = cluster.id(LEARNER);
    let leader = cluster.leader();

    cluster.pause(LEARNER);
    cluster.kill(leader);

    wait::until("both remaining voters report the learner as unreachable", || {
        let mut is_reported_by_both = true;
        for voter in other_two_members(leader) {
            let report = role_report(&cluster, voter, learner_id);
            let is_unknown = report.reason.starts_with(REACHABILITY_UNKNOWN);
            assert!(!(report.is_unreachable && is_unknown), "reported too early: {report:?}");
            is_reported_by_both &= report.is_unreachable && report.reason.starts_with(UNREACHABLE);
        }
        is_reported_by_both
    });
}
