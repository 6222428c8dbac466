//! Tests timed commands and pulses, and what happens to timed outputs when their server stops.
//!
//! The cluster has three boards. The outputs are on `m0`, and a relay script records each level
//! that they are set to. The first level is "off", at startup. An output is *timed* after
//! `on --for`, or if its config has `longest-on`. After the server has exited, systemd runs
//! `solder fail-safe` to switch such outputs off.

use std::fs;

use serde_json::json;
use test_support::program::write_script;
use test_support::{Cli, Cluster, Server, assert_contains, assert_fields, golden, require, wait};

use super::fixture::{
    install_recording_relay, read_lines, recorded_levels, restart_with_config, run_fail_safe,
    set_config, wait_for_state, wait_until_timer_is_recorded,
};

const CONFIG: &str = "
[devices.lamp]
command = '$DIR/relay lamp'

[devices.pump]
command = '$DIR/relay pump'

[devices.valve]
command = '$DIR/relay valve'
longest-on = '1h'

[devices.door]
command = '$DIR/relay door'
pulse = '50ms'
run-at-startup = false
";

fn start_cluster() -> Cluster {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    install_recording_relay(cluster.server(0));
    restart_with_config(&mut cluster, 0, CONFIG);
    for output in ["m0/lamp", "m0/pump", "m0/valve", "m0/door"] {
        wait_for_state(&cluster, output, "off");
    }

    // m1 also receives commands, and looks up their devices in its own store.
    cluster.wait_until_serving(1);
    cluster
}

/// Returns the levels that an output was set to, separated by spaces.
fn level_history(cluster: &Cluster, output: &str) -> String {
    recorded_levels(cluster.server(0), output).join(" ")
}

/// Switches on the lamp, which has no timer, and the valve and the pump, which each have one.
fn switch_outputs_on(cluster: &Cluster) {
    let cli = cluster.cli(0);
    cli.ok("gpio set m0/lamp on");
    cli.ok("gpio set m0/valve on");

    let pump = cli.json("gpio set m0/pump on --for 1h");
    assert_fields(&pump, &json!({"state": "on", "duration_ms": 3_600_000}));
    wait_for_state(cluster, "m0/pump", "on");
}

/// A stopped server cannot end a timer, so the timed outputs must be off.
#[track_caller]
fn assert_only_timed_outputs_are_off(cluster: &Cluster) {
    assert_eq!(level_history(cluster, "lamp"), "off on");
    assert_eq!(level_history(cluster, "pump"), "off on off");
    assert_eq!(level_history(cluster, "valve"), "off on off");
}

/// At startup, the board sets each output once: the lamp to its last level, and the pump to off.
#[track_caller]
fn assert_restart_restores_only_the_lamp(cluster: &mut Cluster) {
    cluster.spawn(0);
    wait::until("the programs have run at startup", || {
        level_history(cluster, "lamp") != "off on" && level_history(cluster, "pump") != "off on off"
    });

    assert_eq!(level_history(cluster, "lamp"), "off on on");
    assert_eq!(level_history(cluster, "pump"), "off on off off");
    assert_eq!(level_history(cluster, "door"), "", "the door's program runs only for pulses");
}

#[test]
#[ignore = "slow"]
fn timed_commands_and_pulses_work_from_any_board() {
    let cluster = start_cluster();

    // The recorded levels accumulate, so the second round adds "on off" to those of the first.
    for (member, pump_levels) in [(0, "off on off"), (1, "off on off on off")] {
        let cli = cluster.cli(member);
        assert_eq!(cli.json("gpio pulse m0/door")["pulsed"], true);

        let pump = cli.json("gpio set m0/pump on --for 100ms");
        assert_fields(&pump, &json!({"state": "on", "duration_ms": 100}));
        wait::until("the pump is off again", || level_history(&cluster, "pump") == pump_levels);

        let lamp = cli.json("gpio set m0/lamp off --for 1s");
        assert_fields(&lamp, &json!({"state": "off", "duration_ms": 1000, "then": "stays off"}));

        // The valve's `longest-on` is one hour.
        assert_contains(&cli.ok("gpio set m0/valve on --for 2h"), "on for at most 1h");
        assert_eq!(cli.json("gpio set m0/valve on --for 2h")["duration_ms"], 3_600_000);
        assert_contains(&cli.ok("gpio set m0/valve on --for 10m"), "on for 10m");
        cli.wait_for("gpio history m0/valve", |history| history.contains("solder gpio"));

        // The lamp has no configured pulse length, so the error suggests a flag.
        assert_contains(&cli.run("gpio pulse m0/lamp").stderr, "--for");
        golden::assert_message("timed toggle", &cli.run("gpio set m0/pump toggle --for 1s").stderr);
    }

    // Only the device's own board accepts a short name.
    assert_eq!(cluster.cli(0).json("gpio set valve off")["device"], "m0/valve");
    assert_contains(&cluster.cli(1).run("gpio set valve on").stderr, "write m0/valve");

    // "off" does not pulse the door.
    assert_ne!(cluster.cli(0).json("gpio set m0/door off --for 1s")["pulsed"], true);
    // These are the two pulses from the loop, one from each board.
    assert_eq!(level_history(&cluster, "door"), "on off on off");
}

