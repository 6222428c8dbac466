//! Multi-step operations on a running cluster, such as an operator would perform. The random fault
//! test chooses among them, and some tests call them directly.
//!
//! Each member is a real server process, identified by its index in the `Cluster`. The operations
//! also work on real etcd members.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::CallError;
use test_support::program::is_etcd;
use test_support::wait::{self, TIMEOUT};
use test_support::{Client, Cluster};

use super::availability::wait_for_write;
use crate::cluster::helpers::JOIN_EXISTING;

/// The leader sends entries only from the part of its Raft log that is in memory. A member that
/// needs an older entry gets a snapshot instead. Solder keeps 1 MiB of applied entries
/// (`tail_bytes_max`), and this is three times as much. The leader keeps more for a slow voter, but
/// normally only while that voter has responded within the last election timeout.
const LOG_OVERFLOW_BYTES: usize = 3 << 20;

/// Only the size of the log matters, so a few keys are overwritten in turn.
const FILLER_KEYS: usize = 50;

// The endings of etcd's error messages for a membership change that has already been made.
const ALREADY_REMOVED: &str = "not found";
const ALREADY_ADDED: &str = "already exists";
const ALREADY_PROMOTED: &str = "can only promote a learner member";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinAs {
    Voter,
    /// Joins as a learner, and is then promoted to a voter.
    Learner,
}

/// Restores the network, restarts or resumes all members, and waits until they are healthy.
pub(super) fn heal(cluster: &mut Cluster) {
    cluster.net().heal_all();
    cluster.start_all();
}

/// Gracefully restarts one member at a time.
pub(super) fn rolling_restart(cluster: &mut Cluster) {
    for member in cluster.all() {
        if cluster.server(member).is_running() {
            let status = cluster.server_mut(member).terminate();
            // etcd exits by raising SIGTERM again, which does not count as success.
            assert!(status.success() || is_etcd(), "member {member} exited with {status}");
        }
        cluster.start_all();
    }
}

/// Requests a leadership transfer, and ignores failures: the target may be unable to take over.
pub(super) fn try_transfer_leadership(cluster: &Cluster, target: usize) {
    let Some(status) = cluster.status(target) else { return };
    let mut leader = cluster.client(cluster.newest_leader()).with_timeout(Duration::from_secs(2));
    let request = json!({"targetID": status.id.to_string()});
    let _ = leader.call("/v3/maintenance/transfer-leadership", &request);
}

/// Kills a member, and writes so much that it will need a snapshot to catch up.
pub(super) fn kill_and_overflow_log(cluster: &mut Cluster, member: usize) {
    cluster.kill(member);

    let value = [b'.'; 32 << 10];
    let mut leader = cluster.client(cluster.newest_leader());
    for write in 0..LOG_OVERFLOW_BYTES / value.len() {
        let key = format!("filler/{}", write % FILLER_KEYS);
        leader.retry(TIMEOUT, |client| client.put(key.as_bytes(), &value));
    }
}

/// Kills a member, and replaces it with a new member that has an empty disk.
pub(super) fn kill_and_replace(cluster: &mut Cluster, member: usize, role: JoinAs) {
    let old_id = cluster.id(member);
    cluster.kill(member);
    // The removal is itself a Raft write. If the killed member was the leader, the others must
    // first elect a new leader.
    wait_for_write(&cluster.addresses_but(member));

    remove(cluster, member, old_id);
    rejoin(cluster, member, old_id, role);
}

/// Removes a running member, which must then exit on its own, and adds it again with an empty disk.
pub(super) fn remove_and_rejoin(cluster: &mut Cluster, member: usize, role: JoinAs) {
    let old_id = cluster.id(member);
    remove(cluster, member, old_id);
    cluster.server_mut(member).wait_for_exit();

    rejoin(cluster, member, old_id, role);
}

fn remove(cluster: &Cluster, member: usize, id: u64) {
    change_membership(cluster, member, "remove", &json!({"ID": id.to_string()}), ALREADY_REMOVED);
}

/// Wipes a removed member, adds it again as in etcd's guide, and waits until it is a healthy voter.
fn rejoin(cluster: &mut Cluster, member: usize, old_id: u64, role: JoinAs) {
    cluster.wipe(member);
    let is_learner = role == JoinAs::Learner;
    let request = json!({"peerURLs": [cluster.peer_url(member)], "isLearner": is_learner});
    change_membership(cluster, member, "add", &request, ALREADY_ADDED);

    let initial_cluster = cluster.all();
    cluster.configure(member, &initial_cluster, &[JOIN_EXISTING]);
    cluster.spawn(member);
    let new_id = cluster.id(member);
    assert_ne!(new_id, old_id, "member {member} rejoined with its old id");

    if is_learner {
        let request = json!({"ID": new_id.to_string()});
        // A promotion is rejected until the learner has caught up, so this may retry.
        change_membership(cluster, member, "promote", &request, ALREADY_PROMOTED);
    }
    cluster.start_all();
}

/// Sends a request about `member` to each of the other members in turn, until it succeeds.
///
/// An attempt may succeed although its response is lost. The next attempt then fails with the error
/// `already_done`, which counts as success.
fn change_membership(
    cluster: &Cluster,
    member: usize,
    action: &str,
    request: &Value,
    already_done: &str,
) {
    let path = format!("/v3/cluster/member/{action}");
    let mut addresses = cluster.addresses_but(member).into_iter().cycle();

    wait::until_ok(TIMEOUT, || {
        let address = addresses.next().unwrap();
        match Client::new(address).with_timeout(Duration::from_secs(10)).call(&path, request) {
            Ok(_) => Ok(()),
            Err(CallError::Rejected { message, .. }) if message.ends_with(already_done) => Ok(()),
            Err(error) => Err(format!("{path}: {error:?}")),
        }
    });
}
