//! How a member starts: in a new cluster, by joining a cluster, or from recovered data. Also which
//! starts are rejected, and with which message. This file has the steps that those tests share.

mod bootstrap;
mod demo;
mod empty_store;
mod join;
mod recovery;
mod wiped_disk;
mod wrong_flags;

use serde_json::json;
use test_support::{Cluster, Server, assert_contains, golden, wait};

/// The name of the member that receives a request.
struct Via(&'static str);

/// Adds a stopped server to the member list as a voter. Returns the new member's ID.
fn add_voter(cluster: &Cluster, name: &str, Via(via): Via) -> u64 {
    let is_learner = false;
    cluster.add_member(via, name, is_learner)
}

/// Adds a stopped server to the member list as a learner. Returns the new member's ID.
fn add_learner(cluster: &Cluster, name: &str, Via(via): Via) -> u64 {
    let is_learner = true;
    cluster.add_member(via, name, is_learner)
}

fn remove_member(cluster: &Cluster, id: u64, Via(via): Via) {
    cluster.call(via, "/v3/cluster/member/remove", &json!({"ID": id.to_string()}));
}

/// Starts these members with each other as `--initial-cluster`, and does not wait for them. A
/// running member is killed first, and keeps its data.
fn spawn_together(cluster: &mut Cluster, names: &[&str], flags: &[&str]) {
    for name in names {
        cluster.spawn_with_members(name, names, flags);
    }
}

/// Waits until the member list has exactly these sorted names. A member's name appears once it has
/// started.
#[track_caller]
fn wait_for_members(cluster: &Cluster, names: &[&str], Via(via): Via) {
    wait::until(&format!("the members are {names:?}"), || cluster.member_ids(via).keys().eq(names));
}

/// Waits for a problem in `solder status`, compares it with the caller's golden file, and checks
/// that the board has logged it too.
#[track_caller]
fn assert_reports_and_logs(server: &Server, code: &str) {
    let condition = server.wait_for_condition(code);
    let details = condition["details"].as_str().unwrap();
    let fix = condition["fix"].as_str().unwrap_or_default();

    golden::assert_message(code, &format!("{details}\n{fix}"));
    let log = server.log().to_lowercase();
    assert_contains(&log, &details.to_lowercase());
    assert_contains(&log, &fix.to_lowercase());
}
