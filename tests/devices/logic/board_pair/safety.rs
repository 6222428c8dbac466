//! How an output's safety settings interact with its automations.
//!
//! - A *failsafe* forces a level while the board has no quorum, and at a clean stop.
//! - `longest-on` switches the output off after a time.
//! - An *interlock* allows only one output of a group to be on.
//! - A *limit* keeps the output off unless its condition is known to be true.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `is_on_after` lets time pass before it reads the output. `put`
//! writes a key below `devices/`, and `on_count` is how often an output has gone on. The key
//! `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to another device. The
//! *threshold* `below 20 until 21` wants the output on below 20 degrees, so it always does here.
//! `follow` copies an input. The command `off keep` keeps an output off until the next command.

use solder_device_logic::controller::Role;
use solder_device_logic::{Blocked, Interlock, Level, OutputRules};

use super::{BoardPair, INPUT, SHED, failsafe, sensor};
use crate::time::{HOUR, secs};

const THRESHOLD: &str = "shed/relay/wire/shed/temp";

/// The shed has a button, a sensor at 15 degrees, and a relay and a fan with these settings.
fn setup(rules: OutputRules) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(SHED, "temp", sensor(secs(10)));
    pair.add(SHED, "button", INPUT);
    pair.add(SHED, "relay", Role::Output(rules.clone()));
    pair.add(SHED, "fan", Role::Output(rules));
    pair.set_reading("temp", 15.0);
    pair.start_both();
    pair
}

/// `min-off 1m` keeps the relay off for at least a minute, after the start and after the failsafe.
#[test]
fn min_off_applies_after_a_failsafe() {
    // The failsafe switches the relay off after five seconds without a quorum.
    let mut pair = setup(failsafe(Level::OFF, secs(5)));
    pair.put(THRESHOLD, "below 20 until 21 min-off 1m");
    assert!(pair.is_on_after("relay", secs(60)));

    pair.disconnect(SHED);
    pair.wait(secs(5));
    pair.connect(SHED);

    // The minute counts from when the failsafe switched the relay off: 59 s, and then 1 s more.
    assert!(!pair.is_on_after("relay", secs(59)));
    assert!(pair.is_on_after("relay", secs(1)));
}

/// A clean stop normally leaves an output at its failsafe level, here "on". But nothing checks a
/// limit while Solder is stopped, so an output with a limit goes off even if the limit is
/// satisfied, as it is here.
#[test]
fn limit_and_off_keep_take_priority_over_failsafe_on_at_a_stop() {
    let mut pair = setup(failsafe(Level::ON, secs(5)));
    pair.put("shed/relay/limit", "shed/button off");
    pair.command(SHED, "relay", "on");
    pair.command(SHED, "fan", "off keep");

    pair.stop(SHED);

    assert!(!pair.is_on("relay"));
    assert!(!pair.is_on("fan"));
}

#[test]
fn invalid_limit_keeps_the_output_off_and_is_reported() {
    let mut pair = setup(OutputRules::default());
    pair.put(THRESHOLD, "below 20 until 21");

    pair.put("shed/relay/limit", "nonsense");
    assert!(!pair.is_on_after("relay", secs(1)));
    assert_eq!(pair.level_explanation("shed/relay").blocked, Some(Blocked::UnreadableLimit));

    pair.delete("shed/relay/limit");
    assert!(pair.is_on("relay"));
}

/// A command for the fan takes the interlock, which switches the relay off. By default, the relay
/// would then stay off. With `restore = "rules"` in the config file, it returns to the level that
/// its threshold wants as soon as the fan is off again.
#[test]
fn output_that_follows_its_rules_resumes_when_its_interlock_is_free() {
    let mut pair = setup(OutputRules {
        interlock: Some(Interlock { group: "air".into(), pause: secs(1) }),
        // `restore = "rules"` sets these two fields: follow the wires, not the last saved level.
        follows_rules: true,
        is_restored: false,
        ..OutputRules::default()
    });
    pair.put(THRESHOLD, "below 20 until 21");
    pair.wait(secs(5));

    // A redundant "off" for the fan does not interrupt the relay.
    pair.command(SHED, "fan", "off");
    pair.wait(secs(5));
    assert_eq!(pair.on_count("relay"), 1);

    pair.command(SHED, "fan", "on for 1m");
    pair.wait(secs(30));
    assert!(pair.is_on("fan"));
    assert!(!pair.is_on("relay"));

    pair.wait(secs(35));
    assert!(!pair.is_on("fan"));
    assert!(pair.is_on("relay"));
}

/// Of several wires, the one that changed last decides. A threshold whose sensor stays cold would
/// never get its turn, so Solder lets it *take over* a fixed hour after another wire has switched
/// the output. Here, a `follow` wire has just switched the relay off, and that hour has begun. The
/// relay has a failsafe and a `longest-on` time of ten minutes.
fn setup_with_waiting_threshold() -> BoardPair {
    let rules = OutputRules { longest_on: Some(secs(600)), ..failsafe(Level::OFF, secs(5)) };
    let mut pair = setup(rules);
    pair.put(THRESHOLD, "below 20 until 21");
    pair.put("shed/relay/wire/shed/button", "follow");
    // A press includes the release, at which the `follow` wire switches the relay off.
    pair.press(SHED, "button");
    assert!(!pair.is_on("relay"));
    pair
}

/// The relay is off already, so the failsafe has nothing to switch off, and the takeover stays due.
#[test]
fn threshold_takes_over_after_a_failsafe_that_changed_nothing() {
    let mut pair = setup_with_waiting_threshold();

    pair.disconnect(SHED);
    pair.wait(secs(10));
    pair.connect(SHED);

    assert!(pair.is_on_after("relay", HOUR));
}

/// `longest-on` ends the command after ten minutes. This time, a safety setting has really switched
/// the relay off, and a takeover must not undo that. So the takeover does not happen, and the
/// relay's report must say why it stays off.
#[test]
fn takeover_that_longest_on_cancels_is_reported() {
    let mut pair = setup_with_waiting_threshold();

    pair.command(SHED, "relay", "on");

    assert!(!pair.is_on_after("relay", HOUR + secs(100)));
    assert_eq!(pair.level_explanation("shed/relay").blocked, Some(Blocked::LongestOn));
}
