//! Which drivers a board calls when it starts, and with which levels.
//!
//! The fixture `SingleBoard` runs the real device controller of the board `hall` in virtual time.
//! The board has an output `lamp`, an input `button` and the *free line* `GPIO5`, a pin that is not
//! in the config. Keys are relative to `devices/`. `command` goes to the lamp, and `start` also
//! restarts a running board. `take_calls` returns the driver calls since its last use.
//!
//! A *program* is an output whose driver runs an external command. It can opt out of running at
//! startup, and with that setting the fixture makes the lamp a program. A `follow` *wire* makes an
//! output copy an input. A *limit* keeps an output off unless its condition is known to be true. A
//! *momentary* output has the setting `pulse`, and switches off again after that time.
//!
//! A board restores an output from the key `saved`, or from a local state file if that is newer.
//! Older versions did not maintain `saved`. After an upgrade, the board therefore uses the keys
//! `set` (the last command) and `reason` (who gave it).

use solder_device_logic::OutputRules;
use solder_device_logic::controller::{SavedOutputs, SavedState};

use super::SingleBoard;
use crate::time::{millis, secs};

/// The settings of a program that must not run needlessly, such as one that opens a door.
fn not_at_startup() -> OutputRules {
    OutputRules { runs_at_startup: false, ..OutputRules::default() }
}

/// A *free line* is not in the config. A command makes it an input or an output.
#[test]
fn free_line_keeps_its_direction_and_level() {
    let mut hall = SingleBoard::started(OutputRules::default());

    hall.put("hall/GPIO5/set", "on");
    assert_eq!(hall.take_calls(), "GPIO5 on");
    hall.start();
    // A start drives every output to its restored level, including the unused lamp.
    assert_eq!(hall.take_calls(), "GPIO5 on, lamp off");

    hall.put("hall/GPIO5/set", "input pull-up");
    hall.start();
    assert_eq!(hall.take_calls(), "lamp off");
    assert_eq!(hall.report("GPIO5").device.direction, "input");
}

#[test]
fn program_that_opts_out_runs_only_to_end_a_timed_command() {
    let mut hall = SingleBoard::new(not_at_startup());

    // Each case has a command, the driver call that it causes, and the calls after a restart.
    for (command, call, calls_at_startup) in
        [("off", "lamp off", ""), ("on", "lamp on", ""), ("on for 1h", "lamp on", "lamp off")]
    {
        hall.start();
        hall.command(command);
        assert_eq!(hall.take_calls(), call);

        hall.start();
        assert_eq!(hall.take_calls(), calls_at_startup, "after {command}");
    }
}

#[test]
fn program_that_opts_out_is_not_run_by_a_wire_or_a_stop_that_changes_nothing() {
    // A stop switches off an output with `longest_on`. This lamp is off already.
    let mut hall = SingleBoard::new(OutputRules { longest_on: Some(secs(1)), ..not_at_startup() });
    hall.put("hall/lamp/wire/hall/button", "follow");

    hall.start();
    hall.stop();

    assert_eq!(hall.take_calls(), "");
}

#[test]
fn momentary_program_that_opts_out_is_not_run_by_a_limit() {
    let mut hall =
        SingleBoard::started(OutputRules { pulse: Some(millis(500)), ..not_at_startup() });
    hall.put("hall/lamp/limit", "hall/button off");

    hall.start();

    assert_eq!(hall.take_calls(), "");
}

/// Returns a board that is not running yet, with keys of the lamp as an older version left them.
/// The first of these keys has revision 2.
fn board_of_older_version(lamp_keys: &[(&str, &str)]) -> SingleBoard {
    let mut hall = SingleBoard::new(OutputRules::default());
    // The board's device list. It lacks the field `protocol` of newer versions, so the board does
    // not trust `saved`.
    hall.put("hall", r#"{"lines":[],"devices":{}}"#);
    for (key, value) in lamp_keys {
        hall.put(&format!("hall/lamp/{key}"), value);
    }
    hall
}

#[test]
fn upgrade_restores_the_last_command_unless_the_output_has_a_wire() {
    let set_on = ("set", "on");
    let wire = ("wire/hall/button", "follow");
    // This state says "off" (a level of 0 millionths). It was written before a downgrade, so it is
    // out of date, however high its change counter `version` is.
    let saved_off = ("saved", r#"{"millionths":0,"version":9}"#);

    for (keys, expected_call) in [
        (vec![set_on], "lamp on"),
        // A start ends a command against a wire.
        (vec![wire, set_on, ("reason", "a client")], "lamp off"),
        // The wire switched the lamp on, but the button is off now.
        (vec![wire, set_on, ("reason", "wire from hall/button")], "lamp off"),
        // Any `reason` shows that the command was executed.
        (vec![saved_off, set_on, ("reason", "x")], "lamp on"),
    ] {
        let mut hall = board_of_older_version(&keys);
        hall.start();
        assert_eq!(hall.take_calls(), expected_call, "{keys:?}");
    }
}

#[test]
fn upgrade_prefers_the_state_file_if_it_is_newer_than_the_last_command() {
    // The command "on" has revision 2. The file has the default level, "off". `seen` is the
    // revision of the last command that the board had processed when it wrote the file.
    for (seen, expected_call) in [(2, "lamp off"), (1, "lamp on")] {
        let mut hall = board_of_older_version(&[("set", "on")]);
        let lamp = SavedState { seen, ..SavedState::default() };

        hall.start_with_file(SavedOutputs::from([("lamp".to_owned(), lamp)]));

        assert_eq!(hall.take_calls(), expected_call, "seen: {seen}");
    }
}

#[test]
fn a_crash_during_a_stalled_sync_keeps_the_last_command() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.command("on");
    hall.disconnect();

    // The first of these commands starts a sync that never ends.
    hall.is_disk_stalled = true;
    for command in ["off", "on", "off"] {
        hall.command(command);
        hall.wait(millis(100));
        assert_eq!(hall.volatile_file["lamp"].level().to_string(), command);
    }

    hall.calls.clear();
    hall.start_with_file(hall.volatile_file.clone());
    assert_eq!(hall.take_calls(), "lamp off");
}
