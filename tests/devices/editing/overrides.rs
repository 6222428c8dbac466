//! Tests `gpio set` on outputs that have automations. Such a command *overrides* a rule such as
//! `THERMOSTAT`, by which the sensor switches the heater. It cannot override a *limit*, which keeps an
//! output off unless a condition holds.
//!
//! The board `house` has the outputs `heater`, `lamp` and `fan`. It is noon, the input `window` is
//! off, and the sensor `temp` reads 22 degrees. `assert_prints` and `assert_rejected` run a
//! command, and compare its output with the golden file.

use serde_json::Value;
use test_support::{assert_contains, golden};

use super::{THERMOSTAT, assert_prints, assert_rejected, run, start_board};

#[test]
#[ignore = "slow"]
fn one_failing_output_does_not_stop_the_others() {
    let board = start_board();

    // An unknown name is rejected before any output is switched.
    assert_contains(&board.cli.fails("gpio set house/lamp house/typo on"), "typo");
    assert_eq!(board.cli.ok("gpio get house/lamp"), "off\n");

    // The window is off, so this limit blocks the heater. The command fails, but switches the lamp.
    assert_prints(&board, "gpio limit house/heater --while 'house/window on'");
    assert_rejected(&board, "gpio set house/heater house/lamp on");
    assert_eq!(board.cli.ok("gpio get house/lamp"), "on\n");

    // Two names for the same output toggle it only once.
    assert_prints(&board, "gpio set house/lamp house/GPIO18 toggle");
    assert_eq!(board.cli.ok("gpio get house/lamp"), "off\n");

    // A flag may come before the level.
    assert_prints(&board, "gpio set house/lamp --for 1h on");
}

#[test]
#[ignore = "slow"]
fn commands_report_when_their_override_ends() {
    let board = start_board();
    board.cli.ok(THERMOSTAT);
    board.wait_for_state("house/heater", "on");

    let plain = run(&board, "gpio set house/heater off");
    golden::assert_message("no flags", &without_timestamps(&plain));
    // It is a few seconds after noon.
    assert_contains(&run(&board, "gpio set house/heater off --for 3h"), "T15:0");
    // `--keep` lasts until the next command, and `auto` returns the output to its rules.
    assert_prints(&board, "gpio set house/heater off --keep");
    assert_prints(&board, "gpio set house/heater auto");
    assert_rejected(&board, "gpio set house/heater toggle --keep");

    let response = board.http("PUT", "/devices/house/heater?keep", "off");
    let response: Value = serde_json::from_str(response.text()).unwrap();
    assert_eq!(response["control"]["decided_by"], "override");
    // `keep` and `for` give the override two different ends.
    assert_eq!(board.http("PUT", "/devices/house/heater?keep&for=1h", "off").status, 400);
}

/// Replaces each word like `2026-01-31T12:00:00+01:00`.
fn without_timestamps(text: &str) -> String {
    let is_timestamp = |word: &str| word.starts_with("20") && word.contains('T');
    let words = text.split(' ').map(|word| if is_timestamp(word) { "<time>" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_error_for_a_mistyped_level_lists_auto() {
    let board = start_board();

    assert_rejected(&board, "gpio set house/lamp atuo");
}
