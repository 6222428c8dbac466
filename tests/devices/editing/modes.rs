//! Tests `gpio rule` on outputs that have wires or a schedule. It is noon, `window` is off, and
//! `temp` reads 22. `assert_rejected` compares an error with the golden file.

use serde_json::Value;

use super::{THERMOSTAT, assert_rejected, start_board};

const NEW_RULE: &str = "gpio rule heater main --while 'temp below 5 until 6'";

#[test]
#[ignore = "slow"]
fn replacing_the_mode_all_never_switches_the_output_on() {
    let board = start_board();
    board.cli.ok("gpio combine heater all");
    board.cli.ok("gpio wire temp heater --below 20 --until 21 --min-on 5m --if-unknown hold");
    board.cli.ok("gpio schedule heater --from 11:00 --to 13:00");
    board.cli.ok("gpio schedule heater --from 18:00 --to 22:00");

    assert_rejected(&board, NEW_RULE);

    // Follow the advice of the error.
    board.cli.ok("gpio set heater off --keep");
    board.cli.ok("gpio wire temp heater --remove");
    board.cli.ok("gpio schedule heater --remove");
    board.cli.ok("gpio rule heater noon --while 'temp below 20 until 21' --while '11:00 to 13:00'");
    board.cli.ok(NEW_RULE);
    board.cli.ok("gpio set heater auto");

    // `presses` counts how often an output has come on.
    let info =
        board.wait_for_output("get devices/house/heater/info --print-value-only", "\"rule main\":");
    assert_eq!(serde_json::from_str::<Value>(&info).unwrap()["presses"], Value::Null);
    board.set_temperature("15");
    board.wait_for_state("house/heater", "on");
}

#[test]
#[ignore = "slow"]
fn a_named_rule_is_rejected_with_the_automations_that_depend_on_the_mode() {
    let board = start_board();
    board.cli.ok("gpio wire window heater --hold 2m --debounce 1s");
    board.cli.ok("gpio wire fan heater --hold 5m");
    board.cli.ok("gpio wire lamp heater --toggle");
    board.cli.ok(THERMOSTAT);

    // The list leaves out the toggle wire, which is a button.
    assert_rejected(&board, NEW_RULE);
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
