//! Commands. A client writes a command to an output's `set` key, or simulates an input with its
//! `press` key. The board reports errors in the device's report.
//!
//! The fixture `SingleBoard` runs the real device controller of the board `hall` in virtual time.
//! The board has an output `lamp`, an input `button` and the *free line* `GPIO5`, a pin that is not
//! in the config. Keys are relative to `devices/`. `command` goes to the lamp, and `start` also
//! restarts a running board. `take_calls` returns the driver calls since its last use.
//!
//! `command` calls the controller directly, as a client on the same board does, and its result
//! appears in `outcomes`. The expected error messages are in `commands.golden`.

use solder_device_logic::{Failure, Outcome, OutputRules};
use test_support::golden;

use super::SingleBoard;
use crate::time::{millis, secs};

#[test]
fn executes_and_acknowledges_a_command_without_rewriting_it() {
    let mut hall = SingleBoard::started(OutputRules::default());
    let old_revision = hall.store.history.len();

    hall.put("hall/lamp/set", "ON");
    assert_eq!(hall.take_calls(), "lamp on");
    assert_eq!(hall.get("hall/lamp"), "on");
    // The board acknowledges a command by writing who gave it to the key `reason`.
    assert_eq!(hall.get("hall/lamp/reason"), "a client");

    // The client has written once, and the board has written once.
    hall.wait(secs(300));
    assert_eq!(hall.get("hall/lamp/set"), "ON");
    assert_eq!(hall.store.history.len(), old_revision + 2);
}

#[test]
fn reports_an_invalid_command_and_replaces_it_with_the_current_level() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.put("hall/lamp/set", "on");

    // The lamp cannot dim, has no pulse length, and is configured as an output.
    for command in ["maybe", "50%", "pulse", "input"] {
        hall.put("hall/lamp/set", command);
        golden::assert_message(command, &hall.report("lamp").error);
        assert_eq!(hall.get("hall/lamp/set"), "on");
    }
    assert_eq!(hall.take_calls(), "lamp on");
}

#[test]
fn reports_an_unknown_device_until_its_command_is_deleted() {
    let mut hall = SingleBoard::started(OutputRules::default());

    hall.put("hall/lamb/set", "on");
    golden::assert_message("error", &hall.report("lamb").error);

    hall.delete("hall/lamb/set");
    assert_eq!(hall.count_keys("hall/lamb"), 0);
}

#[test]
fn simulated_press_ends_when_its_key_is_deleted() {
    let mut hall = SingleBoard::started(OutputRules::default());

    hall.put("hall/button/press", "on");
    assert_eq!(hall.report("button").state, "on");

    hall.delete("hall/button/press");
    hall.wait(secs(1));
    assert_eq!(hall.report("button").state, "off");
}

#[test]
fn rejects_a_simulated_press_on_anything_but_an_input() {
    let mut hall = SingleBoard::started(OutputRules::default());

    for device in ["lamp", "GPIO5", "missing"] {
        hall.put(&format!("hall/{device}/press"), "on");
        golden::assert_message(device, &hall.report(device).error);
    }
}

/// With the setting `pulse`, both `on` and `pulse` switch the output on for that time.
#[test]
fn pulse_succeeds_when_it_has_ended_and_rejects_a_second_pulse() {
    let rules = OutputRules { pulse: Some(millis(500)), ..OutputRules::default() };
    let mut hall = SingleBoard::started(rules);

    // Only the second command has an outcome so far.
    hall.command("on");
    hall.command("pulse");
    assert_eq!(hall.outcomes, [Outcome::Failed(Failure::Pulsing)]);

    hall.wait(millis(500));
    assert_eq!(hall.take_calls(), "lamp on, lamp off");
    assert_eq!(hall.outcomes.last(), Some(&Outcome::Done));
}

/// "Off" is the safe level, so the board keeps trying to reach it. The lamp ends up off both times.
#[test]
fn retries_a_failed_off_but_not_a_failed_on() {
    let mut hall = SingleBoard::started(OutputRules::default());
    hall.command("on");

    for (command, is_reported_as_failed) in [("off", false), ("on", true)] {
        hall.is_driver_broken = true;
        hall.command(command);
        let has_failed = matches!(hall.outcomes.last(), Some(Outcome::Failed(_)));
        // A failed "off" has no outcome yet, because the board is still retrying it.
        assert_eq!(has_failed, is_reported_as_failed, "{command}: {:?}", hall.outcomes);

        hall.is_driver_broken = false;
        hall.wait(secs(5));
        assert_eq!(hall.get("hall/lamp"), "off", "{command}");
    }
}

#[test]
fn a_toggle_runs_once_and_leaves_a_level_in_its_key() {
    let mut hall = SingleBoard::started(OutputRules::default());

    for level in ["on", "off", "on"] {
        hall.put("hall/lamp/set", "toggle");
        assert_eq!(hall.take_calls(), format!("lamp {level}"));
        assert_eq!(hall.get("hall/lamp/set"), level);
    }

    hall.start();
    assert_eq!(hall.take_calls(), "lamp on");
}
