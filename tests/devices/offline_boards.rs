//! The status, the device list and limits agree on whether a board is offline.

use super::fixture::{
    input_config, output_config, read_key, restart_with_config, start_cluster, wait_for_state,
};

#[test]
#[ignore = "slow"]
fn values_of_a_dead_board_count_nowhere_although_its_keys_remain() {
    let tank = format!("gpio = 'simulated'\n{}", input_config("dry", 5));
    let house = format!("gpio = 'simulated'\n{}", output_config("pump", 17));
    let mut cluster = start_cluster(3, &house);

    // With the real TTL, the tank's keys outlive it by at least 40 seconds.
    cluster.server_mut(1).use_real_time();
    restart_with_config(&mut cluster, 1, &tank);
    wait_for_state(&cluster, "m0/pump", "off");
    wait_for_state(&cluster, "m1/dry", "off");

    let cli = cluster.cli(0);
    cli.wait_for("gpio get m1/dry", |state| state.trim() == "off");
    cli.ok("gpio limit m0/pump --while 'm1/dry off'");
    cli.ok("gpio set m0/pump on");

    cluster.kill(1);
    for member in [0, 2] {
        cluster.cli(member).wait_for("gpio list", |list| list.contains("m1 is offline"));
    }
    wait_for_state(&cluster, "m0/pump", "off");
    assert_eq!(read_key(&cluster, "devices/m1/dry"), "off");
    assert!(cli.ok("gpio why m0/pump").contains("m1 is offline"));

    cluster.spawn(1);
    cli.wait_for("gpio set m0/pump on", |reply| reply.contains("on"));
    wait_for_state(&cluster, "m0/pump", "on");
}
