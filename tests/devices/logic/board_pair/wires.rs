//! Wires that read another output, and wires with a `while` condition.
//!
//! The key `OUTPUT/wire/SOURCE` connects two devices. With `follow`, the output copies the source.
//! With `hold 10m`, it stays on for ten minutes after the source has gone off.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`, and `on_count` is how often
//! an output has gone on.

use solder_device_logic::Level;

use super::{BoardPair, HALL, INPUT, SHED, plain_output};
use crate::time::secs;

/// It is noon. The hall has a lamp, and the shed has a button, a relay and a fan.
fn setup() -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "lamp", plain_output());
    pair.add(SHED, "button", INPUT);
    pair.add(SHED, "relay", plain_output());
    pair.add(SHED, "fan", plain_output());
    pair.start_both();
    pair
}

#[test]
fn output_follows_a_remote_output_across_a_restart() {
    let mut pair = setup();
    pair.put("shed/relay/wire/hall/lamp", "follow");
    pair.command(HALL, "lamp", "on");
    assert!(pair.is_on("relay"));

    pair.stop(SHED);
    // An output that only follows another output goes off while Solder is not running.
    assert!(!pair.is_on("relay"));
    pair.start(SHED);
    assert!(pair.is_on("relay"));

    pair.command(HALL, "lamp", "off");
    assert!(!pair.is_on("relay"));
}

#[test]
fn hold_wire_works_only_while_its_condition_is_true() {
    let mut pair = setup();
    pair.put("shed/relay/wire/shed/button", "hold 10m while 12:01 to 12:02");

    // A press before 12:01 does nothing, not even once it is 12:01.
    pair.press(SHED, "button");
    pair.wait(secs(60));
    assert_eq!(pair.on_count("relay"), 0);

    // A press after 12:01 lasts until 12:02, rather than for ten minutes.
    pair.press(SHED, "button");
    assert!(pair.is_on("relay"));
    assert!(!pair.is_on_after("relay", secs(60)));
}

#[test]
fn condition_that_becomes_true_at_the_release_starts_no_hold() {
    let mut pair = setup();
    pair.put("shed/relay/wire/shed/button", "hold 10m while shed/button off");

    pair.press(SHED, "button");

    // The condition was false for the whole press, so there is no press whose release could start
    // the ten minutes.
    assert_eq!(pair.on_count("relay"), 0);
}

/// Each output undoes the other. A rate limit allows 20 cycles in a burst, and then one every 750
/// ms, which is about 100 in a minute.
#[test]
fn oscillating_wires_are_throttled() {
    let mut pair = setup();
    pair.put("shed/relay/wire/shed/fan", "follow invert");
    pair.put("shed/fan/wire/shed/relay", "follow");

    pair.wait(secs(60));

    // The loop keeps running, but at less than two cycles a second.
    let cycles = pair.on_count("relay");
    assert!((20..=110).contains(&cycles), "{cycles} cycles");
}

#[test]
fn pausing_a_follow_wire_switches_its_output_off() {
    let key = "shed/relay/wire/shed/button";
    for is_board_down in [false, true] {
        let mut pair = setup();
        pair.put(key, "follow");
        pair.set_input(SHED, "button", Level::ON);
        assert!(pair.is_on_after("relay", secs(60)));

        if is_board_down {
            pair.stop(SHED);
        }
        pair.put(key, "paused follow");
        if is_board_down {
            pair.start(SHED);
        }
        assert!(!pair.is_on("relay"), "down: {is_board_down}");

        pair.put(key, "follow");
        assert!(pair.is_on("relay"), "down: {is_board_down}");
    }
}
