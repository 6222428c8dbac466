//! Tests the conditions (problems and notices) that `solder status` reports about the outputs of a
//! single board.
//!
//! *Rules* switch an output: they are schedules, and wires from inputs or sensors. An *override* is
//! a manual command that takes precedence over the rules. A *limit* keeps an output off unless its
//! requirement holds.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;
use test_support::wait::{self, TIMEOUT};
use test_support::{assert_contains, golden};

use super::fixture::server::{DeviceServer, NOON};

/// Both thermometers start at 22 degrees. `set_temperature` changes `floor`.
const CONFIG: &str = r#"
[devices.floor]
sensor = "28-0316a2790dd1"
[devices.room]
sensor = "28-0316a2790dd2"
[devices.heater]
line = "GPIO17"
direction = "output"
[devices.pump]
line = "GPIO18"
longest-on = "1s"
"#;

fn start_board() -> DeviceServer {
    DeviceServer::start("hall", CONFIG, NOON)
}

fn conditions(board: &DeviceServer) -> Vec<Value> {
    // The command's exit status is not 0 if there is a problem.
    let status = board.cli.run("status -w json").json();
    status["conditions"].as_array().unwrap().clone()
}

/// Waits for a condition with this severity, code and subject, and returns it.
#[track_caller]
fn wait_for_condition(board: &DeviceServer, severity: &str, code: &str, subject: &str) -> Value {
    wait::until_ok(TIMEOUT, || {
        let all = conditions(board);
        let found = all.iter().find(|condition| {
            condition["severity"] == severity
                && condition["code"] == code
                && condition["subject"] == subject
        });
        found.cloned().ok_or(all)
    })
}

#[track_caller]
fn wait_until_cleared(board: &DeviceServer, code: &str) {
    wait::until(&format!("{code} is cleared"), || {
        conditions(board).iter().all(|condition| condition["code"] != code)
    });
}

#[test]
#[ignore = "slow"]
fn an_output_is_blocked_after_longest_on_until_its_rule_turns_it_off() {
    let board = start_board();

    // This rule is on from below 25 degrees until 26, and so for longer than `longest-on`. The pump
    // then stays off (is blocked) until the rule changes to off, or until the command `auto`.
    board.cli.ok("gpio rule hall/pump control --while 'hall/floor below 25 until 26'");
    let blocked = wait_for_condition(&board, "warning", "output-blocked", "hall/pump");
    assert_contains(&blocked.to_string(), "`solder gpio set hall/pump auto`");

    // 30 degrees is above 26, so the rule changes to off.
    board.set_temperature("30");
    wait_until_cleared(&board, "output-blocked");
}

#[test]
#[ignore = "slow"]
fn an_unknown_or_broken_limit_is_reported_but_a_tripped_limit_is_not() {
    let board = start_board();
    board.cli.ok("gpio rule hall/heater control --while 'hall/room below 25 until 26'");
    board.cli.ok("put devices/hall/heater/limit 'hall/floor below 28 until 30'");

    board.set_temperature("unreadable");
    wait_for_condition(&board, "warning", "limit-unknown", "hall/heater");

    // The requirement is now false. That "trips" the limit, which is normal operation.
    board.set_temperature("40");
    for code in ["limit-unknown", "limit-broken"] {
        wait_until_cleared(&board, code);
    }

    board.cli.ok("put devices/hall/heater/limit nonsense");
    wait_for_condition(&board, "error", "limit-broken", "hall/heater");
}

#[test]
#[ignore = "slow"]
fn overrides_and_uncombined_rules_are_notices() {
    let board = start_board();
    board.cli.ok("put devices/hall/heater/wire/hall/room 'below 25 until 26'");
    board.cli.ok("put devices/hall/heater/wire/hall/floor 'below 25 until 26'");
    // `off keep` overrides the rules until the next command.
    board.cli.ok("put devices/hall/heater/set 'off keep'");
    wait_for_condition(&board, "info", "output-overridden", "hall/heater");
    wait_for_condition(&board, "info", "rules-not-combined", "hall/heater");

    // Choose how the two rules are merged: the heater is on if any rule wants it on.
    board.cli.ok("put devices/hall/heater/combine any");
    wait_until_cleared(&board, "rules-not-combined");

    // `auto` ends the override.
    board.cli.ok("put devices/hall/heater/set auto");
    wait_until_cleared(&board, "output-overridden");
}

#[test]
#[ignore = "slow"]
fn the_rules_of_a_missing_output_are_reported() {
    let board = start_board();

    for output in ["hall/removed", "attic/lamp"] {
        board.cli.ok(format!("put devices/{output}/schedule '18:00 to 23:00'"));
        wait_for_condition(&board, "warning", "automation-broken", output);
    }
}

#[test]
#[ignore = "slow"]
fn invalid_schedules_are_reported() {
    // The first cannot be parsed, and the second depends on a device that does not exist.
    for schedule in ["at dusk", "1 to 2 while attic/door on"] {
        let board = start_board();

        board.cli.ok(["put", "devices/hall/heater/schedule", schedule]);

        let broken = wait_for_condition(&board, "warning", "automation-broken", "hall/heater");
        golden::assert_message(schedule, broken["details"].as_str().unwrap());
    }
}

#[test]
#[ignore = "slow"]
fn an_alert_program_is_reported_until_it_can_run() {
    let config = "on-alert = '$DIR/notify'";
    let board = DeviceServer::start("hall", config, NOON);
    let program = board.server.path("notify");
    let details = || {
        let condition = wait_for_condition(&board, "warning", "alert-failed", "hall");
        condition["details"].as_str().unwrap().to_owned()
    };

    let missing = details();
    golden::assert_message("missing", &missing);

    fs::write(&program, "#!/bin/sh\n").unwrap();
    wait::until("the server has found the file", || details() != missing);
    golden::assert_message("not executable", &details());

    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    wait_until_cleared(&board, "alert-failed");
}

#[test]
fn the_fix_names_a_broken_rule_or_a_number_without_a_value() {
    let number = "virtual = true\nmin = 5\nmax = 30";
    let config =
        format!("{CONFIG}[devices.target]\n{number}\n[devices.soil]\n{number}\nmax-age = '1s'");
    let board = DeviceServer::start("hall", &config, NOON);
    let assert_reported = |severity, code, subject| {
        let condition = wait_for_condition(&board, severity, code, subject);
        let [details, fix] = ["details", "fix"].map(|field| condition[field].as_str().unwrap());
        golden::assert_message(subject, &format!("{details}\n{fix}"));
    };

    for (output, rule) in [
        ("hall/heater", "on while hall/room below hall/missing"),
        ("hall/pump", "40% while 06:00 to 07:00"),
        ("attic/lamp", "on while 06:00 to 07:00"),
        ("hall/removed", "on while 06:00 to 07:00"),
    ] {
        board.cli.ok(["put", &format!("devices/{output}/rule/day"), rule]);
        assert_reported("warning", "automation-broken", output);
    }
    assert_reported("error", "device-failed", "hall/target");
    assert_reported("error", "device-failed", "hall/soil");
}
