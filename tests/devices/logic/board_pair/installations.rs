//! Common installations in which several rules, limits and commands share one relay.
//!
//! `below 20 until 21` is a thermostat with one degree of hysteresis. A `limit` keeps the relay off
//! unless its condition is known to be true. With `combine` set to `any`, the relay is on while any
//! rule wants it on.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`, and `on_count` is how often
//! an output has gone on. The key `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to
//! another device. Wires and schedules are the *rules*. `follow` copies an input. The command
//! `auto` returns control to the rules.

use std::time::Duration;

use solder_device_logic::controller::Role;
use solder_device_logic::{Blocked, Failsafe, Failure, Level, OutputRules, Priority};

use super::{BoardPair, HALL, INPUT, SHED, sensor};
use crate::time::{HOUR, secs, unix_s};

const READ_INTERVAL: Duration = secs(60);

/// It is noon, and both sensors read 22. Only the sensor `far` is not on the relay's board.
fn setup(relay_rules: OutputRules) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "far", sensor(READ_INTERVAL));
    pair.add(SHED, "near", sensor(READ_INTERVAL));
    pair.add(SHED, "contact", INPUT);
    pair.add(SHED, "relay", Role::Output(relay_rules));
    pair.set_reading("near", 22.0);
    pair.set_reading("far", 22.0);
    pair.start_both();
    pair
}

/// The relay is on while the sensor `near` is cold.
fn setup_thermostat() -> BoardPair {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/relay/wire/shed/near", "below 20 until 21");
    pair
}

/// Changes a sensor's value, and returns whether the relay is on after the next reading.
fn is_on_at(pair: &mut BoardPair, sensor: &str, value: f64) -> bool {
    pair.set_reading(sensor, value);
    pair.is_on_after("relay", READ_INTERVAL)
}

#[test]
fn shared_boiler_runs_until_both_rooms_are_warm() {
    let mut pair = setup_thermostat();
    pair.put("shed/relay/wire/hall/far", "below 20 until 21");
    pair.put("shed/relay/combine", "any");

    assert!(is_on_at(&mut pair, "far", 15.0));
    assert!(is_on_at(&mut pair, "near", 19.0));
    assert!(is_on_at(&mut pair, "near", 22.0));
    assert!(!is_on_at(&mut pair, "far", 22.0));
    assert_eq!(pair.on_count("relay"), 1);
}

#[test]
fn floor_limit_takes_priority_over_the_thermostat() {
    let mut pair = setup_thermostat();
    pair.put("shed/relay/limit", "hall/far below 28 until 30");

    // The room is cold, but the floor is too hot.
    assert!(!is_on_at(&mut pair, "far", 40.0));
    assert!(!is_on_at(&mut pair, "near", 15.0));
    assert_eq!(pair.level_explanation("shed/relay").decided_by, Priority::Limit);

    // The limit has its own hysteresis.
    assert!(!is_on_at(&mut pair, "far", 29.0));
    assert!(is_on_at(&mut pair, "far", 27.0));
    assert!(is_on_at(&mut pair, "far", 29.0));
}

#[test]
fn dry_pump_stays_off_until_the_float_rises() {
    let mut pair = setup_thermostat();
    pair.put("shed/relay/limit", "shed/contact off");
    assert!(is_on_at(&mut pair, "near", 15.0));

    // The float switch closes when the tank is empty.
    pair.set_input(SHED, "contact", Level::ON);
    assert!(!pair.is_on_after("relay", 3 * HOUR));
    pair.power_cycle(SHED);
    assert_eq!(pair.on_count("relay"), 1);

    pair.set_input(SHED, "contact", Level::OFF);
    assert!(pair.is_on("relay"));
}

#[test]
fn frost_protection_keeps_a_pool_pump_on_after_its_schedule() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/relay/wire/hall/far", "below 2 until 4");
    pair.put("shed/relay/schedule", "11:00 to 13:00");
    pair.put("shed/relay/combine", "any");

    assert!(is_on_at(&mut pair, "far", -8.0));
    assert!(pair.is_on_after("relay", 3 * HOUR));
    assert_eq!(pair.on_count("relay"), 1);

    assert!(!is_on_at(&mut pair, "far", 5.0));
}

#[test]
fn rain_delay_skips_watering_and_survives_a_power_cut() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/relay/schedule", "13:00 to 14:00");

    pair.command(SHED, "relay", "off for 48h");
    pair.wait(20 * HOUR);
    pair.power_cycle(SHED);
    pair.wait(28 * HOUR);
    // The delay has covered two windows. It is noon again, an hour before the next window.
    assert_eq!(pair.on_count("relay"), 0);

    assert!(pair.is_on_after("relay", HOUR));
}

