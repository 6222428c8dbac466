//! How a member starts: in a new cluster, by joining a cluster, or from recovered data. Also which
//! starts are rejected, and with which message.
//!
//! `demo` tests the cluster that `solder demo` starts. `empty_store` tests when a single server may
//! discard its store to join a cluster.

mod bootstrap;
mod demo;
mod empty_store;
mod join;
mod recovery;
mod wiped_disk;

use serde_json::json;
use test_support::{Cluster, wait};

/// Adds a stopped server to the member list as a voter, through the member `via`. Returns the new
/// member's ID.
fn add_voter(cluster: &Cluster, via: &str, name: &str) -> u64 {
    let is_learner = false;
    cluster.add_member(via, name, is_learner)
}

/// Adds a stopped server to the member list as a learner, through the member `via`. Returns the new
/// member's ID.
fn add_learner(cluster: &Cluster, via: &str, name: &str) -> u64 {
    let is_learner = true;
    cluster.add_member(via, name, is_learner)
}

fn remove_member(cluster: &Cluster, via: &str, id: u64) {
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
fn wait_for_members(cluster: &Cluster, via: &str, names: &[&str]) {
    wait::until(&format!("the members are {names:?}"), || cluster.member_ids(via).keys().eq(names));
}
