//! Tests editing and inspecting the automations of an output, through the CLI and HTTP. This file
//! has the board that all of these tests start, with simulated GPIO lines and a fake thermometer.
//!
//! A *wire* makes one device switch an output. A *limit* keeps an output off unless its conditions
//! hold.

mod cycles;
mod limits;
mod modes;
mod named_rules;
mod overrides;
mod repeats;
mod rules;
mod suspects;

use test_support::golden;

use super::commands::without_delay_note;
use super::fixture::server::{DeviceServer, NOON};

const CONFIG: &str = r#"
bcrypt-cost = 4
[devices.temp]
sensor = "28-0316a2790dd1"
[devices.window]
line = "GPIO5"
[devices.heater]
line = "GPIO17"
direction = "output"
[devices.lamp]
line = "GPIO18"
direction = "output"
[devices.fan]
virtual = true # This output has no hardware.
"#;

const THERMOSTAT: &str = "gpio rule house/heater warm --while 'house/temp below 25 until 26'";
/// The same as a threshold, which no command creates.
const THRESHOLD: &str = "put devices/house/heater/wire/house/temp 'below 25 until 26'";
const WINDOW_LIMIT: &str = "gpio limit house/heater --while 'house/window off'";
const LIMIT_KEY: &str = "devices/house/heater/limit";

/// Starts a board at noon, with the window closed ("off") and a temperature of 22.
fn start_board() -> DeviceServer {
    let board = DeviceServer::start("house", CONFIG, NOON);
    board.wait_for_state("house/temp", "22");
    board
}

/// Runs a command that must succeed. Returns its output, followed by its warnings and notes.
#[track_caller]
fn run(board: &DeviceServer, command: &str) -> String {
    let output = board.cli.run(command);
    assert!(output.is_success(), "{output:?}");
    without_delay_note(&output.stdout) + &output.stderr
}

/// Asserts that a command succeeds, and prints what the caller's golden file has.
#[track_caller]
fn assert_prints(board: &DeviceServer, command: &str) {
    golden::assert_message(command, &run(board, command));
}

/// Asserts that a command fails with the error in the caller's golden file.
#[track_caller]
fn assert_rejected(board: &DeviceServer, command: &str) {
    let output = board.cli.run(command);
    assert!(!output.is_success(), "{output:?}");
    golden::assert_message(command, &output.stderr);
}