#[test]
fn plain_off_lasts_an_hour_and_off_keep_lasts_until_auto() {
    let mut pair = setup_thermostat();
    assert!(is_on_at(&mut pair, "near", 15.0));

    // It is 12:01.
    pair.command(SHED, "relay", "off");
    assert!(!pair.is_on_after("relay", secs(10)));
    let explanation = pair.level_explanation("shed/relay");
    let reported_end = &explanation.row(Priority::Override).unwrap().until_time;
    assert_eq!(unix_s(reported_end), unix_s("2026-01-05T13:01Z"));
    assert!(pair.is_on_after("relay", HOUR));

    pair.command(SHED, "relay", "off keep");
    pair.power_cycle(SHED);
    assert!(!pair.is_on_after("relay", 5 * HOUR));
    // The thermostat has switched on at the start and after the plain `off`, but not since.
    assert_eq!(pair.on_count("relay"), 2);

    pair.command(SHED, "relay", "auto");
    assert!(pair.is_on("relay"));
}

#[test]
fn manual_on_is_rejected_with_an_open_window_or_a_failed_sensor() {
    let mut pair = setup_thermostat();
    // `while` joins two conditions, which must both be true. The contact is on if the window is
    // open.
    pair.put("shed/relay/limit", "shed/contact off while hall/far below 28 until 30");
    pair.command(SHED, "relay", "on");

    // Opening the window also cancels the earlier command.
    pair.set_input(SHED, "contact", Level::ON);
    assert!(matches!(pair.failing_command(SHED, "relay", "on"), Failure::Limited { .. }));
    pair.set_input(SHED, "contact", Level::OFF);
    assert!(!pair.is_on("relay"));

    pair.break_sensor("far");
    pair.wait(2 * READ_INTERVAL);
    assert!(matches!(pair.failing_command(SHED, "relay", "on"), Failure::Limited { .. }));
    assert_eq!(pair.on_count("relay"), 1);
}

/// A sump pump that may run for ten minutes loses power while its float switch is on. `rest` is how
/// long it must stay off before it may run again.
fn setup_flooded_sump_after_power_cut(rest: Option<Duration>) -> BoardPair {
    let mut pair =
        setup(OutputRules { longest_on: Some(secs(600)), rest, ..OutputRules::default() });
    pair.put("shed/relay/wire/shed/contact", "follow");
    pair.set_input(SHED, "contact", Level::ON);
    assert!(pair.is_on_after("relay", secs(60)));
    pair.power_cycle(SHED);
    pair
}

#[test]
fn sump_pump_rests_after_a_power_cut_and_then_cycles() {
    let mut pair = setup_flooded_sump_after_power_cut(Some(secs(1200)));

    // The board rests after a start too. Then the pump runs for 600 s and rests for 1200 s in turn.
    for _ in 0..3 {
        assert!(!pair.is_on_after("relay", secs(1199)));
        assert!(pair.is_on_after("relay", secs(1)));
        assert!(!pair.is_on_after("relay", secs(600)));
    }
}

#[test]
fn sump_pump_without_a_rest_time_reports_that_it_is_blocked() {
    let mut pair = setup_flooded_sump_after_power_cut(None);
    assert!(!pair.is_on_after("relay", secs(60)));
    // `CatchUp` means that the float switch wants the pump on, but an output with `longest_on` does
    // not restart on its own after a power cut.
    assert_eq!(pair.level_explanation("shed/relay").blocked, Some(Blocked::CatchUp));

    pair.command(SHED, "relay", "auto");
    assert!(pair.is_on_after("relay", secs(60)));
    assert_eq!(pair.level_explanation("shed/relay").blocked, None);
}

#[test]
fn local_thermostat_keeps_working_without_a_quorum() {
    // Without a delay, the failsafe applies only when Solder is not running.
    let failsafe = Failsafe { level: Level::OFF, after: None };
    let mut pair = setup(OutputRules { failsafe: Some(failsafe), ..OutputRules::default() });
    pair.put("shed/relay/wire/shed/near", "below 20 until 21");

    pair.cut_power(HALL);
    pair.disconnect(SHED);
    pair.wait(HOUR);
    assert!(is_on_at(&mut pair, "near", 15.0));

    pair.stop(SHED);
    assert!(!pair.is_on("relay"));
}
