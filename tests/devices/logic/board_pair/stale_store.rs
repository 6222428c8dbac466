//! Overrides after a power cut, when a board starts without a quorum.
//!
//! The board then has only its local store, which may lack the last writes. An override (a command
//! that contradicts the output's automations) that has already ended may still be in that store,
//! and must not come back for good.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`. The automations here are
//! schedules, the threshold `below 20 until 21` (on below 20 degrees), and a `follow` wire, which
//! copies a switch. With `combine` set to `all`, all of them must want the heater on. A command
//! with `keep` lasts until the next command, and `auto` ends it.

use solder_device_logic::Level;
use solder_device_logic::controller::SavedState;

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

/// A command counts as newer than the first result of a rule that has not read its input yet. That
/// must no longer hold once the command has expired. The local store is up to date in this test.
#[test]
fn threshold_takes_over_from_an_override_that_ended_before_the_first_reading() {
    let mut pair = setup();
    // The threshold is added while the hall is off, so the hall has no saved result for it.
    pair.cut_power(HALL);
    pair.put("hall/heater/wire/shed/air", "below 20 until 21");
    pair.wait(secs(5));

    // Without a quorum, the hall cannot read the shed's sensor.
    pair.start_offline(HALL, &pair.store.snapshot());
    // `is_on_after` waits for the given time, and then reads the output. After 2 s the command has
    // expired, but the heater stays off because the threshold has no reading.
    pair.command(HALL, "heater", "off for 1s");
    assert!(!pair.is_on_after("heater", secs(2)));

    // The first reading is 15 degrees, so the threshold must now switch the heater on.
    pair.connect(HALL);
    assert!(pair.is_on_after("heater", secs(1)));
}

#[test]
fn stale_on_override_is_not_restored() {
    // The schedule is closed, so with `all` the rules want the heater off, whatever the switch
    // does. The wire lets the test cause a change of a rule that does not end the override.
    let mut pair = setup();
    pair.put("hall/heater/combine", "all");
    pair.put("hall/heater/schedule", "18:00 to 19:00");
    pair.put("hall/heater/wire/hall/switch", "follow");

    pair.command(HALL, "heater", "on keep");
    pair.wait(secs(5));
    let stale_store = pair.store.snapshot();
    pair.command(HALL, "heater", "off");
    pair.wait(secs(5));

    // The board has lost its record too. Moving the switch makes it save its state again, with a
    // higher version than the cluster's "off".
    pair.cut_power(HALL);
    pair.boards[HALL].record = Default::default();
    pair.start_offline(HALL, &stale_store);
    pair.set_input(HALL, "switch", Level::ON);
    assert!(!pair.is_on("heater"));

    pair.connect(HALL);
    assert!(!pair.is_on("heater"));
}

/// A board also records `off keep` and `off for` in a file that is always synced to its disk. That
/// file shows that `auto` has ended the override, whatever the stale store says.
#[test]
fn stale_off_override_is_not_restored() {
    for command in ["off keep", "off for 1h"] {
        let mut pair = setup();
        pair.put("hall/heater/schedule", "11:00 to 14:00");

        pair.command(HALL, "heater", command);
        assert!(!pair.is_on_after("heater", secs(5)));
        let stale_store = pair.store.snapshot();

        pair.command(HALL, "heater", "auto");
        assert!(pair.is_on_after("heater", secs(5)));

        pair.cut_power(HALL);
        pair.start_offline(HALL, &stale_store);
        assert!(pair.is_on_after("heater", secs(5)), "{command:?} was restored");
    }
}

/// A crash during the first start leaves a file of version 0, as early 0.2.0 wrote it too.
#[test]
fn file_from_before_the_first_decision_does_not_undo_a_command() {
    for (incarnation, does_file_win) in [("", true), ("1a2b", false)] {
        let mut pair = setup();
        pair.command(HALL, "heater", "off");
        pair.cut_power(HALL);

        let millionths = Level::ON.as_millionths();
        let incarnation = incarnation.to_owned();
        let first = SavedState { millionths, incarnation, ..SavedState::default() };
        pair.boards[HALL].record = Default::default();
        pair.boards[HALL].durable_file.insert("heater".into(), first);
        pair.start(HALL);

        assert_eq!(pair.is_on("heater"), does_file_win);
    }
}
