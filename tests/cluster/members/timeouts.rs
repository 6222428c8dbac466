//! The cluster's timeouts follow the voters' board profiles, unless an operator has set them.

use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;

use super::commands::ok;
use super::{post, until};

const PI_5: (u64, u64) = (100, 1000);
const PI_ZERO: (u64, u64) = (500, 5000);

/// Waits until every member runs with this heartbeat interval and election timeout.
fn all_use(cluster: &Cluster, (heartbeat, election): (u64, u64)) {
    for place in cluster.all() {
        until("the member uses the timeouts", || {
            let settings = post(cluster.address(place), "/v3/cluster/settings", "{}").1;
            settings["heartbeatInterval"] == heartbeat && settings["electionTimeout"] == election
        });
    }
}

/// Adds a learner with this profile to a cluster that has room for it as a voter.
fn join(cluster: &mut Cluster, profile: &str) -> usize {
    cluster.flags.push(format!("--board={profile}"));
    let (place, _) = cluster.join_learner();
    cluster.flags.pop();
    place
}

fn suggests_zero_timeouts(cluster: &Cluster, place: usize) {
    let condition = cluster.server(place).wait_for_condition("timeouts-below-profile");
    assert_eq!(
        condition["fix"],
        "run `solder cluster set --heartbeat-interval 500 --election-timeout 5000`"
    );
}

#[test]
fn a_slow_board_raises_the_timeouts_once_it_votes() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::single_member(&["--board=rpi-5", "--voters=3"]);
    let zero = join(&mut cluster, "rpi-zero-w");
    until("the learner serves", || cluster.can_read(zero));
    all_use(&cluster, PI_5);
    join(&mut cluster, "rpi-4b");
    all_use(&cluster, PI_ZERO);
    assert!(cluster.server(zero).conditions("timeouts-below-profile").is_empty());

    // An operator's choice lasts, even if the slow board replays the entries from before that
    // choice.
    ok(&cluster, &["cluster", "set", "--heartbeat-interval=100", "--election-timeout=1000"]);
    suggests_zero_timeouts(&cluster, zero);
    cluster.kill(zero);
    cluster.spawn(zero);
    cluster.wait_until_serving(zero);
    suggests_zero_timeouts(&cluster, zero);
    all_use(&cluster, PI_5);
}

/// The founder stores the same row as an older version, which has no automatic timeouts.
#[test]
fn timeouts_from_the_founders_flags_are_kept() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::single_member(&["--election-timeout=1000", "--voters=3"]);
    let zero = join(&mut cluster, "rpi-zero-w");
    join(&mut cluster, "rpi-5");
    suggests_zero_timeouts(&cluster, zero);
    all_use(&cluster, PI_5);
}
