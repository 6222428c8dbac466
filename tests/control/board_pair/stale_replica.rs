//! Overrides after a power cut, when a board starts without a quorum.
//!
//! The board then has only its own replica of the store, which may lack the last writes. An
//! override (a command that contradicts the output's automations) that has already ended may still
//! be in that replica, and must not come back for good.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`. The automations here are
//! schedules, the threshold `below 20 until 21` (on below 20 degrees), and a `follow` wire, which
//! copies a switch. With `combine` set to `all`, all of them must want the heater on. A command
//! with `keep` lasts until the next command, and `auto` ends it.

use solder_control::device::Level;

use super::{BoardPair, HALL, INPUT, SHED, plain_output, sensor};
use crate::time::secs;

/// It is noon. The hall has a heater and a switch that is off. The shed measures 15 degrees.
fn setup() -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "heater", plain_output());
    pair.add(HALL, "switch", INPUT);
    pair.add(SHED, "air", sensor(secs(10)));
    pair.set_reading("air", 15.0);
    pair.start_both();
    pair
}

#[test]
fn threshold_takes_over_from_an_override_that_ended_before_the_first_reading() {
    let mut pair = setup();
    pair.cut_power(HALL);
    pair.put("hall/heater/wire/shed/air", "below 20 until 21");
    pair.wait(secs(5));

    // Without a quorum, the hall cannot read the shed's sensor.
    pair.start_offline(HALL, &pair.store.snapshot());
    pair.command(HALL, "heater", "off for 1s");
    assert!(!pair.is_on_after("heater", secs(2)));

    pair.connect(HALL);
    assert!(pair.is_on_after("heater", secs(1)));
}

#[test]
fn stale_on_override_ends_when_the_board_reconnects() {
    // The schedule is closed, so the rules want the heater off.
    let mut pair = setup();
    pair.put("hall/heater/combine", "all");
    pair.put("hall/heater/schedule", "18:00 to 19:00");
    pair.put("hall/heater/wire/hall/switch", "follow");

    pair.command(HALL, "heater", "on keep");
    pair.wait(secs(5));
    let stale_replica = pair.store.snapshot();
    pair.command(HALL, "heater", "off");
    pair.wait(secs(5));

    // Each change increases the version of an output's saved state. Moving the switch gives the
    // stale state a higher version than the cluster's state has, but the cluster's must still win.
    pair.cut_power(HALL);
    pair.start_offline(HALL, &stale_replica);
    pair.set_input(HALL, "switch", Level::ON);
    // Until it reconnects, the board obeys the `on keep` in its stale replica.
    assert!(pair.is_on("heater"));

    pair.connect(HALL);
    assert!(!pair.is_on("heater"));
}

/// A board also records a lasting "off" in a file that is always synced to its disk. That file
/// shows that `auto` has ended the override, whatever the stale replica says.
#[test]
fn stale_off_override_is_not_restored() {
    for command in ["off keep", "off for 1h"] {
        let mut pair = setup();
        pair.put("hall/heater/schedule", "11:00 to 14:00");

        pair.command(HALL, "heater", command);
        assert!(!pair.is_on_after("heater", secs(5)));
        let stale_replica = pair.store.snapshot();

        pair.command(HALL, "heater", "auto");
        assert!(pair.is_on_after("heater", secs(5)));

        pair.cut_power(HALL);
        pair.start_offline(HALL, &stale_replica);
        assert!(pair.is_on_after("heater", secs(5)), "{command:?} was restored");
    }
}
