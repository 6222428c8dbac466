//! Tests how a member returns to the cluster after it has fallen far behind or lost its data.
//!
//! A `Workload` runs clients and watches during a scenario, and afterwards checks what they saw.

use test_support::assert_contains;

use super::availability::wait_for_write;
use super::operations::{self, JoinAs};
use super::workload::Workload;
use super::{FAST_ELECTIONS, start_cluster};

/// etcd's error for a member that starts without its data. `solder join` also matches this string.
const ERR_ALREADY_BOOTSTRAPPED: &str = "has already been bootstrapped";

#[test]
#[ignore = "needs root"]
fn lagging_member_catches_up_from_a_snapshot_under_load() {
    let mut cluster = start_cluster(3, &FAST_ELECTIONS);
    // The seeds in this file are arbitrary. They fix the clients' random choices.
    let seed = 1;
    let workload = Workload::new(&cluster, seed);

    workload.run_during(&mut cluster, |cluster| {
        for round in 1..=3 {
            let follower = cluster.all_but(cluster.newest_leader())[0];
            operations::kill_and_overflow_log(cluster, follower);
            cluster.start_all();

            // In the last round, the follower also crashes right after it has returned.
            if round == 3 {
                cluster.kill(follower);
                cluster.start_all();
            }
        }
    });

    workload.assert_consistent(&cluster);
}

/// The member has forgotten its votes, so it could vote twice in a term if it kept its id.
#[test]
#[ignore = "needs root"]
fn member_with_wiped_disk_cannot_rejoin_with_its_old_id() {
    let mut cluster = start_cluster(3, &FAST_ELECTIONS);
    let follower = cluster.all_but(cluster.newest_leader())[0];

    cluster.kill(follower);
    cluster.wipe(follower);
    cluster.spawn(follower);

    let status = cluster.server_mut(follower).wait_for_exit();
    assert!(!status.success(), "{status}");
    assert_contains(&cluster.log_tail(follower), ERR_ALREADY_BOOTSTRAPPED);
    wait_for_write(&cluster.addresses_but(follower));
}

#[test]
#[ignore = "needs root"]
fn every_member_can_be_replaced_under_load() {
    let mut cluster = start_cluster(3, &FAST_ELECTIONS);
    let seed = 4;
    let workload = Workload::new(&cluster, seed);

    workload.run_during(&mut cluster, |cluster| {
        operations::kill_and_replace(cluster, 0, JoinAs::Voter);
        operations::kill_and_replace(cluster, 1, JoinAs::Learner);
        operations::kill_and_replace(cluster, 2, JoinAs::Voter);
    });

    workload.assert_consistent(&cluster);
}
