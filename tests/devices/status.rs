//! Tests how `solder status` counts the cluster's devices, and what it says about alarms and about
//! lasting overrides.

use test_support::{Cli, Cluster, Server, assert_contains, require, wait};

use super::fixture::server::{DeviceServer, NOON};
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

#[test]
fn the_line_of_a_board_ends_with_its_state() {
    let server = Server::new().args("--name=hall").started();
    let status = server.cli().run("status").stdout;

    let line = status.lines().find(|line| line.starts_with("  hall")).expect(&status);
    assert!(line.ends_with("good") || line.ends_with("needs attention"), "{status}");
}

/// `freezer` stands for a sensor.
const PANTRY: &str = "[devices]
    alarm = { virtual = true, alert = true }
    freezer = { virtual = true, min = -40, max = 40, initial = -18, unit = '°C' }
    heater = { pwm = 'pwmchip0:0' }
    lamp = { virtual = true }";

fn start_pantry() -> DeviceServer {
    let board = DeviceServer::start("pantry", PANTRY, NOON);
    board.wait_for_state("pantry/freezer", "-18 °C");
    board.cli.ok("put devices/pantry/alarm/rule/warm 'on while pantry/freezer above -12'");
    board.wait_for_output("gpio why pantry/alarm", "-> 4 rules");
    board
}

/// Waits until the status contains `part`, and returns all of it.
#[track_caller]
fn wait_for_status(cli: &Cli, part: &str) -> String {
    wait::until_ok(wait::TIMEOUT, || {
        let status = cli.run("status").stdout;
        if status.contains(part) { Ok(status) } else { Err(status) }
    })
}

#[test]
fn warns_while_an_alarm_is_disarmed_even_without_a_cause() {
    let DeviceServer { cli, server: _server } = start_pantry();

    for flag in ["--keep", "--for 61m"] {
        cli.ok(format!("gpio set pantry/alarm off {flag}"));
        let status = wait_for_status(&cli, "warning [switch-disarmed] pantry/alarm");
        assert_contains(&status, "Needs attention: switch disarmed (pantry/alarm)");

        cli.ok("gpio set pantry/alarm off --for 1h");
        wait_for_status(&cli, "4 devices: good");
    }
}

#[test]
fn an_acknowledged_alarm_is_a_notice_with_its_reading() {
    let DeviceServer { cli, server: _server } = start_pantry();
    cli.ok("gpio set pantry/freezer -5");
    wait_for_status(&cli, "set by rule warm: pantry/freezer is -5 °C");

    cli.ok("gpio set pantry/alarm off");

    let status = wait_for_status(&cli, "info [output-overridden] pantry/alarm");
    assert_contains(&status, "its cause persists: pantry/freezer is -5 °C");
    assert_contains(&status, "alarm silenced (pantry/alarm)");
}

#[test]
fn an_alert_has_no_reading_that_the_token_may_not_read() {
    let board = start_pantry();
    board.cli.ok("gpio set pantry/freezer -5");
    wait_for_status(&board.cli, "pantry/freezer is -5 °C");

    let token = board.cli.json("access new guest --prefix devices/pantry/alarm/");
    let (_host, path) = token["url"].as_str().unwrap().split_once("/access/").unwrap();
    let url = format!("https://{}/access/{path}", board.server.address());
    let guest = board.server.cli().endpoint(&url);

    let status = wait_for_status(&guest, "[switch-alert] pantry/alarm");
    assert!(!status.contains("-5 °C"), "{status}");
}

#[test]
fn warns_while_keep_holds_a_thermostat_on() {
    let DeviceServer { cli, server: _server } = start_pantry();
    cli.ok("put devices/pantry/heater/rule/cold 'on while pantry/freezer below -30'");
    cli.ok("put devices/pantry/lamp/rule/alarm 'on while pantry/alarm on'");
    cli.ok("gpio set pantry/lamp on --keep");

    for (level, held) in [("on", "keeps it on"), ("40%", "keeps it at 40%")] {
        cli.ok(format!("gpio set pantry/heater {level} --keep"));
        let status = wait_for_status(&cli, held);
        assert_contains(&status, "Needs attention: thermostat overridden (pantry/heater).");
        assert_contains(&status, "pantry/freezer is -18 °C");

        cli.ok("gpio set pantry/heater on --for 2h");
        wait_for_status(&cli, "4 devices: good");
    }
}
