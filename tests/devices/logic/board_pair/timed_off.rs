//! `off for` on an output without rules, which returns to the level that it has interrupted.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`.

use solder_device_logic::controller::Role;
use solder_device_logic::{Level, OutputRules, Priority};

use super::{BoardPair, INPUT, SHED, failsafe};
use crate::time::{HOUR, secs};

/// The shed has a button, a float switch, and a running filter with these settings.
fn setup(rules: OutputRules) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(SHED, "button", INPUT);
    pair.add(SHED, "float", INPUT);
    pair.add(SHED, "filter", Role::Output(rules));
    pair.start_both();
    pair.wait(secs(1));
    pair.command(SHED, "filter", "on");
    pair
}

/// A running filter has been switched off for a minute.
fn setup_interrupted(rules: OutputRules) -> BoardPair {
    let mut pair = setup(rules);
    pair.command(SHED, "filter", "off for 1m");
    pair
}

/// What the report says will follow the override.
fn announced(pair: &mut BoardPair) -> String {
    let reports = pair.with_controller(SHED, |controller, now| controller.reports(now));
    let control = reports["filter"].control.clone().unwrap_or_default();
    control.row(Priority::Override).map(|row| row.then.clone()).unwrap_or_default()
}

#[test]
fn returns_only_to_a_lasting_level() {
    for (command, then) in
        [("on", "on"), ("on keep", "on"), ("on for 1h", "stays off"), ("off", "stays off")]
    {
        let mut pair = setup(OutputRules::default());
        pair.command(SHED, "filter", command);

        pair.put("shed/filter/set", "off for 1m");

        assert_eq!(announced(&mut pair), then, "{command}");
        assert!(!pair.is_on_after("filter", secs(59)), "{command}");
        assert_eq!(pair.is_on_after("filter", secs(1)), then == "on", "{command}");
        assert_eq!(pair.store.text("devices/shed/filter/set") == "on", then == "on", "{command}");
    }
}

#[test]
fn second_command_prolongs_cancels_or_ends_the_interruption() {
    // The levels after the command, at the end of the first minute, and after an hour.
    for (command, expected) in [
        ("off for 5m", [false, false, true]),
        ("off", [false, false, false]),
        ("off keep", [false, false, false]),
        ("auto", [true, true, true]),
    ] {
        let mut pair = setup_interrupted(OutputRules::default());

        pair.command(SHED, "filter", command);

        let levels = [secs(0), secs(60), HOUR].map(|time| pair.is_on_after("filter", time));
        assert_eq!(levels, expected, "{command}");
    }
}

#[test]
fn off_button_and_limit_cancel_the_return() {
    for (key, value) in [("wire/shed/button", "set off"), ("limit", "while shed/button off")] {
        let mut pair = setup(OutputRules::default());
        pair.put(&format!("shed/filter/{key}"), value);
        pair.command(SHED, "filter", "on");
        pair.command(SHED, "filter", "off for 1m");
        assert_eq!(announced(&mut pair), "on", "{key}");

        pair.press(SHED, "button");

        assert_eq!(announced(&mut pair), "stays off", "{key}");
        assert!(!pair.is_on_after("filter", HOUR), "{key}");
    }
}

#[test]
fn new_rule_replaces_the_return() {
    let mut pair = setup_interrupted(OutputRules::default());

    pair.put("shed/filter/rule/run", "on while shed/float on");

    assert_eq!(announced(&mut pair), "its rules decide");
    assert!(!pair.is_on_after("filter", HOUR));
}

#[test]
fn off_that_waited_for_the_board_cancels_the_return() {
    let mut pair = setup_interrupted(OutputRules::default());

    pair.disconnect(SHED);
    pair.put("shed/filter/set", "off");
    pair.wait(secs(30));
    pair.stop(SHED);
    pair.start(SHED);

    assert!(!pair.is_on_after("filter", HOUR));
}

#[test]
fn interruptions_give_no_new_longest_on() {
    let mut pair = setup(OutputRules { longest_on: Some(secs(100)), ..OutputRules::default() });

    for _ in 0..2 {
        pair.wait(secs(40));
        pair.command(SHED, "filter", "off for 5m");
        assert!(pair.is_on_after("filter", secs(300)));
    }

    assert!(pair.is_on_after("filter", secs(19)));
    assert!(!pair.is_on_after("filter", secs(1)));
}

#[test]
fn on_during_the_interruption_starts_a_new_run() {
    let mut pair = setup(OutputRules { longest_on: Some(secs(100)), ..OutputRules::default() });
    pair.wait(secs(90));
    pair.command(SHED, "filter", "off for 5m");

    pair.command(SHED, "filter", "on");

    assert!(pair.is_on_after("filter", secs(99)));
}

#[test]
fn off_for_does_not_undo_a_failsafe() {
    let mut pair = setup(failsafe(Level::OFF, secs(30)));
    pair.disconnect(SHED);
    assert!(!pair.is_on_after("filter", secs(30)));

    pair.command(SHED, "filter", "off for 1s");

    assert!(!pair.is_on_after("filter", secs(2)));
}

#[test]
fn returns_after_a_restart_only_to_a_level_that_is_restored() {
    let default = OutputRules::default;
    let cases = [
        (default(), None, true),
        (failsafe(Level::OFF, secs(5)), None, true),
        (OutputRules { is_restored: false, initial: Level::ON, ..default() }, None, true),
        (OutputRules { is_restored: false, ..default() }, None, false),
        (OutputRules { longest_on: Some(HOUR), ..default() }, None, false),
        (default(), Some("while shed/float off"), false),
    ];
    for (rules, limit, returns) in cases {
        for end_process in [BoardPair::stop, BoardPair::crash, BoardPair::cut_power] {
            let mut pair = setup(rules.clone());
            if let Some(limit) = limit {
                pair.put("shed/filter/limit", limit);
                pair.command(SHED, "filter", "on");
            }
            pair.command(SHED, "filter", "off for 1m");

            end_process(&mut pair, SHED);
            pair.start(SHED);

            assert_eq!(announced(&mut pair), if returns { "on" } else { "stays off" }, "{rules:?}");
            assert!(!pair.is_on_after("filter", secs(59)), "{rules:?}");
            assert_eq!(pair.is_on_after("filter", secs(2)), returns, "{rules:?}");
        }
    }
}
