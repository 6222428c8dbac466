//! Overrides: commands that contradict an output's automations.
//!
//! A plain `on` or `off` overrides a threshold for an hour. `off for 10m` lasts for its time, and
//! `off keep` lasts until a person ends it.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`, and `on_count` is how often
//! an output has gone on. The key `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to
//! another device. The *threshold* `below 20 until 21` switches on below 20 degrees, and off at 21
//! degrees. `set on` gives the command "on" when the source goes on, and `follow` copies the
//! source. A clock is *trusted* if NTP or a real-time clock has confirmed it. The expected texts
//! are in `overrides.golden`.

use solder_device_logic::controller::Role;
use solder_device_logic::{Level, OutputRules, Priority};
use test_support::golden;

use super::{BoardPair, INPUT, SHED, plain_output, sensor};
use crate::time::{HOUR, secs};

const THRESHOLD: &str = "shed/relay/wire/shed/temp";

/// The shed has a button, a fan, a sensor at 15 degrees, and a relay with these settings.
fn setup(relay_rules: OutputRules) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(SHED, "temp", sensor(secs(10)));
    pair.add(SHED, "button", INPUT);
    pair.add(SHED, "fan", plain_output());
    pair.add(SHED, "relay", Role::Output(relay_rules));
    pair.set_reading("temp", 15.0);
    pair.start_both();
    pair
}

/// A threshold has switched the relay on.
fn setup_heating() -> BoardPair {
    let mut pair = setup(OutputRules::default());
    pair.put(THRESHOLD, "below 20 until 21");
    pair
}

#[test]
fn off_for_counts_downtime_only_with_a_trusted_clock() {
    // Of the 600 s, a trusted clock deducts both the 100 s of uptime and the 200 s of downtime.
    // Without it, the board cannot tell how long it was down, and deducts only the uptime.
    for (is_clock_trusted, remaining) in [(true, secs(300)), (false, secs(500))] {
        let mut pair = setup_heating();
        pair.command(SHED, "relay", "off for 10m");

        // A jump of the clock does not count. Solder runs for 100 s, and is then down for 200 s.
        pair.move_wall_clock_s(3600);
        pair.wait(secs(100));
        pair.stop(SHED);
        pair.wait(secs(200));
        if !is_clock_trusted {
            pair.wall_clock_start_s = None;
        }
        pair.start(SHED);

        assert!(!pair.is_on_after("relay", remaining - secs(1)), "trusted: {is_clock_trusted}");
        assert!(pair.is_on_after("relay", secs(2)), "trusted: {is_clock_trusted}");
    }
}

/// The board learns the time only after its start, when the relay has no window any more.
#[test]
fn override_ends_with_a_window_that_was_removed_during_the_downtime() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/relay/rule/lunch", "while 11:00 to 14:00");
    pair.command(SHED, "relay", "off");
    pair.wait(secs(10));

    pair.stop(SHED);
    pair.delete("shed/relay/rule/lunch");
    pair.put("shed/relay/rule/released", "while shed/button off");
    pair.wait(3 * HOUR);
    let wall_clock_start_s = pair.wall_clock_start_s.take();
    pair.start(SHED);
    assert!(!pair.is_on_after("relay", secs(10)));

    pair.wall_clock_start_s = wall_clock_start_s;
    pair.run_until_idle();
    assert!(pair.is_on("relay"));
}

/// Both wires give the command "on", but only a button press counts as the act of a person.
#[test]
fn off_keep_is_ended_by_a_button_but_not_by_another_output() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/relay/wire/shed/fan", "set on");
    pair.put("shed/relay/wire/shed/button", "set on");
    pair.command(SHED, "relay", "off keep");

    pair.command(SHED, "fan", "on");
    assert!(!pair.is_on("relay"));

    pair.press(SHED, "button");
    assert!(pair.is_on("relay"));
}

#[test]
fn off_keep_is_not_ended_by_a_command_of_unknown_age() {
    for delayed_command in ["on", "auto", "off", "off for 1s"] {
        let mut pair = setup_heating();

        // `put` goes through the cluster, and `command` is given on the shed itself. When the shed
        // reconnects, it cannot tell which came first, and must keep the relay off.
        pair.disconnect(SHED);
        pair.put("shed/relay/set", delayed_command);
        pair.wait(secs(60));
        pair.command(SHED, "relay", "off keep");
        pair.connect(SHED);

        // Had the delayed command replaced `off keep`, the relay would be on within an hour.
        assert!(!pair.is_on_after("relay", HOUR + secs(100)), "{delayed_command}");
    }
}

#[test]
fn off_keep_survives_a_start_without_its_output() {
    let mut pair = setup_heating();
    pair.command(SHED, "relay", "off keep");
    pair.stop(SHED);

    let relay = pair.boards[SHED].devices.remove("relay").unwrap();
    pair.start(SHED);
    pair.wait(secs(10));
    pair.stop(SHED);

    pair.add(SHED, "relay", relay.role);
    pair.start(SHED);
    pair.wait(secs(10));
    assert_eq!(pair.on_count("relay"), 1, "the relay was on only before the override");
}

/// At 15 degrees, the threshold wants "off". It would take over from a wire or a command after an
/// hour, but `min-on` keeps the relay on for two hours.
#[test]
fn threshold_waits_for_min_on_before_it_takes_over() {
    for is_switched_by_wire in [true, false] {
        let mut pair = setup(OutputRules::default());
        pair.put(THRESHOLD, "below 5 until 6 min-on 2h");

        if is_switched_by_wire {
            pair.put("shed/relay/wire/shed/button", "follow");
            pair.set_input(SHED, "button", Level::ON);
        } else {
            pair.command(SHED, "relay", "on");
        }

        assert!(pair.is_on_after("relay", 2 * HOUR - secs(1)), "wire: {is_switched_by_wire}");
        assert!(!pair.is_on_after("relay", secs(1)), "wire: {is_switched_by_wire}");
    }
}

/// `longest_on` switches the relay off after four seconds, whatever the command says. Checks the text
/// with which `solder gpio why` says when the command ends.
#[test]
fn reported_end_of_an_override_names_longest_on_only_if_that_comes_first() {
    for command in ["on keep", "on for 1h", "on for 1s"] {
        let mut pair = setup(OutputRules { longest_on: Some(secs(4)), ..OutputRules::default() });

        pair.command(SHED, "relay", command);

        let explanation = pair.level_explanation("shed/relay");
        golden::assert_message(command, &explanation.row(Priority::Override).unwrap().end());
    }
}
