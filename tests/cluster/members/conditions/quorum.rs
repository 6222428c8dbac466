//! Conditions for offline members, a lost quorum, and the effects of `--force-new-cluster`.
//!
//! A *condition* is a problem that a board reports in `solder status`, identified by a code.
//! `ConditionFixture::start(code, subject)` starts the members `m0` to `m2`, with `m1` as the
//! leader, and names the condition that the test is about. `expect_reported` waits until the status
//! and the metrics of `m0` show that condition, and `expect_cleared` waits until they do not.
//! `run_suggested_command` runs the command that the condition gives as its fix. `restart` restarts
//! a member with additional flags.
//!
//! After `--force-new-cluster`, the *forced* cluster is the member that got the flag, and the *old*
//! cluster is the other members. They are *split* if both have a quorum, so that both accept
//! writes.

use test_support::program::skip_on_etcd;
use test_support::{Cluster, wait};

use super::ConditionFixture;
use crate::cluster::helpers::JOIN_EXISTING;

/// Makes a member leave the cluster, and become the only member of a new cluster with the same
/// data.
const FORCE_FLAG: &str = "--force-new-cluster";
const FORCE_VARIABLE: &str = "SOLDER_FORCE_NEW_CLUSTER";

/// Restarts member 0 with the environment variable that is equivalent to `FORCE_FLAG`.
fn restart_with_force_variable(fixture: &mut ConditionFixture, value: &str) {
    fixture.cluster.set_env(0, FORCE_VARIABLE, value);
    fixture.restart(0, &[]);
}

/// Wipes `member`, and adds it as a voter to the single-member cluster of `founder`.
fn rejoin(cluster: &mut Cluster, member: usize, founder: usize) {
    cluster.kill(member);
    cluster.wipe(member);
    let is_learner = false;
    cluster.add_member(founder, member, is_learner);
    cluster.spawn_with_members(member, &[founder, member], &[JOIN_EXISTING]);
    cluster.wait_until_serving(member);
}

#[test]
fn reports_an_offline_board() {
    let Some(mut fixture) = ConditionFixture::start("board-offline", "m2") else { return };

    fixture.cluster.kill(2);
    let condition = fixture.expect_reported();

    fixture.run_suggested_command(&condition, "solder member remove");
    fixture.expect_cleared();
}

#[test]
fn reports_a_lost_quorum() {
    let Some(mut fixture) = ConditionFixture::start("no-quorum", "cluster") else { return };

    fixture.cluster.kill(1);
    fixture.cluster.kill(2);
    fixture.expect_reported();

    fixture.cluster.spawn(1);
    fixture.expect_cleared();
}

/// The command creates this condition itself, so there is no metric for it.
#[test]
fn reports_a_stopped_server() {
    let Some(mut fixture) = ConditionFixture::start("server-down", "cluster") else { return };

    fixture.cluster.kill(0);
    fixture.wait_for_condition();
    assert_eq!(fixture.cluster.cli(0).run("status").code, Some(1));

    fixture.cluster.start_all();
    fixture.expect_cleared();
}

#[test]
fn old_cluster_reports_a_split() {
    let Some(mut fixture) = ConditionFixture::start("cluster-split", "cluster") else { return };

    fixture.restart(2, &[FORCE_FLAG]);
    let condition = fixture.expect_reported();

    fixture.run_suggested_command(&condition, "solder member remove");
    fixture.expect_cleared();
}

/// The split ends when the old cluster, members 1 and 2, stops running.
#[test]
fn forced_cluster_reports_a_split() {
    let Some(mut fixture) = ConditionFixture::start("cluster-split", "cluster") else { return };

    fixture.restart(0, &[FORCE_FLAG]);
    fixture.expect_reported();

    fixture.cluster.kill(1);
    fixture.cluster.kill(2);
    fixture.expect_cleared();
}

#[test]
fn old_member_without_a_quorum_reports_that_its_cluster_was_replaced() {
    let Some(mut fixture) = ConditionFixture::start("cluster-replaced", "cluster") else { return };

    fixture.cluster.kill(1);
    fixture.restart(2, &[FORCE_FLAG]);
    fixture.expect_reported();

    // The old member 0 joins the forced cluster of member 2.
    rejoin(&mut fixture.cluster, 0, 2);
    fixture.expect_cleared();
}

/// Member 2 alone has no quorum in the old cluster, so this is not a split.
#[test]
fn forced_cluster_reports_an_old_member_that_is_still_online() {
    let Some(mut fixture) = ConditionFixture::start("old-board-online", "cluster") else { return };

    fixture.cluster.kill(1);
    fixture.restart(0, &[FORCE_FLAG]);
    fixture.expect_reported();

    fixture.cluster.kill(2);
    fixture.expect_cleared();
}

#[test]
fn reports_a_leftover_force_variable() {
    let Some(mut fixture) = ConditionFixture::start("force-new-cluster-set", "m0") else { return };

    restart_with_force_variable(&mut fixture, "true");
    fixture.expect_reported();

    restart_with_force_variable(&mut fixture, "false");
    fixture.expect_cleared();
}

/// A restart must not evict the members that have joined since the variable was set.
#[test]
fn leftover_force_variable_takes_effect_only_once() {
    let Some(mut fixture) = ConditionFixture::start("force-new-cluster-set", "m0") else { return };
    fixture.cluster.kill(1);
    fixture.cluster.kill(2);
    restart_with_force_variable(&mut fixture, "true");
    rejoin(&mut fixture.cluster, 1, 0);

    fixture.restart(0, &[]);
    wait::until("both members are listed", || {
        fixture.cluster.member_ids(0).keys().eq(["m0", "m1"])
    });

    // After a start without the variable, it takes effect again.
    restart_with_force_variable(&mut fixture, "false");
    restart_with_force_variable(&mut fixture, "true");
    assert_eq!(Vec::from_iter(fixture.cluster.member_ids(0).into_keys()), ["m0"]);
}

/// The leader keeps its quorum, so the follower must not report that an election is under way.
#[test]
fn follower_reports_that_it_cannot_reach_the_leader() {
    if skip_on_etcd() {
        return;
    }
    let Some(cluster) = Cluster::in_namespaces(3) else { return };
    let cluster = cluster.bootstrap();
    let leader = cluster.leader();
    let follower = cluster.follower();

    cluster.net().cut_both(leader, follower);
    cluster.server(follower).wait_for_condition("leader-unreachable");

    cluster.net().heal_all();
    wait::until("the condition clears", || {
        cluster.server(follower).conditions("leader-unreachable").is_empty()
    });
}
