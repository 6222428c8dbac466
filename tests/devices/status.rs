//! Tests the line in which `solder status` counts the cluster's devices by their health.

use test_support::program::skip_on_etcd;
use test_support::{Cluster, golden, wait};

use super::fixture::{output, restart_with_config, wait_for_state};

/// Waits until the totals on `m0` contain `part`, and returns their line.
fn wait_for_totals(cluster: &Cluster, part: &str) -> String {
    wait::until_ok(wait::TIMEOUT, || {
        let status = cluster.cli(0).run("status").stdout;
        match status.lines().find(|line| line.starts_with("2 devices: ")) {
            Some(totals) if totals.contains(part) => Ok(totals.to_owned()),
            _ => Err(status),
        }
    })
}

#[test]
fn without_a_quorum_the_devices_of_online_boards_are_unknown() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(4);
    let config = format!("gpio = 'simulated'\n{}", output("lamp", 17));
    for member in [1, 2] {
        restart_with_config(&mut cluster, member, &config);
        wait_for_state(&cluster, &format!("m{member}/lamp"), "off");
    }
    golden::assert_message("all online", &wait_for_totals(&cluster, "2 devices: good"));

    // m1 stays online, but cannot report its lamp without a quorum.
    cluster.kill("m2");
    cluster.kill("m3");

    golden::assert_message("no quorum", &wait_for_totals(&cluster, ", 1 unknown"));
}
