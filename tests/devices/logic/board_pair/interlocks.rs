//! A command for one output of an interlock overrides the rules of the others.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`, and `on_count` is how often
//! an output has gone on.

use solder_device_logic::controller::Role;
use solder_device_logic::{Interlock, Level, OutputRules, Priority};

use super::{BoardPair, INPUT, SHED, sensor};
use crate::time::{HOUR, secs};

/// The shed has the two directions of a motor, some inputs, and a sensor at 15 degrees.
fn setup(longest_on_s: Option<u64>) -> BoardPair {
    let motor = OutputRules {
        interlock: Some(Interlock { group: "door".into(), pause: secs(0) }),
        longest_on: longest_on_s.map(secs),
        follows_rules: true,
        is_restored: false,
        ..OutputRules::default()
    };

    let mut pair = BoardPair::new();
    for input in ["top", "bottom", "night", "button"] {
        pair.add(SHED, input, INPUT);
    }
    pair.add(SHED, "temp", sensor(secs(10)));
    pair.add(SHED, "up", Role::Output(motor.clone()));
    pair.add(SHED, "down", Role::Output(motor));
    pair.set_reading("temp", 15.0);
    pair.start_both();
    pair
}

/// A rule has closed the door for the night. Then someone has begun to open it, with a command or
/// with the `button`.
fn open_door_at_night(command: &str) -> BoardPair {
    let mut pair = setup(Some(40));
    pair.put("shed/up/limit", "while shed/top off");
    pair.put("shed/down/limit", "while shed/bottom off");
    pair.put("shed/up/rule/day", "on while shed/night off");
    pair.put("shed/down/rule/night", "on while shed/night on");
    pair.put("shed/up/wire/shed/button", "toggle");
    pair.set_input(SHED, "night", Level::ON);
    pair.set_input(SHED, "bottom", Level::ON);

    if command == "button" {
        pair.press(SHED, "button");
    } else {
        pair.command(SHED, "up", command);
    }
    pair.wait(secs(1));
    pair.set_input(SHED, "bottom", Level::OFF);

    assert!(pair.is_on_after("up", secs(5)), "{command}");
    pair
}

#[test]
fn door_stays_open_until_the_next_nightfall() {
    let stops: [fn(&mut BoardPair); 4] = [
        |pair| pair.set_input(SHED, "top", Level::ON),
        |pair| pair.wait(secs(40)),
        |pair| pair.command(SHED, "up", "off"),
        |pair| pair.press(SHED, "button"),
    ];
    for command in ["on", "on keep", "button"] {
        for (index, stop) in stops.iter().enumerate() {
            let mut pair = open_door_at_night(command);

            stop(&mut pair);
            assert!(!pair.is_on_after("up", 2 * HOUR), "{command}, stop {index}");
            assert_eq!(pair.on_count("down"), 1, "{command}, stop {index}");

            pair.set_input(SHED, "night", Level::OFF);
            pair.set_input(SHED, "night", Level::ON);
            assert!(pair.is_on("down"), "{command}, stop {index}");
        }
    }
}

#[test]
fn door_closes_when_the_time_of_its_command_is_over() {
    let mut pair = open_door_at_night("on for 10m");
    pair.set_input(SHED, "top", Level::ON);

    assert!(!pair.is_on_after("down", secs(590)));
    assert!(pair.is_on_after("down", secs(10)));
}

#[test]
fn auto_for_either_output_returns_the_group_to_its_rules() {
    for output in ["up", "down"] {
        let mut pair = open_door_at_night("on keep");
        pair.set_input(SHED, "top", Level::ON);

        pair.command(SHED, output, "auto");

        assert!(pair.is_on("down"), "{output}");
    }
}

#[test]
fn waiting_output_names_the_command() {
    let pair = open_door_at_night("on keep");

    let explanation = pair.level_explanation("shed/down");

    let row = explanation.row(Priority::Safety).unwrap();
    assert_eq!(row.reason, "interlock with up, whose command from a test overrides the rules");
    assert_eq!(row.until, "the next command");
    assert_eq!(explanation.blocked, None);
}

#[test]
fn change_of_a_rule_ends_only_a_plain_command() {
    for (command, has_ended) in [("on", true), ("on for 1h", false), ("on keep", false)] {
        let mut pair = setup(None);
        pair.put("shed/down/rule/night", "on while shed/night on");
        pair.command(SHED, "up", command);
        pair.wait(secs(1));

        pair.set_input(SHED, "night", Level::ON);
        assert_eq!([pair.is_on("down"), pair.is_on("up")], [has_ended, !has_ended], "{command}");

        // Like a valve that has had to wait, an output without an end switch continues.
        pair.command(SHED, "up", "off");
        assert!(pair.is_on("down"), "{command}");
    }
}

#[test]
fn thermostat_takes_over_an_hour_after_a_plain_command() {
    let mut pair = setup(None);
    pair.put("shed/down/rule/cold", "on while shed/temp below 20");

    pair.command(SHED, "up", "on");

    assert!(pair.is_on_after("up", HOUR - secs(1)));
    assert!(pair.is_on_after("down", secs(1)));
}

#[test]
fn off_for_keeps_the_group_until_another_command_takes_it() {
    let mut pair = setup(None);
    pair.put("shed/down/rule/day", "on while shed/night off");
    pair.command(SHED, "up", "on");

    pair.command(SHED, "up", "off for 1m");
    assert!(!pair.is_on_after("down", secs(59)));
    assert!(pair.is_on_after("up", secs(1)));

    pair.command(SHED, "up", "off for 1m");
    pair.command(SHED, "down", "on");
    assert!(!pair.is_on_after("up", secs(61)));
}

#[test]
fn interlock_is_the_cause_although_the_rules_want_off_too() {
    let mut pair = setup(None);
    pair.put("shed/down/rule/night", "on while shed/night on");
    pair.command(SHED, "down", "on");
    pair.command(SHED, "up", "on");

    assert!(!pair.is_on_after("down", secs(1)));
    assert!(pair.report("shed/down").by.contains("interlock"));
}
