//! Tests editing and inspecting the *wires* that switch an output. With `--while`, a wire applies
//! only while a condition holds. `THERMOSTAT` and `THRESHOLD` let the sensor switch the heater.
//!
//! The board `house` has the outputs `heater`, `lamp` and `fan`. It is noon, the input `window` is
//! off, and the sensor `temp` reads 22 degrees. `assert_prints` and `assert_rejected` run a
//! command, and compare its output with the golden file.

use test_support::{assert_contains, golden, wait};

use super::{
    THERMOSTAT, THRESHOLD, WINDOW_LIMIT, assert_prints, assert_rejected, run, start_board,
};
use crate::devices::fixture::server::DeviceServer;

#[test]
#[ignore = "slow"]
fn editing_a_wire_keeps_its_conditions_unless_new_ones_are_given() {
    let board = start_board();
    assert_prints(&board, "gpio wire fan heater --while 'house/WINDOW off'");

    let inverted = "gpio wire fan heater --invert";
    assert_prints(&board, inverted);

    // Replacing a condition prints a note about the old condition.
    assert_prints(&board, &format!("{inverted} --while 22:00-06:00"));
    assert_prints(&board, &format!("{inverted} --no-while"));
}

#[test]
#[ignore = "slow"]
fn a_short_name_must_be_unique() {
    let board = start_board();
    assert_prints(&board, "gpio wire window lamp --toggle");
    board.cli.ok(WINDOW_LIMIT);
    assert_prints(&board, "gpio automations remove limit heater");

    // Fake a second board with the same devices.
    board.cli.ok(["put", "devices/shed", &board.board_record("house").to_string()]);
    assert_rejected(&board, "gpio set lamp on");
}

#[test]
#[ignore = "slow"]
fn only_related_commands_mention_a_wire_from_a_missing_device() {
    let board = start_board();
    board.cli.ok("put devices/house/lamp/wire/house/ghost toggle");

    // The list of automations shows the wire's input in any case, so look for the note itself.
    let note = "house has no device ghost. Add the device again";
    for related in ["gpio list", "gpio automations", "gpio set house/lamp on"] {
        assert_contains(&run(&board, related), note);
    }

    for unrelated in [
        "gpio set house/fan on",
        "gpio get house/fan",
        "gpio why house/fan",
        THERMOSTAT,
        WINDOW_LIMIT,
    ] {
        let printed = run(&board, unrelated);
        assert!(!printed.contains("ghost"), "{unrelated}: {printed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_wire_to_a_removed_output_can_be_removed_in_any_letter_case() {
    let board = start_board();
    board.cli.ok("put devices/house/Ghost/wire/house/window toggle");

    let printed = run(&board, "gpio wire house/window house/ghost --remove");

    assert!(!printed.contains("gpio set"), "a removed output cannot be switched: {printed}");
    assert_eq!(board.cli.ok("get devices/house/Ghost/ --prefix"), "");
}

#[test]
#[ignore = "slow"]
fn commands_check_both_ends_of_wires_between_boards() {
    let board = start_board();
    // Fake a second board, whose keys sort between the list and the devices of `house`.
    board.cli.ok(["put", "devices/house-2", &board.board_record("house").to_string()]);
    board.cli.ok("put devices/house/lamp/wire/house-2/window toggle");
    board.cli.ok("put devices/house/fan/wire/house-2/ghost toggle");
    board.cli.ok("put devices/house-2/ghost/wire/house/window toggle");

    let printed = run(&board, "gpio set house/lamp on");
    assert!(!printed.contains("does nothing"), "{printed}");

    for command in ["gpio set house/fan on", "gpio set HOUSE/fan on", "gpio press house/window"] {
        assert_contains(&run(&board, command), "house-2 has no device ghost");
    }
}

#[test]
#[ignore = "slow"]
fn why_explains_unknown_inputs_of_rules() {
    let board = start_board();
    board.cli.ok(THRESHOLD);
    board.cli.ok("gpio wire house/window house/lamp --while 'house/temp below 5 until 6'");

    board.cli.ok("put devices/house/fan/wire/house/ghost 'above 25 until 24'");
    golden::assert_message("missing input", &wait_for_note(&board, "house/fan", "house/ghost"));

    board.set_temperature("garbage");
    board.wait_for_output(
        "gpio why house/heater",
        "is off: threshold on house/temp: house/temp is unknown",
    );
    golden::assert_message("failed input", &wait_for_note(&board, "house/heater", "house/temp"));
    golden::assert_message("failed condition", &wait_for_note(&board, "house/lamp", "house/temp"));
}

/// Waits until `gpio why` has a note about `input`, and returns the note.
fn wait_for_note(board: &DeviceServer, output: &str, input: &str) -> String {
    let start = format!("Note: {input} ");
    wait::until_ok(wait::TIMEOUT, || {
        let why = run(board, &format!("gpio why {output}"));
        let note = why.lines().find(|line| line.contains(&start)).map(str::to_owned);
        note.ok_or(why)
    })
}
