//! Button gestures (short, long and double presses), rocker switches and pulse counters.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`. The key
//! `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to another device. With `toggle
//! on EVENT`, each such event flips the output.
//!
//! A press is long after 800 ms. A second press within 400 ms of a release makes a double press.

use std::time::Duration;

use solder_device_logic::Level;
use solder_device_logic::controller::{CounterSpec, Role};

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

/// A counter's value is `offset + scale * pulses`.
struct Calibration {
    offset: f64,
    scale: f64,
}

/// The hall has a counter `meter`.
fn setup_meter(Calibration { offset, scale }: Calibration) -> BoardPair {
    let spec = CounterSpec { unit: "L".into(), scale, offset, interval: secs(60) };
    let mut pair = BoardPair::new();
    pair.add(HALL, "meter", Role::Counter(spec));
    pair.start_both();
    pair
}

struct Pulse {
    on: Duration,
    then_off: Duration,
}

/// Switches an input of the hall on, and off again.
fn send(pair: &mut BoardPair, input: &str, pulse: Pulse) {
    pair.set_input(HALL, input, Level::ON);
    pair.wait(pulse.on);
    pair.set_input(HALL, input, Level::OFF);
    pair.wait(pulse.then_off);
}

/// Sends pulses to the meter, 100 a second.
fn pulse_meter(pair: &mut BoardPair, count: u32) {
    for _ in 0..count {
        send(pair, "meter", Pulse { on: millis(5), then_off: millis(5) });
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
    send(&mut pair, "button", Pulse { on: millis(100), then_off: secs(1) });
    assert_eq!(outputs_on(&pair), ["chime"]);

    // A long press.
    send(&mut pair, "button", Pulse { on: secs(3), then_off: secs(1) });
    assert_eq!(outputs_on(&pair), ["chime", "heater"]);

    // A double press.
    send(&mut pair, "button", Pulse { on: millis(60), then_off: millis(60) });
    send(&mut pair, "button", Pulse { on: millis(60), then_off: secs(1) });
    assert_eq!(outputs_on(&pair), ["chime", "heater", "fan"]);

    // Just under 800 ms is still short, and a pause of just over 400 ms separates two presses. So
    // the chime toggles twice.
    send(&mut pair, "button", Pulse { on: millis(790), then_off: millis(410) });
    send(&mut pair, "button", Pulse { on: millis(100), then_off: secs(1) });
    assert_eq!(outputs_on(&pair), ["chime", "heater", "fan"]);

    // A pause of just under 400 ms makes a double press, even if the second press is long.
    send(&mut pair, "button", Pulse { on: millis(100), then_off: millis(390) });
    send(&mut pair, "button", Pulse { on: secs(2), then_off: secs(1) });
    assert_eq!(outputs_on(&pair), ["chime", "heater"]);

    // A long press that reaches the other board 20 s late is dropped. The maximum age is 10 s.
    pair.disconnect(HALL);
    send(&mut pair, "button", Pulse { on: secs(1), then_off: secs(20) });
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

/// A count is saved in three places: the store, an unsynced file that survives a crash but not a
/// power cut, and a synced file. `durable_writes` counts only the writes of the synced file.
#[test]
fn counter_is_written_once_a_minute_and_survives_restarts() {
    let mut pair = setup_meter(Calibration { offset: 100.0, scale: 0.5 });

    // Five minutes of pulses cause one write a minute to the store, and no synced write.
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

    // A clean stop syncs the latest pulses too, so they survive the loss of the unsynced file.
    pair.stop(HALL);
    pair.power_cycle(HALL);
    assert_eq!(pair.report("hall/meter").state, "24105");
}

#[test]
fn count_survives_a_start_without_its_counter() {
    for has_quorum in [true, false] {
        let mut pair = setup_meter(Calibration { offset: 0.0, scale: 1.0 });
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
