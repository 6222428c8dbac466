//! Tests that a server that keeps restarting stops switching its heater, and resumes it later.

use std::fs;

use rustix::process::Signal;
use test_support::{Server, require, wait};

use super::fixture::copying::CopyingBoard;
use super::fixture::{
    cut_power, install_recording_relay, recorded_levels, set_config, start_cluster, wait_for_state,
};

/// Any file with a constant, positive number will do as a sensor.
const SENSOR: &str = "[devices.temp]\nsensor = '/proc/sys/kernel/pid_max'\n";
const HEATER: &str = "[devices.heater]\nfailsafe = 'off'\nfailsafe-after = 'never'\n";
const RULE: &str = "gpio rule m0/heater control --while 'm0/temp above 2 until 1'";

fn wait_until_heating(server: &Server) {
    server.cli().wait_for("gpio get m0/heater", |state| state == "on\n");
}

#[test]
#[ignore = "slow"]
fn a_restart_loop_stops_switching_the_heater() {
    require::solder();
    let mut server = Server::new().args("--name=m0").env("SOLDER_TEST_SPEEDUP", "1");
    install_recording_relay(&server);
    set_config(&mut server, &format!("{SENSOR}{HEATER}command = '$DIR/relay heater'"));
    server.start();
    server.cli().wait_for("get devices/m0/heater", |state| state.contains("off"));
    server.cli().retry(RULE);
    wait_until_heating(&server);

    for signal in [Signal::TERM, Signal::KILL, Signal::SEGV] {
        server.signal(signal);
        server.wait_for_exit();
        server.start();
        wait_until_heating(&server);
    }

    fs::remove_file(server.path("relay.heater")).unwrap();
    cut_power(&mut server);
    server.start();
    wait::until("the status reports the hold", || {
        server.cli().run("status -w json").stdout.contains("output-blocked")
    });
    server.terminate();
    assert_eq!(recorded_levels(&server, "heater"), ["off"]);

    // The hold now lasts three seconds.
    server.set_env("SOLDER_TEST_SPEEDUP", "20");
    server.start();
    wait_until_heating(&server);
}

#[test]
#[ignore = "slow"]
fn a_board_that_starts_without_its_store_runs_its_rules() {
    let mut cluster =
        start_cluster(3, &format!("gpio = 'simulated'\n{SENSOR}{HEATER}line = 'GPIO5'"));
    wait_for_state(&cluster, "m0/heater", "off");
    cluster.cli(0).retry(RULE);
    let copy = cluster.server(0).data_dir().join("past/rules.json");
    wait::until("the rules are copied", || copy.exists());

    let copying = CopyingBoard::start(&mut cluster, 0);
    copying.restart(&mut cluster);

    cluster.cli(0).wait_for("gpio get m0/heater", |state| state == "on\n");
}
