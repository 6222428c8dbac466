//! Outputs with a schedule, such as `11:00 to 13:00`. Each period of a schedule is a *window*, and
//! `while` adds a condition. Every test starts at noon, unless it sets the clock.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`, and `on_count` is how often
//! an output has gone on. The key `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to
//! another device. `hold 30s` keeps the output on until 30 seconds after a button's release. A
//! *failsafe* forces a level while the board has no quorum. An *interlock* allows only one output
//! of a group to be on. The expected notes are in `schedules.golden`.

use solder_device_logic::controller::Role;
use solder_device_logic::{Interlock, Level, OutputRules};
use test_support::golden;

use super::{BoardPair, HALL, INPUT, SHED, failsafe, plain_output, sensor};
use crate::time::{HOUR, calendar, millis, secs, unix_s};

/// The shed has a switch, and a heater and a fan with these settings. The hall has a button.
fn setup(rules: OutputRules) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "button", INPUT);
    pair.add(SHED, "switch", INPUT);
    pair.add(SHED, "heater", Role::Output(rules.clone()));
    pair.add(SHED, "fan", Role::Output(rules));
    pair.start_both();
    pair
}

/// The settings of an output whose "on" is a short pulse, like that of a door opener.
fn momentary() -> OutputRules {
    OutputRules { pulse: Some(millis(500)), ..OutputRules::default() }
}

/// Presses the hall's button briefly, and waits for a minute.
fn tap_button(pair: &mut BoardPair) {
    pair.set_input(HALL, "button", Level::ON);
    pair.wait(millis(100));
    pair.set_input(HALL, "button", Level::OFF);
    pair.wait(secs(60));
}

#[test]
fn schedule_takes_over_when_a_hold_wire_ends() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/heater/schedule", "11:00 to 13:00");
    pair.put("shed/heater/wire/hall/button", "hold 30s");

    // Inside the window, the heater stays on without a gap.
    tap_button(&mut pair);
    assert!(pair.is_on("heater"));
    assert_eq!(pair.on_count("heater"), 1);

    // Outside the window, it is on only for the hold time.
    pair.wait(HOUR);
    tap_button(&mut pair);
    assert!(!pair.is_on("heater"));
    assert_eq!(pair.on_count("heater"), 2);
}

#[test]
fn schedule_does_not_end_a_failsafe() {
    let mut pair = setup(failsafe(Level::OFF, secs(30)));
    pair.put("shed/heater/schedule", "12:10 to 14:00");

    pair.disconnect(SHED);
    pair.wait(HOUR);
    assert_eq!(pair.on_count("heater"), 0);

    pair.connect(SHED);
    // The failsafe ends once the board has had a quorum for the same 30 seconds.
    assert!(pair.is_on_after("heater", secs(31)));
}

#[test]
fn off_ends_with_its_window_on_a_board_that_starts_without_a_clock() {
    for (downtime, is_on) in [(secs(600), false), (24 * HOUR, true)] {
        let mut pair = setup(OutputRules::default());
        pair.put("shed/heater/schedule", "11:00 to 13:00");
        pair.command(SHED, "heater", "off");
        pair.wait(secs(10));

        pair.cut_power(SHED);
        pair.wait(downtime);
        let clock = pair.wall_clock_start_s.take();
        pair.start(SHED);
        assert!(!pair.is_on_after("heater", secs(30)));

        pair.wall_clock_start_s = clock;
        pair.run_until_idle();
        assert_eq!(pair.is_on_after("heater", secs(30)), is_on, "{downtime:?}");
    }
}

#[test]
fn momentary_output_does_not_pulse_for_a_missed_start() {
    let mut pair = setup(momentary());
    let windows = "11:00 to 12:30; 13:00 to 13:30; 14:00 to 14:30; 15:00 to 15:30";
    pair.put("shed/heater/schedule", windows);

    // The first window was already open, so only the start at 13:00 causes a pulse.
    pair.wait(HOUR + secs(60));
    assert_eq!(pair.on_count("heater"), 1);

    // The board is off at 14:00, and the clock jumps past 15:00.
    pair.cut_power(SHED);
    pair.wait(HOUR);
    pair.start(SHED);
    pair.move_wall_clock_s(3600);
    assert_eq!(pair.on_count("heater"), 1);
}

