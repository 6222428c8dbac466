//! An output's safety settings: `longest-on` switches it off after a time, and a *failsafe* forces
//! a level while the board has no quorum.
//!
//! The fixture `SingleBoard` runs the real device controller of the board `hall` in virtual time.
//! The board has an output `lamp`, an input `button` and the *free line* `GPIO5`, a pin that is not
//! in the config. Keys are relative to `devices/`. `command` goes to the lamp, and `start` also
//! restarts a running board. `take_calls` returns the driver calls since its last use.
//!
//! The key `OUTPUT/wire/INPUT` with the value `follow` makes the output copy the input. A *limit*
//! keeps an output off unless its condition is known to be true. The command `off keep` keeps it
//! off until the next command. An *interlock* allows only one output of a group to be on. The
//! expected error messages are in `safety.golden`.

use solder_device_logic::{Failsafe, Interlock, Level, OutputRules};
use test_support::golden;

use super::SingleBoard;
use crate::time::secs;

#[test]
fn output_stays_off_after_longest_on_until_its_input_changes() {
    let rules = OutputRules { longest_on: Some(secs(2)), ..OutputRules::default() };
    let mut hall = SingleBoard::started(rules);
    hall.put("hall/lamp/wire/hall/button", "follow");

    hall.set_button(Level::ON);
    hall.wait(secs(60));
    assert_eq!(hall.take_calls(), "lamp on, lamp off");
    // The board records its own switch-off in the key that holds the last command.
    assert_eq!(hall.get("hall/lamp/set"), "off");

    hall.set_button(Level::OFF);
    hall.set_button(Level::ON);
    assert_eq!(hall.take_calls(), "lamp on");
}

#[test]
fn failsafe_begins_and_ends_after_the_same_delay() {
    let failsafe = Failsafe { level: Level::OFF, after: Some(secs(5)) };
    let rules = OutputRules { failsafe: Some(failsafe), ..OutputRules::default() };
    let mut hall = SingleBoard::started(rules);
    hall.command("on");

    hall.disconnect();
    hall.wait(secs(4));
    assert_eq!(hall.take_calls(), "lamp on");

    // A repeated notification does not restart the delay.
    hall.disconnect();
    hall.wait(secs(1));
    assert_eq!(hall.take_calls(), "lamp off");

    hall.connect();
    hall.wait(secs(4));
    assert_eq!(hall.take_calls(), "");
    assert!(hall.get("hall/lamp/info").contains("has not had it back for `failsafe-after`"));

    hall.connect();
    hall.wait(secs(1));
    // After five seconds with a quorum, the failsafe ends and the earlier command applies again.
    assert_eq!(hall.take_calls(), "lamp on");
}

/// A client can make a *free line*, which is not in the config, an input or an output. As an input,
/// the line would no longer be held off.
#[test]
fn free_line_with_a_limit_or_off_keep_goes_off_instead_of_becoming_an_input() {
    for (key, value) in [("hall/GPIO5/limit", "hall/button off"), ("hall/GPIO5/set", "off keep")] {
        let mut hall = SingleBoard::started(OutputRules::default());
        hall.put("hall/GPIO5/set", "on");
        hall.put(key, value);

        hall.put("hall/GPIO5/set", "input");

        let report = hall.report("GPIO5");
        assert!(report.device.is_output(), "{report:?}");
        assert_eq!(report.state, "off");
        golden::assert_message(key, &report.error);
    }
}

/// An output with a time limit (`longest_on` or `pulse`) or an interlock must not be forced on by
/// its failsafe. An interlocked output must not start on, and a pulse needs a length.
#[test]
fn rejects_settings_that_contradict_each_other() {
    let default = OutputRules::default;
    let failsafe = Some(Failsafe { level: Level::ON, after: Some(secs(1)) });
    let interlock = || Some(Interlock { group: "motor".into(), pause: secs(1) });
    let longest_on = Some(secs(1));

    for valid in [
        OutputRules { failsafe, ..default() },
        OutputRules { longest_on, interlock: interlock(), ..default() },
    ] {
        assert!(valid.validate().is_ok(), "{valid:?}");
    }

    for invalid in [
        OutputRules { failsafe, longest_on, ..default() },
        OutputRules { failsafe, interlock: interlock(), ..default() },
        OutputRules { failsafe, pulse: Some(secs(1)), ..default() },
        OutputRules { initial: Level::ON, interlock: interlock(), ..default() },
        OutputRules { pulse: Some(secs(0)), ..default() },
    ] {
        assert!(invalid.validate().is_err(), "{invalid:?}");
    }
}
