//! Tests that guards hold through crashes and renames, and against concurrent clients.
//!
//! A *guard* keeps an output off. It is either a limit (`gpio limit --while CONDITION`) or the
//! command `off --keep`. Boards also record their guards on disk, so that `solder fail-safe` can
//! respect them after the server has exited.

mod fail_safe;
mod left_on;
mod pigpio;
mod renames;
mod stale_sensors;
mod units;

use test_support::{Cluster, Process, require};

use super::fixture::{
    install_recording_relay, output_config, restart_with_config, run_fail_safe_with_flags,
    start_cluster, wait_for_state,
};

/// Returns a config with simulated outputs on GPIO10, GPIO11 and so on. The line identifies an
/// output, so another name at the same position is a rename.
fn outputs_config(names: &[&str]) -> String {
    let mut config = "gpio = 'simulated'\n".to_owned();
    for (line, name) in (10..).zip(names) {
        config += &output_config(name, line);
    }
    config
}

/// Starts a board with the program `$DIR/relay NAME LEVEL`, which appends to the file `relay.NAME`.
fn start_with_relay(config: &str) -> Cluster {
    require::solder();
    let mut cluster = Cluster::with_voters(1);
    install_recording_relay(cluster.server(0));
    restart_with_config(&mut cluster, 0, config);
    cluster
}

fn wait_until_off(cluster: &Cluster, names: &[&str]) {
    for name in names {
        wait_for_state(cluster, &format!("m0/{name}"), "off");
    }
}

/// Returns the guards that `m0` has recorded on disk, one per line: `limit NAME` or `off NAME`.
fn recorded_guards(cluster: &Cluster) -> String {
    run_fail_safe_with_flags(cluster.server(0), "--list-guards")
}

#[test]
#[ignore = "slow"]
fn concurrent_clients_all_add_their_conditions_to_a_limit() {
    let others = ["a", "b", "c", "d", "e", "f"];
    let names = [["pump"].as_slice(), &others].concat();
    let cluster = start_cluster(1, &outputs_config(&names));
    wait_until_off(&cluster, &names);

    let add_condition =
        |name| cluster.cli(0).spawn(format!("gpio limit m0/pump --while 'm0/{name} off'"));
    let clients: Vec<Process> = others.iter().map(add_condition).collect();
    for client in clients {
        let output = client.wait();
        assert!(output.is_success(), "{output:?}");
    }

    let limit = cluster.value(0, "devices/m0/pump/limit").unwrap();
    assert_eq!(limit.matches("while").count(), others.len(), "{limit}");
}