#[test]
fn momentary_output_pulses_once_per_window() {
    let mut pair = setup(momentary());
    pair.put("shed/heater/schedule", "12:01 to 12:10; 12:15 to 12:20 while shed/switch off");

    // The condition becomes false and true again inside the first window.
    pair.wait(secs(90));
    pair.press(SHED, "switch");
    assert_eq!(pair.on_count("heater"), 1);

    // The clock steps back, so that 12:01 happens again.
    pair.power_cycle(SHED);
    pair.move_wall_clock_s(-60);
    pair.wait(secs(120));
    assert_eq!(pair.on_count("heater"), 1);

    // The second window opens.
    pair.wait(secs(900));
    assert_eq!(pair.on_count("heater"), 2);
}

/// An output that turns on takes the interlock, which switches the other output off.
#[test]
fn later_of_two_interlocked_schedules_wins() {
    let interlock = Interlock { group: "air".into(), pause: secs(1) };
    let mut pair = setup(OutputRules { interlock: Some(interlock), ..OutputRules::default() });
    pair.put("shed/heater/schedule", "12:10 to 14:00");
    pair.put("shed/fan/schedule", "12:30 to 14:00");

    pair.wait(HOUR);

    assert_eq!(pair.on_count("heater"), 1);
    assert!(!pair.is_on("heater"));
    assert!(pair.is_on("fan"));
}

/// Each output's condition undoes the other output. A rate limit allows 20 cycles in a burst, and
/// then one every 750 ms, which is about 100 in a minute.
#[test]
fn oscillating_conditions_are_throttled() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/heater/schedule", "00:00 to 24:00 while shed/fan off");
    pair.put("shed/fan/schedule", "00:00 to 24:00 while shed/heater on");

    pair.wait(secs(60));

    // The loop keeps running, but at less than two cycles a second.
    let cycles = pair.on_count("heater");
    assert!((20..=110).contains(&cycles), "{cycles} cycles");
}

/// Asserts that the heater is off, and checks the note in which its report explains the schedule.
#[track_caller]
fn assert_off_with_note(pair: &mut BoardPair, label: &str) {
    assert!(!pair.is_on_after("heater", secs(10)));
    golden::assert_message(label, &pair.report("shed/heater").progress["schedule"].note);
}

#[test]
fn schedule_that_cannot_run_reports_why() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/heater/schedule", "sunrise to sunset");
    assert_off_with_note(&mut pair, "no location");

    // At the equator, the sun always sets before 22:00.
    pair.calendar = calendar("UTC0", "0, 0");
    pair.put("shed/heater/schedule", "22:00 to sunset");
    assert_off_with_note(&mut pair, "no window");

    // The wall clock is no longer trusted.
    pair.wall_clock_start_s = None;
    pair.put("shed/heater/schedule", "00:00 to 24:00");
    assert_off_with_note(&mut pair, "no clock");

    // Commands still work.
    pair.command(SHED, "heater", "on");
    assert!(pair.is_on_after("heater", 5 * HOUR));
}

#[test]
fn idle_board_with_twenty_automations_neither_writes_nor_wakes_up() {
    let lamps: Vec<_> = (0..10).map(|number| format!("lamp{number}")).collect();
    let mut pair = BoardPair::new();
    // At 51° north in January, the sun sets at about 16:00, so no window opens during the test.
    pair.calendar = calendar("UTC0", "51, 0");
    pair.wall_clock_start_s = Some(unix_s("2026-01-05T01:00Z"));
    pair.add(HALL, "temp", sensor(24 * HOUR));
    pair.set_reading("temp", 22.0);
    for lamp in &lamps {
        pair.add(SHED, lamp, plain_output());
    }
    pair.start_both();

    for lamp in &lamps {
        pair.put(&format!("shed/{lamp}/schedule"), "sunset to 23:00");
        pair.put(&format!("shed/{lamp}/wire/hall/temp"), "below 20 until 21 min-off 5m");
    }
    pair.wait(2 * HOUR);
    let revision = pair.store.revision();
    let wakeup_count = pair.wakeup_count;
    let durable_writes = pair.boards[SHED].durable_writes;

    // Nothing is due between 03:00 and 15:00.
    pair.wait(12 * HOUR);

    assert_eq!(pair.store.revision(), revision);
    assert_eq!(pair.wakeup_count, wakeup_count);
    assert_eq!(pair.boards[SHED].durable_writes, durable_writes);
}
