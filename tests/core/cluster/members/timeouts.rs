//! Each board profile (`--board`) has the Raft timeouts for one Raspberry Pi model. A cluster uses
//! the timeouts of its slowest voter, unless an operator has set them. A voter for which they are
//! too short reports that in `solder status`.

use serde_json::json;
use test_support::{Cluster, assert_contains, require, wait};

use crate::cluster::helpers::requests::post;

struct Timeouts {
    heartbeat_ms: u64,
    election_ms: u64,
}

const PI_5: Timeouts = Timeouts { heartbeat_ms: 100, election_ms: 1000 };
const PI_ZERO: Timeouts = Timeouts { heartbeat_ms: 500, election_ms: 5000 };

impl Timeouts {
    /// Returns the command that sets these timeouts.
    fn set_command(&self) -> String {
        let Timeouts { heartbeat_ms, election_ms } = self;
        format!("cluster set --heartbeat-interval {heartbeat_ms} --election-timeout {election_ms}")
    }
}

#[track_caller]
fn wait_until_all_use(cluster: &Cluster, timeouts: &Timeouts) {
    for address in cluster.addresses() {
        wait::until("the member uses the timeouts", || {
            let settings = post(address, "/v3/cluster/settings", &json!({})).json;
            settings["heartbeatInterval"] == timeouts.heartbeat_ms
                && settings["electionTimeout"] == timeouts.election_ms
        });
    }
}

/// Adds a member with this profile. With `--voters=3`, the second and third members become voters
/// together.
fn join_with_profile(cluster: &mut Cluster, profile: &str) -> usize {
    cluster.flags.push(format!("--board={profile}"));
    let (member, _) = cluster.join_learner();
    cluster.flags.pop();
    member
}

/// Waits until the member reports that the cluster's timeouts are too short for its profile, and
/// checks that its fix is the command that sets `timeouts`.
#[track_caller]
fn assert_suggests(cluster: &Cluster, member: usize, timeouts: &Timeouts) {
    let condition = cluster.server(member).wait_for_condition("timeouts-below-profile");
    let command = format!("`solder {}`", timeouts.set_command());
    assert_contains(condition["fix"].as_str().unwrap(), &command);
}

#[test]
#[ignore = "slow"]
fn slow_board_raises_the_timeouts_once_it_votes() {
    require::solder();
    let mut cluster = Cluster::single_member(&["--board=rpi-5", "--voters=3"]);

    let pi_zero = join_with_profile(&mut cluster, "rpi-zero-w");
    wait::until("the learner serves reads", || cluster.can_read(pi_zero));
    // The Pi Zero is only a learner, so its profile does not count yet.
    wait_until_all_use(&cluster, &PI_5);

    join_with_profile(&mut cluster, "rpi-4b");
    wait_until_all_use(&cluster, &PI_ZERO);
    assert!(cluster.server(pi_zero).conditions("timeouts-below-profile").is_empty());

    // An operator may set shorter timeouts than a voter needs. That voter then reports a condition.
    cluster.cli(0).ok(PI_5.set_command());
    assert_suggests(&cluster, pi_zero, &PI_ZERO);

    // The operator's choice lasts, even if the slow board replays the entries from before it.
    cluster.kill(pi_zero);
    cluster.spawn(pi_zero);
    cluster.wait_until_serving(pi_zero);
    assert_suggests(&cluster, pi_zero, &PI_ZERO);
    wait_until_all_use(&cluster, &PI_5);
}

/// This also covers a cluster that an older version created, which stores its timeouts in the same
/// way.
#[test]
#[ignore = "slow"]
fn keeps_timeouts_that_the_founder_set_with_flags() {
    require::solder();
    // The flag equals the timeout of `PI_5`, and counts as an operator's choice.
    let mut cluster = Cluster::single_member(&["--election-timeout=1000", "--voters=3"]);

    let pi_zero = join_with_profile(&mut cluster, "rpi-zero-w");
    join_with_profile(&mut cluster, "rpi-5");

    assert_suggests(&cluster, pi_zero, &PI_ZERO);
    wait_until_all_use(&cluster, &PI_5);
}
