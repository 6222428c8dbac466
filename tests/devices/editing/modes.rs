//! Tests how new rules and wires combine with an output's other automations. It is noon, `window`
//! and `fan` are off, and `temp` reads 22.
//! `assert_rejected` compares an error with the golden file.

use serde_json::Value;

use super::{THRESHOLD, assert_rejected, start_board};
use crate::devices::fixture::server::DeviceServer;

const NEW_RULE: &str = "gpio rule heater main --while 'temp below 5 until 6'";

/// Writes one of the heater's keys.
fn store(board: &DeviceServer, suffix: &str, value: &str) {
    board.cli.ok(["put", &format!("devices/house/heater/{suffix}"), value]);
}

fn stored_mode(board: &DeviceServer) -> String {
    board.cli.ok("get devices/house/heater/combine --print-value-only").trim_end().to_owned()
}

/// Waits until the heater's wire from `input` wants this level, and returns the heater's state.
fn heater_once_wire_wants(board: &DeviceServer, input: &str, level: &str) -> Value {
    let parse = |json: &str| serde_json::from_str::<Value>(json).unwrap();
    let json = board.cli.wait_for("gpio get heater -w json", |json| {
        parse(json)["progress"][input]["wants"] == level
    });
    parse(&json)["state"].clone()
}

/// Switches `window` and `fan` on, and then `window` off.
fn release_one_of_two_inputs(board: &DeviceServer) {
    board.set_input("house/window", "on");
    board.cli.ok("gpio set fan on");
    heater_once_wire_wants(board, "house/window", "on");
    heater_once_wire_wants(board, "house/fan", "on");
    board.wait_for_state("house/heater", "on");

    board.set_input("house/window", "off");
}

#[test]
fn an_output_is_on_while_any_of_its_wires_wants_that() {
    let board = start_board();
    board.cli.ok("gpio wire window heater");
    board.cli.ok("gpio wire fan heater");

    release_one_of_two_inputs(&board);
    assert_eq!(heater_once_wire_wants(&board, "house/window", "off"), "on");

    board.cli.ok("gpio set fan off");
    board.wait_for_state("house/heater", "off");
}

#[test]
#[ignore = "slow"]
fn stored_wires_without_a_mode_keep_following_the_latest_change() {
    let board = start_board();
    store(&board, "wire/house/window", "follow");
    store(&board, "wire/house/fan", "follow");

    // A third wire would change that, but an edit and a button do not.
    assert_rejected(&board, "gpio wire lamp heater");
    for args in ["fan heater", "fan heater --pause", "fan heater --resume", "lamp heater --toggle"]
    {
        board.cli.ok(format!("gpio wire {args}"));
    }
    assert_eq!(stored_mode(&board), "");

    release_one_of_two_inputs(&board);
    board.wait_for_state("house/heater", "off");
}

#[test]
#[ignore = "slow"]
fn replacing_the_mode_all_never_switches_the_output_on() {
    let board = start_board();
    store(&board, "combine", "all");
    store(&board, "wire/house/temp", "below 20 until 21 min-on 5m if-unknown hold");
    store(&board, "schedule", "11:00 to 13:00; 18:00 to 22:00");

    assert_rejected(&board, NEW_RULE);

    // Follow the advice of the error.
    board.cli.ok("gpio set heater off --keep");
    board.cli.ok("gpio automations remove temp heater");
    board.cli.ok("gpio automations remove schedule heater");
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
    store(&board, "wire/house/window", "hold 2m debounce 1s");
    store(&board, "wire/house/fan", "hold 5m");
    board.cli.ok("gpio wire lamp heater --toggle");
    board.cli.ok(THRESHOLD);

    // The list leaves out the toggle wire, which is a button.
    assert_rejected(&board, NEW_RULE);
}

#[test]
#[ignore = "slow"]
fn the_mode_any_outlasts_the_named_rules() {
    let board = start_board();
    board.cli.ok(NEW_RULE);
    board.cli.ok(THRESHOLD);
    board.cli.ok("put devices/house/heater/schedule '01:00 to 02:00'");
    board.cli.ok("gpio rule heater main --remove");

    assert_eq!(stored_mode(&board), "any");
}
