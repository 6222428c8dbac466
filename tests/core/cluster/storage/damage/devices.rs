//! A damaged board keeps its own devices under control. Its relays record every level.

use std::fs;

use test_support::{Cluster, Server, wait};

use super::fixture::{
    DAMAGED, NOTE, NOTE_KEY, card_of, hold_copies, start_cluster_with, wait_until_repaired,
};
use crate::cluster::helpers::wait_until_listening;
use crate::devices::fixture::{
    install_recording_relay, recorded_levels, restart, set_config, wait_for_state,
};

const CONFIG: &str = "
    bcrypt-cost = 4
    devices.temp = { sensor = '$DIR/temp', interval = '1s' }
    devices.heater = { command = '$DIR/relay heater', failsafe = 'off', failsafe-after = 'never' }
    devices.lamp = { command = '$DIR/relay lamp' }
    devices.fan = { command = '$DIR/relay fan' }
";
pub(super) const COLD: &str = "15";
pub(super) const WARM: &str = "25";
pub(super) const AS_ROOT: &str = "--user=root:secret";

fn start_with_devices() -> Cluster {
    let cluster = start_cluster_with(|cluster| {
        let server = cluster.server_mut(0);
        install_recording_relay(server);
        set_temperature(server, COLD);
        set_config(server, CONFIG);
    });
    wait_for_state(&cluster, "m0/heater", "off");
    cluster
}

pub(super) fn set_temperature(server: &Server, degrees: &str) {
    fs::write(server.path("temp.new"), degrees).unwrap();
    fs::rename(server.path("temp.new"), server.path("temp")).unwrap();
}

/// Returns the changes of a relay, from its first "on".
pub(super) fn switches(server: &Server, output: &str) -> Vec<String> {
    let mut levels = recorded_levels(server, output);
    levels.dedup();
    levels.into_iter().skip_while(|level| level == "off").collect()
}

#[track_caller]
pub(super) fn wait_for_heater(server: &Server, expected: &str) {
    wait::until(&format!("the heater is {expected}"), || {
        recorded_levels(server, "heater").pop().as_deref() == Some(expected)
    });
}

#[track_caller]
pub(super) fn cycle_thermostat(server: &Server) {
    for (degrees, level) in [(WARM, "off"), (COLD, "on")] {
        set_temperature(server, degrees);
        wait_for_heater(server, level);
    }
}

#[test]
#[ignore = "slow"]
fn a_thermostat_and_local_commands_work_throughout_a_repair() {
    let mut cluster = start_with_devices();
    let hold = hold_copies(&mut cluster, 0);
    restart(&mut cluster, 0);
    let cli = cluster.cli(0);
    cli.retry("gpio rule m0/heater control --while 'm0/temp below 20 until 21'");
    for output in ["m0/lamp", "m0/fan"] {
        cli.retry(["gpio", "set", output, "on"]);
        wait_for_state(&cluster, output, "on");
    }
    wait_for_heater(cluster.server(0), "on");

    // Without its peers, the board keeps the damaged database.
    cluster.kill(1);
    cluster.kill(2);
    card_of(&cluster, 0).flip_in_database(NOTE);
    assert!(!cli.run("defrag").is_success());
    cluster.server(0).wait_for_condition(DAMAGED);
    cycle_thermostat(cluster.server(0));
    cli.ok("gpio set m0/lamp off");
    assert!(!card_of(&cluster, 0).set_aside_database().exists());

    cluster.spawn_or_resume_all();
    hold.wait();
    cycle_thermostat(cluster.server(0));
    cli.ok("gpio set m0/fan off");

    // The copy still says that the lamp and the fan are on.
    hold.release();
    wait_until_repaired(&cluster, 0);
    cycle_thermostat(cluster.server(0));
    for output in ["lamp", "fan"] {
        wait_for_state(&cluster, &format!("m0/{output}"), "off");
        assert_eq!(switches(cluster.server(0), output), ["on", "off"], "{output}");
    }
    let three_cycles = ["on", "off", "on", "off", "on", "off", "on"];
    assert_eq!(switches(cluster.server(0), "heater"), three_cycles);
    cluster.cli(1).retry("gpio set m0/lamp on");
}

#[test]
#[ignore = "slow"]
fn losing_the_database_does_not_turn_authentication_off() {
    let mut cluster = start_with_devices();
    let cli = cluster.cli(0);
    cli.ok("user add root:secret");
    cli.ok("user grant-role root root");
    cli.ok("auth enable");
    let assert_login_is_required = || {
        cli.fails("gpio set m0/lamp on");
        cli.fails("gpio get m0/lamp");
        cli.fails(["get", NOTE_KEY, "--consistency=s"]);
    };

    for member in cluster.all() {
        cluster.stop(member);
    }
    fs::write(card_of(&cluster, 0).database(), "").unwrap();
    let hold = hold_copies(&mut cluster, 0);
    cluster.spawn(0);
    wait_until_listening(&cluster, 0);
    assert_login_is_required();

    // During the copy, the new database has no users yet.
    cluster.spawn_or_resume_all();
    hold.wait();
    assert_login_is_required();

    hold.release();
    cli.wait_for(["get", NOTE_KEY, AS_ROOT], |stdout| stdout.contains(NOTE));
    assert_login_is_required();
    assert!(switches(cluster.server(0), "lamp").is_empty());
    cli.retry(["gpio", "set", "m0/lamp", "on", AS_ROOT]);
}
