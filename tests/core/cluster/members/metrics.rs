//! The metrics that show offline members and a lost quorum. The members are called `m0`, `m1` and
//! so on.
//!
//! Every voter exports the status of the whole cluster as `solder_cluster_*`. A *condition* is a
//! problem that `solder status` reports. `solder_cluster_condition` has a series for each, and
//! `solder_cluster_conditions` (plural) counts them by severity.

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::require;
use test_support::wait::until;

use crate::cluster::helpers::metrics::{Metrics, wait_for_metric};
use crate::cluster::helpers::requests::{elements, get};

/// Returns how often the member with index `member` has failed to send to the member with ID `to`.
fn send_failures(cluster: &Cluster, member: usize, to: u64) -> f64 {
    let series = format!("etcd_network_peer_sent_failures_total{{To=\"{to:x}\"}}");
    Metrics::scrape(cluster, member).value(&series).unwrap()
}

/// Waits for two more failures, which shows that the counter keeps rising.
#[track_caller]
fn wait_for_send_failures(cluster: &Cluster, member: usize, to: u64) {
    let before = send_failures(cluster, member, to);
    until("the send failures rise", || send_failures(cluster, member, to) >= before + 2.0);
}

#[test]
#[ignore = "slow"]
fn every_voter_reports_a_dead_learner_until_it_is_removed() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let (learner, id) = cluster.join_learner();
    until("the learner has published its name", || cluster.member_ids(0).contains_key("m3"));
    wait_for_metric(&cluster, 0, r#"solder_cluster_boards{state="offline"}"#, 0.0);
    // A learner does not export the cluster's status.
    assert_eq!(
        Metrics::scrape(&cluster, learner).lines_starting_with("solder_cluster_"),
        Vec::<&str>::new()
    );

    cluster.kill(learner);

    let offline =
        r#"solder_cluster_condition{code="board-offline",severity="warning",subject="m3"}"#;
    let state = format!(
        r#"solder_cluster_board_state{{board="m3",id="{id:x}",role="learner",state="offline"}}"#
    );
    for voter in 0..3 {
        let metrics = wait_for_metric(&cluster, voter, offline, 1.0);
        assert_eq!(metrics.value(&state), Some(1.0), "{metrics:?}");
    }
    // Spare voters are those that may still fail before writes stop. A learner does not count.
    wait_for_metric(&cluster, 0, "solder_cluster_spare_voters", 1.0);
    wait_for_send_failures(&cluster, cluster.leader_among(&[0, 1, 2]), id);

    cluster.call(0, "/v3/cluster/member/remove", &json!({ "ID": id.to_string() }));
    until("the learner's series disappear", || {
        !Metrics::scrape(&cluster, 0).text.contains("\"m3\"")
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_counts_send_failures_to_a_dead_voter() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let [leader, follower, dead] = [0, 1, 2];
    cluster.move_leader_to(leader);
    let id = cluster.id(dead);

    cluster.kill(dead);

    wait_for_send_failures(&cluster, follower, id);
    wait_for_metric(&cluster, follower, "solder_cluster_spare_voters", 0.0);
}

#[test]
#[ignore = "slow"]
fn reports_a_lost_quorum_while_the_other_voters_are_frozen() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    // Member 0 is then a follower that loses its leader.
    cluster.move_leader_to(1);

    cluster.pause(1);
    cluster.pause(2);

    let no_quorum =
        r#"solder_cluster_condition{code="no-quorum",severity="error",subject="cluster"}"#;
    wait_for_metric(&cluster, 0, no_quorum, 1.0);
    // A negative value means that the quorum is lost. Here it lacks one voter.
    wait_for_metric(&cluster, 0, "solder_cluster_spare_voters", -1.0);
    // Even without a quorum, the endpoint for Prometheus's service discovery lists all boards.
    let targets = get(cluster.address(0), "/prometheus/boards").ok();
    assert_eq!(elements(&targets).len(), 3, "{targets}");

    cluster.spawn_or_resume_all();
    wait_for_metric(&cluster, 0, r#"solder_cluster_conditions{severity="error"}"#, 0.0);
}
