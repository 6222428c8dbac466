//! Tests `gpio rule` on outputs that have wires or a schedule. It is noon, `window` is off, and
//! `temp` reads 22. `assert_rejected` compares an error with the golden file.

use serde_json::Value;
use test_support::golden;

use super::{THERMOSTAT, assert_rejected, start_board};
use crate::devices::fixture::server::DeviceServer;

const NEW_RULE: &str = "gpio rule heater main --while 'temp below 5 until 6'";

/// Runs the commands that the rejection of `NEW_RULE` suggests, and then `NEW_RULE` again.
fn follow_advice(board: &DeviceServer) {
    let error = board.cli.fails(NEW_RULE);
    golden::assert_message("advice", &error);

    for command in error.lines().filter_map(|line| line.strip_prefix("  solder ")) {
        board.cli.ok(command);
    }
    board.cli.ok(NEW_RULE);
}

#[test]
#[ignore = "slow"]
fn replacing_the_mode_all_never_switches_the_output_on() {
    let board = start_board();
    board.cli.ok("gpio combine heater all");
    board.cli.ok("gpio wire temp heater --below 20 --until 21 --min-on 5m --if-unknown hold");
    board.cli.ok("gpio schedule heater --from 11:00 --to 13:00");
    board.cli.ok("gpio schedule heater --from 18:00 --to 22:00");

    follow_advice(&board);

    // `presses` counts how often an output has come on.
    let info =
        board.wait_for_output("get devices/house/heater/info --print-value-only", "\"rule main\":");
    assert_eq!(serde_json::from_str::<Value>(&info).unwrap()["presses"], Value::Null);
    board.set_temperature("15");
    board.wait_for_state("house/heater", "on");
}

#[test]
#[ignore = "slow"]
fn the_mode_latest_has_equivalent_rules_only_if_the_order_is_irrelevant() {
    let board = start_board();
    board.cli.ok("gpio wire window heater --hold 2m --debounce 1s");
    board.cli.ok("gpio wire fan heater --hold 5m");
    board.cli.ok(THERMOSTAT);
    assert_rejected(&board, NEW_RULE);

    board.cli.ok("gpio wire temp heater --pause");
    follow_advice(&board);
}

#[test]
#[ignore = "slow"]
fn the_mode_any_outlasts_the_named_rules() {
    let board = start_board();
    board.cli.ok(NEW_RULE);
    assert_eq!(board.cli.ok("gpio combine heater"), "any\n");
    assert_rejected(&board, "gpio combine heater all");

    board.cli.ok(THERMOSTAT);
    board.cli.ok("put devices/house/heater/schedule '01:00 to 02:00'");
    board.cli.ok("gpio automations remove combine heater");
    board.cli.ok("gpio rule heater main --remove");

    assert_eq!(board.cli.ok("gpio combine heater"), "any\n");
}