#[test]
#[ignore = "slow"]
fn a_clean_stop_switches_off_only_timed_outputs() {
    let mut cluster = start_cluster();
    switch_outputs_on(&cluster);

    // systemd also runs `fail-safe` after a clean stop. It must not switch anything a second time.
    cluster.stop(0);
    run_fail_safe(cluster.server(0));

    assert_only_timed_outputs_are_off(&cluster);
    assert_restart_restores_only_the_lamp(&mut cluster);
}

#[test]
#[ignore = "slow"]
fn after_a_crash_fail_safe_switches_off_only_timed_outputs() {
    let mut cluster = start_cluster();
    switch_outputs_on(&cluster);
    // `fail-safe` learns of the pump's timer from a state file, so the server must have written
    // that file before the crash. The valve's maximum on time is in the config.
    wait_until_timer_is_recorded(cluster.server(0), "pump");

    cluster.kill(0);
    run_fail_safe(cluster.server(0));

    assert_only_timed_outputs_are_off(&cluster);
    assert_restart_restores_only_the_lamp(&mut cluster);
}

#[test]
fn after_a_kill_fail_safe_works_despite_a_typo_in_the_config_file() {
    assert_fail_safe_ignores_edit("[devices.valve\n");
}

#[test]
fn after_a_kill_fail_safe_drives_an_output_that_the_config_file_no_longer_has() {
    assert_fail_safe_ignores_edit("gpio = \"simulated\"\n");
}

fn assert_fail_safe_ignores_edit(edited_config: &str) {
    let mut server = Server::new().args("--name=shed");
    let runtime_dir = server.path("run/solder");
    fs::create_dir_all(&runtime_dir).unwrap();
    server.set_env("RUNTIME_DIRECTORY", runtime_dir.to_str().unwrap());
    install_recording_relay(&server);
    set_config(&mut server, CONFIG);
    server.start();
    server.cli().retry("gpio set shed/valve on");
    let config_file = server.path("solder.toml");
    fs::write(&config_file, edited_config).unwrap();

    server.kill();
    let cli = Cli::new().env("RUNTIME_DIRECTORY", &runtime_dir);
    cli.ok(["fail-safe", "--config-file", config_file.to_str().unwrap()]);

    assert_eq!(recorded_levels(&server, "valve").join(" "), "off on off");
}

#[test]
#[ignore = "slow"]
fn a_running_program_is_killed_with_the_server() {
    let mut cluster = start_cluster();

    // The new relay script starts a child, records the child's process ID, and hangs.
    let dir = cluster.dir(0);
    write_script(&dir.join("relay"), "#!/bin/sh\nsleep 600 &\necho $! >$0.pid\nwait\n");
    cluster.cli(0).ok("put devices/m0/lamp/set on");
    let child_pid = wait::until_ok(wait::TIMEOUT, || {
        read_lines(&dir.join("relay.pid")).pop().ok_or("the program has not started")
    });

    cluster.kill(0);

    wait::until("the child has exited", || {
        match fs::read_to_string(format!("/proc/{child_pid}/stat")) {
            Ok(stat) => stat.contains(") Z "), // A zombie.
            Err(_) => true,
        }
    });
}
