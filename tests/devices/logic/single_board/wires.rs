//! Wires. The key `OUTPUT/wire/INPUT` makes an output react to an input, and its value says how.
//! Some tests play another board, `shed`, by writing the reports of its inputs.
//!
//! The fixture `SingleBoard` runs the real device controller of the board `hall` in virtual time.
//! The board has an output `lamp` and an input `button`. Keys are relative to `devices/`. `command`
//! goes to the lamp, and `start` also restarts a running board. `take_calls` returns the driver
//! calls since its last use.

use solder_device_logic::{Level, OutputRules};

use super::SingleBoard;
use crate::time::{millis, secs};

const BUTTON_WIRE: &str = "hall/lamp/wire/hall/button";

/// Wires the button to the lamp, and flips the button at these times, starting with "on". Returns
/// when the lamp was switched. All times are in milliseconds.
fn lamp_timeline(wire: &str, flip_times_ms: &[u64]) -> String {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put(BUTTON_WIRE, wire);

    let mut is_pressed = false;
    let mut timeline = Vec::new();
    for now_ms in (0..5000).step_by(10) {
        if flip_times_ms.contains(&now_ms) {
            is_pressed = !is_pressed;
            hall.set_button(Level::from(is_pressed));
        }
        for call in hall.calls.drain(..) {
            let level = call.strip_prefix("lamp ").unwrap();
            timeline.push(format!("{level} at {now_ms}"));
        }
        hall.wait(millis(10));
    }
    timeline.join(", ")
}

#[test]
fn follow_wire_copies_its_input() {
    assert_eq!(lamp_timeline("follow", &[100, 200]), "on at 100, off at 200");
    assert_eq!(lamp_timeline("follow invert", &[100, 200]), "on at 0, off at 100, on at 200");
}

#[test]
fn toggle_wire_switches_at_each_press() {
    assert_eq!(lamp_timeline("toggle", &[100, 200, 300, 400]), "on at 100, off at 300");
    assert_eq!(lamp_timeline("toggle invert", &[100, 200, 300, 400]), "on at 200, off at 400");
}

#[test]
fn hold_wire_stays_on_after_the_last_release() {
    // `hold 1s` keeps the lamp on during a press, and for a second after its release. The second
    // press, at 900 ms, comes within that second.
    assert_eq!(lamp_timeline("hold 1s", &[100, 200, 900, 1000]), "on at 100, off at 2000");
}

/// Edges within 50 ms of the first edge are bounces. Afterwards, `follow` takes the input's level.
#[test]
fn debounce_acts_on_the_first_edge_and_then_waits() {
    assert_eq!(lamp_timeline("toggle debounce 50ms", &[100, 110, 120, 300]), "on at 100");
    assert_eq!(lamp_timeline("follow debounce 50ms", &[100, 110]), "on at 100, off at 150");
}

/// A wire may switch an output on 20 times in a burst, and then once every 750 ms.
#[test]
fn wire_that_switches_too_often_is_throttled_and_recovers() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put(BUTTON_WIRE, "follow");

    // Throttling delays "on", but never "off".
    for _ in 0..100 {
        hall.set_button(Level::ON);
        hall.wait(millis(20));
        hall.set_button(Level::OFF);
        assert_eq!(hall.calls.last().unwrap(), "lamp off");
        hall.wait(millis(20));
    }

    // The lamp catches up with the last of the 201 edges.
    hall.set_button(Level::ON);
    hall.wait(millis(20) + secs(1));
    assert_eq!(hall.get("hall/lamp"), "on");
    // The burst and five more seconds allow about 26 cycles, with two calls each.
    assert!(hall.calls.len() < 60, "{} driver calls", hall.calls.len());
    assert!(hall.report("lamp").throttled);

    hall.wait(secs(60));
    assert!(!hall.report("lamp").throttled);
}

#[test]
fn command_overrides_a_wire_until_its_input_changes() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put(BUTTON_WIRE, "follow");
    hall.command("on");
    assert_eq!(hall.take_calls(), "lamp on");

    hall.set_button(Level::ON);
    hall.set_button(Level::OFF);
    assert_eq!(hall.take_calls(), "lamp off");

    // A restart ends the command too.
    hall.command("on");
    hall.start();
    assert_eq!(hall.take_calls(), "lamp on, lamp off");
}

#[test]
fn hold_wire_whose_input_is_still_on_acts_again_after_a_clean_stop() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put("shed/motion/info", r#"{"state":"on"}"#);
    hall.put("hall/lamp/wire/shed/motion", "hold 1s");
    assert_eq!(hall.take_calls(), "lamp on");

    hall.stop();
    assert_eq!(hall.take_calls(), "lamp off");

    // The lamp starts off, and switches on when the board has read the remote input.
    hall.start();
    assert_eq!(hall.take_calls(), "lamp off, lamp on");
}

/// An input without a report is unknown. `follow` then keeps its level, unless it has the option
/// `if-unknown`. `hold` treats the input as released.
#[test]
fn wire_applies_if_unknown_when_its_input_disappears() {
    for (wire, expected_calls) in
        [("follow", ""), ("follow if-unknown off", "lamp off"), ("hold 1s", "lamp off")]
    {
        let mut hall = SingleBoard::started(OutputRules::default());
        hall.put("shed/float/info", r#"{"state":"on"}"#);
        hall.put("hall/lamp/wire/shed/float", wire);
        assert_eq!(hall.take_calls(), "lamp on", "{wire}");

        hall.delete("shed/float/info");
        hall.wait(secs(2));
        assert_eq!(hall.take_calls(), expected_calls, "{wire}");
    }
}

/// A press is late if its board could not publish it within ten seconds.
#[test]
fn toggle_wire_ignores_a_press_that_was_published_late() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put("shed/bell/info", r#"{"state":"off"}"#);
    hall.put("hall/lamp/wire/shed/bell", "toggle");

    // A report counts all presses so far, and how many of them were late.
    hall.put("shed/bell/info", r#"{"state":"off","presses":1,"late":1}"#);
    assert_eq!(hall.take_calls(), "");

    hall.put("shed/bell/info", r#"{"state":"on","presses":2,"late":1}"#);
    assert_eq!(hall.take_calls(), "lamp on");
}
