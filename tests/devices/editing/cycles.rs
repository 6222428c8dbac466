//! Automations can form a cycle, in which an output affects itself. The commands must reject a
//! cycle only if it would oscillate.
//!
//! `gpio wire A B` makes the output B follow the device A. `gpio limit B --while CONDITION` keeps B
//! off unless the condition holds. `THERMOSTAT` lets the sensor `temp` switch the heater.

use test_support::assert_contains;

use super::{THERMOSTAT, assert_rejected, start_board};

#[test]
#[ignore = "slow"]
fn rejects_cycles_in_which_an_output_undoes_its_own_change() {
    let board = start_board();

    // The heater would switch the fan on, and the fan would switch the heater off.
    board.cli.ok("gpio wire house/heater house/fan");
    assert_rejected(&board, "gpio wire house/fan house/heater");
    assert_rejected(&board, "gpio limit house/heater --while 'house/fan off'");
    assert_rejected(&board, &format!("{THERMOSTAT} --while 'house/fan off'"));

    // Editing a wire can close the cycle too.
    board.cli.ok("gpio limit house/heater --while 'house/lamp on'");
    board.cli.ok("gpio wire house/fan house/lamp");
    assert_rejected(&board, "gpio wire house/fan house/lamp --invert");
}

/// These limits form cycles too, but cannot oscillate: the first output that comes on only keeps
/// the others off.
#[test]
#[ignore = "slow"]
fn accepts_outputs_that_exclude_each_other() {
    let board = start_board();
    let outputs = ["house/heater", "house/lamp", "house/fan"];
    for output in outputs {
        for other in outputs {
            if other != output {
                board.cli.ok(format!("gpio limit {output} --while '{other} off'"));
            }
        }
    }

    assert_eq!(board.cli.json("gpio set house/fan on")["state"], "on");

    board.assert_blocked_by_limit("house/lamp", "house/fan off");
}

/// In a lockout, an output switches another output that then keeps the first one off. `within 10m`
/// keeps the fan on for ten minutes, and `--set on` only ever switches it on.
#[test]
#[ignore = "slow"]
fn accepts_lockouts_and_edits_of_stored_cycles() {
    let board = start_board();
    let thermostat = "gpio rule house/heater warm";
    board.cli.ok(format!("{thermostat} --while 'temp below 5 until 6' --while 'fan off'"));

    // These cycles cannot oscillate quickly, because the fan stays on after the heater stops.
    board.cli.ok("gpio rule house/fan overrun --while 'heater on within 10m'");
    board.cli.ok("gpio wire house/heater house/fan --set on");

    // Writing the key bypasses the check. The rules in that cycle must remain editable.
    board.cli.ok("put devices/house/fan/wire/house/heater follow");
    for edit in ["--while 'temp below 7 until 8' --while 'fan off'", "--pause", "--resume"] {
        let stdout = board.cli.ok(format!("{thermostat} {edit}"));
        assert_contains(&stdout, "below 7 (until it rises to 8) and house/fan is off");
    }
}
