//! What a limit knows about its devices, whether they are on its own board or on another.

use solder_control::device::controller::{Role, SensorSpec};
use solder_control::device::{Bias, Level, OutputRules, Priority};

use super::pair::{HALL, Pair, SHED, calendar, unix_s};
use super::world::s;

/// The hall has a running pump, a float switch that is off, and a floor at 27 degrees. A heater on
/// the board `at` has this limit.
fn start(at: usize, limit: &str) -> Pair {
    let floor = SensorSpec {
        unit: String::new(),
        interval: s(10),
        time_limit: s(10),
        min_change: 2.0,
        retries: 0,
        is_program: false,
    };
    let devices = vec![
        (HALL, "pump", Role::Program(OutputRules::default())),
        (HALL, "float", Role::Input(Bias::AsIs)),
        (HALL, "floor", Role::Sensor(floor)),
        (at, "heater", Role::Output(OutputRules::default())),
    ];

    let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
    pair.values.insert("floor".into(), 27.0);
    pair.start(HALL);
    pair.start(SHED);
    pair.command(HALL, "pump", "on");
    pair.put(if at == HALL { "hall/heater/limit" } else { "shed/heater/limit" }, limit);
    pair
}

#[test]
fn a_failed_program_trips_a_limit() {
    for at in [HALL, SHED] {
        let mut pair = start(at, "hall/pump on");
        pair.command(at, "heater", "on");

        pair.broken = Some("pump");
        pair.command(HALL, "pump", "on");
        assert!(!pair.is_on("heater"), "board {at}");
    }
}

#[test]
fn a_change_below_the_deadband_trips_a_limit() {
    for at in [HALL, SHED] {
        let mut pair = start(at, "hall/floor below 28 until 30");
        pair.command(at, "heater", "on");

        for (value, published, is_on) in
            [(29.5, "29.5", true), (29.9, "29.5", true), (30.0, "30", false)]
        {
            pair.values.insert("floor".into(), value);
            pair.wait(s(10));
            assert_eq!(pair.report("hall/floor").state, published);
            assert_eq!(pair.is_on("heater"), is_on, "board {at} at {value}");
        }
    }
}

#[test]
fn a_pigpio_write_trips_a_remote_limit_immediately() {
    let mut pair = start(HALL, "hall/float off");
    let heater = pair.boards[HALL].devices["heater"].clone();
    pair.with(SHED, |controller, now| controller.add(now, "fan", heater));
    pair.put("shed/fan/limit", "hall/heater off");
    pair.command(SHED, "fan", "on");
    pair.wait(s(5));

    pair.with(HALL, |controller, now| controller.write_pin(now, "heater", Level::ON).unwrap());
    assert!(!pair.is_on("fan"));
}

#[test]
fn a_press_that_has_ended_does_not_clear_a_limit() {
    let mut pair = start(SHED, "hall/float on");
    pair.put("shed/heater/schedule", "11:00 to 13:00");

    pair.with(HALL, |controller, now| controller.input_changed(now, "float", false, 2));
    pair.wait(s(5));
    assert_eq!(pair.starts["heater"], 0);
}

#[test]
fn a_trip_within_one_batch_of_reports_cancels_a_manual_on() {
    let mut pair = start(SHED, "hall/float off");
    pair.command(SHED, "heater", "on");

    pair.boards[SHED].is_connected = false;
    for is_on in [true, false] {
        pair.set_input(HALL, "float", is_on);
        pair.wait(s(1));
    }
    pair.connect(SHED, true);
    assert!(!pair.is_on("heater"));

    let control = pair.report("shed/heater").control.expect("a priority table");
    let row = control.row(Priority::Command).expect("the last command");
    assert_eq!(row.reason, "a limit cancelled the last command");
}

#[test]
fn a_new_remote_condition_cancels_a_manual_on_only_if_it_is_false() {
    for (limit, is_on) in [("hall/float off", true), ("hall/float on", false)] {
        let mut pair = start(SHED, "hall/pump on");
        pair.command(SHED, "heater", "on");

        pair.boards[SHED].has_lost_keys = true;
        pair.put("shed/heater/limit", limit);
        assert!(!pair.is_on("heater"), "the float switch has not been read yet");

        let rows = Vec::from_iter(pair.store.rows.values().cloned());
        pair.with(SHED, |controller, now| controller.synced(now, &rows));
        pair.delete("shed/heater/limit");
        assert_eq!(pair.is_on("heater"), is_on, "{limit}");
    }
}
