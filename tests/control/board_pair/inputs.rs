//! Button gestures (short, long and double presses), rocker switches and pulse counters.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`. The key
//! `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to another device. With `toggle
//! on EVENT`, each such event flips the output.
//!
//! A press is long after 800 ms. A second press within 400 ms of a release makes a double press.

use std::time::Duration;

use solder_control::device::Level;
use solder_control::device::controller::{CounterSpec, Role};

use super::{BoardPair, HALL, INPUT, SHED, plain_output};
use crate::time::{millis, secs};

/// The hall has a button and a chime. The shed has a heater and a fan.
fn setup_button() -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "button", INPUT);
    pair.add(HALL, "chime", plain_output());
    pair.add(SHED, "heater", plain_output());
    pair.add(SHED, "fan", plain_output());
    pair.start_both();
    pair
}

/// The hall has a counter `meter`, whose value is `offset + scale * pulses`.
fn setup_meter(offset: f64, scale: f64) -> BoardPair {
    let spec = CounterSpec { unit: "L".into(), scale, offset, interval: secs(60) };
    let mut pair = BoardPair::new();
    pair.add(HALL, "meter", Role::Counter(spec));
    pair.start_both();
    pair
}

/// Switches an input of the hall on for `on_time`, and then off for `off_time`.
fn pulse(pair: &mut BoardPair, input: &str, on_time: Duration, off_time: Duration) {
    pair.set_input(HALL, input, Level::ON);
    pair.wait(on_time);
    pair.set_input(HALL, input, Level::OFF);
    pair.wait(off_time);
}

/// Sends pulses to the meter, 100 a second.
fn pulse_meter(pair: &mut BoardPair, count: u32) {
    for _ in 0..count {
        pulse(pair, "meter", millis(5), millis(5));
    }
}

fn outputs_on(pair: &BoardPair) -> Vec<&'static str> {
    ["chime", "heater", "fan"].into_iter().filter(|output| pair.is_on(output)).collect()
}

#[test]
fn each_gesture_toggles_only_its_own_output() {
    let mut pair = setup_button();
    pair.put("hall/chime/wire/hall/button", "toggle on short-press");
    pair.put("shed/heater/wire/hall/button", "toggle on long-press");
    pair.put("shed/fan/wire/hall/button", "toggle on double-press");

    // A short press.
    pulse(&mut pair, "button", millis(100), secs(1));
    assert_eq!(outputs_on(&pair), ["chime"]);

    // A long press.
    pulse(&mut pair, "button", secs(3), secs(1));
    assert_eq!(outputs_on(&pair), ["chime", "heater"]);

    // A double press.
    pulse(&mut pair, "button", millis(60), millis(60));
    pulse(&mut pair, "button", millis(60), secs(1));
    assert_eq!(outputs_on(&pair), ["chime", "heater", "fan"]);

    // Just under 800 ms is still short, and a pause of just over 400 ms separates two presses. So
    // the chime toggles twice.
    pulse(&mut pair, "button", millis(790), millis(410));
    pulse(&mut pair, "button", millis(100), secs(1));
    assert_eq!(outputs_on(&pair), ["chime", "heater", "fan"]);

    // A pause of just under 400 ms makes a double press, even if the second press is long.
    pulse(&mut pair, "button", millis(100), millis(390));
    pulse(&mut pair, "button", secs(2), secs(1));
    assert_eq!(outputs_on(&pair), ["chime", "heater"]);

    // A long press that reaches the other board 20 s late is dropped. The maximum age is 10 s.
    pair.disconnect(HALL);
    pulse(&mut pair, "button", secs(1), secs(20));
    pair.connect(HALL);
    // The heater was on, so this shows that it has not toggled.
    assert!(pair.is_on_after("heater", secs(5)));
}

#[test]
fn rocker_switch_toggles_on_both_edges_but_not_at_a_restart() {
    let mut pair = setup_button();
    pair.put("shed/heater/wire/hall/button", "toggle on change");

    // Both start off, so the heater mirrors the switch if each edge toggles it exactly once.
    for level in [Level::ON, Level::OFF, Level::ON, Level::OFF, Level::ON] {
        pair.set_input(HALL, "button", level);
        for board in [HALL, SHED] {
            pair.wait(secs(1));
            pair.power_cycle(board);
        }
        assert_eq!(pair.is_on_after("heater", secs(10)), level.is_on());
    }
}

#[test]
fn counter_is_written_once_a_minute_and_survives_restarts() {
    // The meter starts at 100, and each pulse adds 0.5.
    let mut pair = setup_meter(100.0, 0.5);

    // Five minutes of pulses cause one write a minute to the store, and none to the disk.
    let old_revision = pair.store.history.len();
    pulse_meter(&mut pair, 30_000);
    assert!(pair.store.history.len() - old_revision <= 6);
    assert_eq!(pair.boards[HALL].durable_writes, 0);
    pair.wait(secs(60));
    // 100 + 0.5 * 30,000. The later values add 10 and 18,000 pulses.
    assert_eq!(pair.report("hall/meter").state, "15100");

    // The process crashes during the tenth pulse. That pulse is not counted again at the start.
    pulse_meter(&mut pair, 9);
    pair.set_input(HALL, "meter", Level::ON);
    pair.wait(secs(1));
    pair.crash(HALL);
    pair.start(HALL);
    assert_eq!(pair.report("hall/meter").state, "15105");
    pair.set_input(HALL, "meter", Level::OFF);

    // For three minutes without a quorum, the board writes to its disk instead.
    pair.disconnect(HALL);
    pulse_meter(&mut pair, 18_000);
    let durable_writes = pair.boards[HALL].durable_writes;
    assert!((3..=4).contains(&durable_writes), "{durable_writes} writes");

    pair.stop(HALL);
    pair.power_cycle(HALL);
    assert_eq!(pair.report("hall/meter").state, "24105");
}

#[test]
fn count_survives_a_start_without_its_counter() {
    for has_quorum in [true, false] {
        // With no offset and a scale of 1, the meter's value is its number of pulses.
        let mut pair = setup_meter(0.0, 1.0);
        if !has_quorum {
            pair.disconnect(HALL);
        }
        pair.press(HALL, "meter");
        pair.stop(HALL);

        // The board runs once without the meter in its config, and must keep the saved count.
        let meter = pair.boards[HALL].devices.remove("meter").unwrap();
        pair.start(HALL);
        pair.wait(secs(10));
        pair.cut_power(HALL);

        pair.add(HALL, "meter", meter.role);
        pair.start(HALL);
        assert_eq!(pair.report("hall/meter").state, "1", "quorum: {has_quorum}");
    }
}
