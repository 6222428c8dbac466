//! Conditions for offline members, a lost quorum, and the effects of `--force-new-cluster`.
//!
//! A *condition* is a problem that `solder status` reports. Each test starts the members `m0` to
//! `m2`, with `m1` as the leader. It causes a fault, waits until `m0` reports the expected
//! condition, and then repairs the fault.
//!
//! The *forced* cluster is the member that got the flag, and the *old* cluster is the other
//! members. They are *split* if both have a quorum.

use test_support::{Cluster, require, wait};

use super::{ConditionFixture, Expected};
use crate::cluster::helpers::JOIN_EXISTING;

/// Makes a member leave the cluster, and become the only member of a new cluster with the same
/// data.
const FORCE_FLAG: &str = "--force-new-cluster";
const FORCE_VARIABLE: &str = "SOLDER_FORCE_NEW_CLUSTER";

/// Restarts `m0` with the environment variable that is equivalent to `FORCE_FLAG`.
fn restart_with_force_variable(fixture: &mut ConditionFixture, value: &str) {
    fixture.cluster.set_env("m0", FORCE_VARIABLE, value);
    fixture.restart_with_flags("m0", &[]);
}

/// Wipes `member`, and adds it as a voter to the single-member cluster of `founder`.
fn wipe_and_join(cluster: &mut Cluster, member: &str, founder: &str) {
    cluster.kill(member);
    cluster.wipe(member);
    let is_learner = false;
    cluster.add_member(founder, member, is_learner);
    cluster.spawn_with_members(member, &[founder, member], &[JOIN_EXISTING]);
    cluster.wait_until_serving(member);
}

#[test]
#[ignore = "slow"]
fn reports_an_offline_board() {
    let expected = Expected { code: "board-offline", subject: "m2" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.cluster.kill("m2");
    let condition = fixture.wait_until_in_status_and_metrics();

    fixture.run_suggested_command(&condition, "solder member remove");
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn reports_a_lost_quorum() {
    let expected = Expected { code: "no-quorum", subject: "cluster" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.cluster.kill("m1");
    fixture.cluster.kill("m2");
    fixture.wait_until_in_status_and_metrics();

    fixture.cluster.spawn("m1");
    fixture.wait_until_cleared();
}

/// The command creates this condition itself, so there is no metric for it.
#[test]
#[ignore = "slow"]
fn reports_a_stopped_server() {
    let expected = Expected { code: "server-down", subject: "cluster" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.cluster.kill("m0");
    fixture.wait_until_in_json_status();
    assert_eq!(fixture.cluster.cli("m0").run("status").code, Some(1));

    fixture.cluster.start_all();
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn old_cluster_reports_a_split() {
    let expected = Expected { code: "cluster-split", subject: "cluster" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.restart_with_flags("m2", &[FORCE_FLAG]);
    let condition = fixture.wait_until_in_status_and_metrics();

    fixture.run_suggested_command(&condition, "solder member remove");
    fixture.wait_until_cleared();
}

/// The split ends when the old cluster, `m1` and `m2`, stops running.
#[test]
#[ignore = "slow"]
fn forced_cluster_reports_a_split() {
    let expected = Expected { code: "cluster-split", subject: "cluster" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.restart_with_flags("m0", &[FORCE_FLAG]);
    fixture.wait_until_in_status_and_metrics();

    fixture.cluster.kill("m1");
    fixture.cluster.kill("m2");
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn old_member_without_a_quorum_reports_that_its_cluster_was_replaced() {
    let expected = Expected { code: "cluster-replaced", subject: "cluster" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.cluster.kill("m1");
    fixture.restart_with_flags("m2", &[FORCE_FLAG]);
    fixture.wait_until_in_status_and_metrics();

    wipe_and_join(&mut fixture.cluster, "m0", "m2");
    fixture.wait_until_cleared();
}

/// `m2` alone has no quorum in the old cluster, so this is not a split.
#[test]
#[ignore = "slow"]
fn forced_cluster_reports_an_old_member_that_is_still_online() {
    let expected = Expected { code: "old-board-online", subject: "cluster" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.cluster.kill("m1");
    fixture.restart_with_flags("m0", &[FORCE_FLAG]);
    let condition = fixture.wait_until_in_status_and_metrics();
    assert!(format!("{condition:?}").contains("clears 15 s after"), "{condition:?}");

    fixture.cluster.kill("m2");
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn reports_a_leftover_force_variable() {
    let expected = Expected { code: "force-new-cluster-set", subject: "m0" };
    let mut fixture = ConditionFixture::start(expected);

    restart_with_force_variable(&mut fixture, "true");
    fixture.wait_until_in_status_and_metrics();

    restart_with_force_variable(&mut fixture, "false");
    fixture.wait_until_cleared();
}

/// A restart must not evict the members that have joined since the variable was set.
#[test]
#[ignore = "slow"]
fn leftover_force_variable_takes_effect_only_once() {
    let expected = Expected { code: "force-new-cluster-set", subject: "m0" };
    let mut fixture = ConditionFixture::start(expected);
    fixture.cluster.kill("m1");
    fixture.cluster.kill("m2");
    restart_with_force_variable(&mut fixture, "true");
    wipe_and_join(&mut fixture.cluster, "m1", "m0");

    fixture.restart_with_flags("m0", &[]);
    wait::until("both members are listed", || {
        fixture.cluster.member_ids("m0").keys().eq(["m0", "m1"])
    });

    // After a start without the variable, it takes effect again.
    restart_with_force_variable(&mut fixture, "false");
    restart_with_force_variable(&mut fixture, "true");
    assert_eq!(Vec::from_iter(fixture.cluster.member_ids("m0").into_keys()), ["m0"]);
}

/// Only the link between the leader and one follower is cut. The follower first expects an
/// election (`no-leader`). Once that election is overdue, it must report the real cause instead.
#[test]
#[ignore = "needs root"]
fn follower_reports_that_it_cannot_reach_the_leader() {
    require::solder();
    let cluster = Cluster::in_namespaces(3);
    let cluster = cluster.bootstrap();
    let leader = cluster.leader();
    let follower = cluster.follower();

    cluster.net().cut_both(leader, follower);
    cluster.server(follower).wait_for_condition("leader-unreachable");
    for wrong_code in ["no-leader", "no-quorum"] {
        let conditions = cluster.server(follower).conditions(wrong_code);
        assert!(conditions.is_empty(), "{conditions:?}");
    }
    // The other two members still have a quorum.
    cluster.put(leader, "key", "value");

    cluster.net().heal_all();
    wait::until("the condition clears", || {
        cluster.server(follower).conditions("leader-unreachable").is_empty()
    });
}
