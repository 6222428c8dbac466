//! A *limit* keeps an output off unless its condition is known to be true. It *trips* when that is
//! no longer the case, which also cancels a manual "on".
//!
//! These tests check that a limit sees every change of its devices, even a change that is too
//! small or too short to be published in the usual way.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`, and `on_count` is how often
//! an output has gone on. Every test starts at noon. The pump is a *program*: its driver runs an
//! external command. Tests that loop over both boards cover a limit on a local device, and a limit
//! that reads another board's published reports.

use solder_device_logic::controller::{Role, SensorSpec};
use solder_device_logic::{Level, OutputRules, Priority};
use test_support::golden;

use super::{BoardPair, HALL, INPUT, SHED, plain_output, sensor_spec};
use crate::time::secs;

/// The hall has a running pump, a float switch that is off, and a floor sensor at 27 degrees.
/// `heater_board` has a heater with this limit.
fn setup_heater_with_limit(heater_board: usize, limit: &str) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "pump", Role::Program(OutputRules::default()));
    pair.add(HALL, "float", INPUT);
    pair.add(HALL, "floor", Role::Sensor(SensorSpec { min_change: 2.0, ..sensor_spec(secs(10)) }));
    pair.add(heater_board, "heater", plain_output());
    pair.set_reading("floor", 27.0);
    pair.start_both();

    pair.command(HALL, "pump", "on");
    let key = if heater_board == HALL { "hall/heater/limit" } else { "shed/heater/limit" };
    pair.put(key, limit);
    pair
}

#[test]
fn failed_program_trips_a_limit() {
    for board in [HALL, SHED] {
        let mut pair = setup_heater_with_limit(board, "hall/pump on");
        pair.command(board, "heater", "on");

        // The pump may still be on, but that is no longer certain.
        pair.hardware.broken_output = Some("pump");
        pair.command(HALL, "pump", "on");

        assert!(!pair.is_on("heater"), "board {board}");
    }
}

#[test]
fn change_smaller_than_min_change_reaches_the_older_forms_of_rules() {
    for (key, rule) in [
        ("shed/heater/wire/hall/floor", "below 27.5 until 28"),
        ("shed/heater/schedule", "11:00 to 13:00 while hall/floor below 27.5 until 28"),
    ] {
        let mut pair = setup_heater_with_limit(SHED, "hall/pump on");
        pair.put(key, rule);

        for (reading, is_on) in [(27.0, true), (28.0, false), (27.4, true)] {
            pair.set_reading("floor", reading);
            assert_eq!(pair.is_on_after("heater", secs(10)), is_on, "{rule} at {reading}");
        }
    }
}

#[test]
fn change_smaller_than_min_change_trips_a_limit() {
    for board in [HALL, SHED] {
        // The condition is true from below 28 degrees until the floor reaches 30 degrees.
        let mut pair = setup_heater_with_limit(board, "hall/floor below 28 until 30");
        pair.command(board, "heater", "on");

        // Only changes of two degrees are published, except for one that crosses the limit.
        for (reading, published, is_on) in
            [(29.5, "29.5", true), (29.9, "29.5", true), (30.0, "30", false)]
        {
            pair.set_reading("floor", reading);
            pair.wait(secs(10));
            assert_eq!(pair.report("hall/floor").state, published);
            assert_eq!(pair.is_on("heater"), is_on, "board {board} at {reading}");
        }
    }
}

#[test]
fn pigpio_write_trips_a_remote_limit_immediately() {
    let mut pair = setup_heater_with_limit(HALL, "hall/float off");
    // Give the running shed a fan, which is a plain output like the heater.
    let spec = pair.boards[HALL].devices["heater"].clone();
    pair.with_controller(SHED, |controller, now| controller.add(now, "fan", spec));
    pair.put("shed/fan/limit", "hall/heater off");
    pair.command(SHED, "fan", "on");
    pair.wait(secs(5));

    // A client of the pigpio protocol writes to the pin without a command.
    pair.with_controller(HALL, |controller, now| {
        controller.write_pin(now, "heater", Level::ON, "pigpio", 0)
    })
    .unwrap();

    assert!(!pair.is_on("fan"));
}

#[test]
fn press_that_has_already_ended_does_not_satisfy_a_limit() {
    let mut pair = setup_heater_with_limit(SHED, "hall/float on");
    pair.put("shed/heater/schedule", "11:00 to 13:00");

    // The driver reports two edges in one event: on, and off again.
    let is_on = false;
    let edge_count = 2;
    pair.with_controller(HALL, |controller, now| {
        controller.input_changed(now, "float", is_on, edge_count)
    });
    // The schedule wants the heater on, but the float is off again by the time anyone sees it.
    pair.wait(secs(5));

    assert_eq!(pair.on_count("heater"), 0);
}

#[test]
fn trip_within_one_batch_of_reports_cancels_a_manual_on() {
    let mut pair = setup_heater_with_limit(SHED, "hall/float off");
    pair.command(SHED, "heater", "on");

    // The shed keeps its quorum, but receives both edges of the press together.
    pair.boards[SHED].is_connected = false;
    pair.press(HALL, "float");
    pair.connect(SHED);

    // The limit is satisfied again, but it has tripped in between, which cancels the command.
    assert!(!pair.is_on("heater"));
    let explanation = pair.level_explanation("shed/heater");
    golden::assert_message("reason", &explanation.row(Priority::Command).unwrap().reason);
}

#[test]
fn new_remote_condition_cancels_a_manual_on_only_if_it_is_false() {
    for (new_limit, is_satisfied) in [("hall/float off", true), ("hall/float on", false)] {
        let mut pair = setup_heater_with_limit(SHED, "hall/pump on");
        pair.command(SHED, "heater", "on");

        // The heater is off until the shed has read the float switch.
        pair.boards[SHED].gets_no_snapshot = true;
        pair.put("shed/heater/limit", new_limit);
        assert!(!pair.is_on("heater"));

        // Deliver the snapshot that `gets_no_snapshot` has withheld.
        let snapshot = pair.store.snapshot();
        pair.with_controller(SHED, |controller, now| controller.synced(now, &snapshot));

        // Removing the limit shows whether the command has survived.
        pair.delete("shed/heater/limit");
        assert_eq!(pair.is_on("heater"), is_satisfied, "{new_limit}");
    }
}
