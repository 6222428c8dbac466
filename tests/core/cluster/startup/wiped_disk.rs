//! A member that has lost its data must not return under its old ID. It has forgotten its votes, so
//! it could vote twice in one term.
//!
//! The *founder* is a member that created the cluster alone and then added the others.

use test_support::{Cluster, assert_contains, wait};

use super::{Via, add_learner, add_voter, remove_member, wait_for_members};
use crate::cluster::helpers::JOIN_EXISTING;
use crate::cluster::helpers::messages::assert_golden;

const ALL: [&str; 3] = ["a", "b", "c"];

/// The part of the exit message that is the same whichever member notices the data loss first.
const DIFFERENT_DATA: &str = "bootstrapped with different data";

/// Logged when a member disregards a peer that claims to know it with other data.
const PEER_IGNORED_LOG: &str = "ignoring member";

/// Starts `a` as a single-member cluster with one key, and then adds `b`.
fn grow_to_two(cluster: &mut Cluster) {
    cluster.spawn_with_members("a", &["a"], &[]);
    cluster.put("a", "key", "original");

    add_voter(cluster, "b", Via("a"));
    cluster.spawn_with_members("b", &["a", "b"], &[JOIN_EXISTING]);
    cluster.put("b", "two of two", "1");
    wait_for_members(cluster, &["a", "b"], Via("b"));
}

/// Grows a cluster from one member to three, as in etcd's guide.
fn grow_to_three(cluster: &mut Cluster) {
    grow_to_two(cluster);

    add_voter(cluster, "c", Via("a"));
    // `c` is a voter but has not started. The other two voters still form a quorum.
    cluster.put("a", "two of three", "1");
    cluster.spawn_with_members("c", &ALL, &[JOIN_EXISTING]);
    assert_eq!(cluster.value("c", "key").as_deref(), Some("original"));
    wait_for_members(cluster, &ALL, Via("c"));
}

/// Replaces the disk of the founder `a`. Its flags still describe a single-member cluster, so it
/// creates that cluster again without contacting anyone.
fn restart_founder_without_data(cluster: &mut Cluster) {
    cluster.kill("a");
    cluster.wipe("a");
    cluster.spawn_with_members("a", &["a"], &[]);
}

/// Waits until the member exits, and checks that its message gives the cause and the way back.
#[track_caller]
fn assert_exits_for_lost_data(cluster: &mut Cluster, name: &str) {
    let message = cluster.wait_for_exit_error(name);
    for part in [DIFFERENT_DATA, "`solder member remove", "--initial-cluster-state existing"] {
        assert_contains(&message, part);
    }
}

#[test]
#[ignore = "slow"]
fn running_members_reject_a_wiped_member_until_it_is_added_again() {
    let mut cluster = Cluster::named(&ALL).bootstrap();
    cluster.put("a", "key", "value");
    let id = cluster.member_ids("a")["c"];
    cluster.kill("c");
    cluster.wipe("c");

    for state in ["--initial-cluster-state=new", JOIN_EXISTING] {
        cluster.spawn_with_members("c", &ALL, &[state]);
        let message = cluster.wait_for_exit_error("c");
        assert_golden(state, &message);
        assert_contains(&message, &format!("{id:x}"));
        // The member checks with its peers before it creates any data.
        assert!(!cluster.data_dir("c").exists());
    }

    remove_member(&cluster, id, Via("a"));
    cluster.spawn_with_members("c", &ALL, &[]);
    assert_golden("removed", &cluster.wait_for_exit_error("c"));

    add_learner(&cluster, "c", Via("a"));
    cluster.spawn_with_members("c", &ALL, &[JOIN_EXISTING]);
    wait_for_members(&cluster, &ALL, Via("a"));
}

#[test]
#[ignore = "slow"]
fn wiped_member_that_starts_first_exits_when_its_peers_return() {
    let mut cluster = Cluster::named(&ALL).bootstrap();
    cluster.put("a", "key", "value");
    for member in ALL {
        cluster.kill(member);
    }
    cluster.wipe("c");

    // No peer is running, so `c` initializes itself as a member of a new cluster.
    cluster.spawn("c");
    wait::until("c is initialized", || cluster.data_dir("c").join("member.toml").exists());

    cluster.spawn("a");
    cluster.spawn("b");
    assert_exits_for_lost_data(&mut cluster, "c");
    assert_eq!(cluster.value("b", "key").as_deref(), Some("value"));
}

#[test]
#[ignore = "slow"]
fn wiped_founder_exits_when_the_members_that_it_added_contact_it() {
    let mut cluster = Cluster::named(&ALL);
    grow_to_three(&mut cluster);

    restart_founder_without_data(&mut cluster);
    assert_exits_for_lost_data(&mut cluster, "a");
    cluster.spawn("a");
    assert_exits_for_lost_data(&mut cluster, "a");
    cluster.put("c", "without the founder", "1");

    // The founder also exits if it has accepted writes while the others were stopped.
    cluster.stop("b");
    cluster.stop("c");
    restart_founder_without_data(&mut cluster);
    cluster.put("a", "key", "conflicting");
    cluster.spawn_with_members("b", &ALL, &[]);
    cluster.spawn_with_members("c", &ALL, &[]);
    assert_exits_for_lost_data(&mut cluster, "a");
    assert_eq!(cluster.value("b", "key").as_deref(), Some("original"));
    cluster.put("c", "without the founder", "2");

    // The steps in the message bring the founder back.
    remove_member(&cluster, cluster.member_ids("b")["a"], Via("b"));
    cluster.wipe("a");
    add_voter(&cluster, "a", Via("b"));
    cluster.spawn_with_members("a", &ALL, &[JOIN_EXISTING]);
    assert_eq!(cluster.value("a", "key").as_deref(), Some("original"));
}

/// A single peer may be wrong about an address or the cluster, so it must not stop a member that
/// has data to lose.
#[test]
#[ignore = "slow"]
fn wiped_founder_with_new_writes_ignores_a_peer_without_a_quorum() {
    let mut cluster = Cluster::named(&["a", "b"]);
    grow_to_two(&mut cluster);
    // After a kill, `b` would need a quorum to learn which entries of its WAL are committed.
    cluster.stop("b");

    restart_founder_without_data(&mut cluster);
    cluster.put("a", "key", "conflicting");
    cluster.spawn("b");

    cluster.wait_for_log("a", PEER_IGNORED_LOG);
    cluster.put("a", "more", "1");
    assert_eq!(cluster.value("a", "key").as_deref(), Some("conflicting"));

    // Without new writes, the founder has nothing to lose and exits.
    restart_founder_without_data(&mut cluster);
    assert_exits_for_lost_data(&mut cluster, "a");
}
