//! Tests the line in which `solder status` counts the cluster's devices by their health.

use test_support::{Cluster, require, wait};

use super::fixture::{output_config, restart_with_config, wait_for_state};

/// Waits until the status on `m0` has this line.
#[track_caller]
fn wait_for_totals(cluster: &Cluster, expected: &str) {
    wait::until_ok(wait::TIMEOUT, || {
        let status = cluster.cli(0).run("status").stdout;
        if status.lines().any(|line| line == expected) { Ok(()) } else { Err(status) }
    });
}

#[test]
#[ignore = "slow"]
fn without_a_quorum_the_devices_of_online_boards_are_unknown() {
    require::solder();
    let mut cluster = Cluster::with_voters(4);
    let config = format!("gpio = 'simulated'\n{}", output_config("lamp", 17));
    for member in [1, 2] {
        restart_with_config(&mut cluster, member, &config);
        wait_for_state(&cluster, &format!("m{member}/lamp"), "off");
    }
    wait_for_totals(&cluster, "2 devices: good");

    // The two remaining voters of four are not a quorum. The lamp of m2 is then on an offline
    // board. m1 stays online, but cannot report its lamp without a quorum.
    cluster.kill("m2");
    cluster.kill("m3");

    wait_for_totals(&cluster, "2 devices: 1 on offline boards, 1 unknown");
}
