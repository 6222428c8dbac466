//! Details of output control that the random simulation leaves open.

use solder_control::device::controller::{CounterSpec, Role};
use solder_control::device::{Bias, Blocked, Failsafe, Interlock, Level, OutputRules, Priority};

use super::pair::{HALL, Pair, SHED, calendar, sensor, unix_s};
use super::world::{ms, s};

const THERMOSTAT: &str = "shed/relay/wire/shed/temp";

/// It is noon, and 15 degrees. The outputs `relay` and `fan` have these settings.
fn start(settings: OutputRules) -> Pair {
    let counter = CounterSpec { unit: "L".into(), scale: 1.0, offset: 0.0, interval: s(60) };
    let devices = vec![
        (HALL, "lamp", Role::Output(OutputRules::default())),
        (SHED, "temp", sensor(s(10), 0)),
        (SHED, "button", Role::Input(Bias::AsIs)),
        (SHED, "meter", Role::Counter(counter)),
        (SHED, "relay", Role::Output(settings.clone())),
        (SHED, "fan", Role::Output(settings)),
    ];

    let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
    pair.values.insert("temp".into(), 15.0);
    pair.start(HALL);
    pair.start(SHED);
    pair
}

fn press(pair: &mut Pair, input: &str) {
    for is_on in [true, false] {
        pair.set_input(SHED, input, is_on);
        pair.wait(s(1));
    }
}

fn step_clock(pair: &mut Pair, seconds: i64) {
    pair.clock_s = pair.clock_s.map(|clock_s| clock_s + seconds);
    pair.settle();
}

fn failsafe(level: Level) -> OutputRules {
    OutputRules { failsafe: Some(Failsafe { level, after: Some(s(5)) }), ..OutputRules::default() }
}

#[test]
fn a_momentary_output_pulses_once_per_window() {
    let mut pair = start(OutputRules { pulse: Some(ms(500)), ..OutputRules::default() });
    pair.put("shed/relay/schedule", "12:01 to 12:10; 12:15 to 12:20 while shed/button off");
    pair.wait(s(90));
    press(&mut pair, "button");
    assert_eq!(pair.starts["relay"], 1, "the condition has flapped");

    pair.cut_power(SHED);
    pair.start(SHED);
    step_clock(&mut pair, -60);
    pair.wait(s(120));
    assert_eq!(pair.starts["relay"], 1, "the clock has stepped back");

    pair.wait(s(900));
    assert_eq!(pair.starts["relay"], 2);
}

#[test]
fn a_count_survives_a_start_without_its_counter() {
    for has_quorum in [true, false] {
        let mut pair = start(OutputRules::default());
        pair.connect(SHED, has_quorum);
        press(&mut pair, "meter");
        pair.stop(SHED);

        let meter = pair.boards[SHED].devices.remove("meter").expect("a counter");
        pair.start(SHED);
        pair.wait(s(10));
        pair.cut_power(SHED);

        pair.boards[SHED].devices.insert("meter".into(), meter);
        pair.start(SHED);
        assert_eq!(pair.report("shed/meter").state, "1", "with a quorum: {has_quorum}");
    }
}

#[test]
fn min_off_applies_after_a_failsafe() {
    let mut pair = start(failsafe(Level::OFF));
    pair.put(THERMOSTAT, "below 20 until 21 min-off 1m");
    pair.wait(s(60));
    assert!(pair.is_on("relay"));

    pair.connect(SHED, false);
    pair.wait(s(5));
    pair.connect(SHED, true);
    pair.wait(s(59));
    assert!(!pair.is_on("relay"));

    pair.wait(s(1));
    assert!(pair.is_on("relay"));
}

#[test]
fn off_for_counts_downtime_only_with_a_trusted_clock() {
    for (is_trusted, remaining_s) in [(true, 300), (false, 500)] {
        let mut pair = start(OutputRules::default());
        pair.put(THERMOSTAT, "below 20 until 21");
        pair.command(SHED, "relay", "off for 10m");
        step_clock(&mut pair, 3600);
        pair.wait(s(100));

        pair.stop(SHED);
        pair.wait(s(200));
        pair.clock_s = pair.clock_s.filter(|_| is_trusted);
        pair.start(SHED);

        pair.wait(s(remaining_s - 1));
        assert!(!pair.is_on("relay"), "trusted: {is_trusted}");
        pair.wait(s(2));
        assert!(pair.is_on("relay"), "trusted: {is_trusted}");
    }
}

#[test]
fn a_limit_and_off_keep_beat_failsafe_on_at_a_stop() {
    let mut pair = start(failsafe(Level::ON));
    pair.put("shed/relay/limit", "shed/button off");
    pair.command(SHED, "relay", "on");
    pair.command(SHED, "fan", "off keep");

    pair.stop(SHED);
    assert!(!pair.is_on("relay") && !pair.is_on("fan"));
}

#[test]
fn an_unreadable_limit_keeps_the_output_off_and_is_reported() {
    let mut pair = start(OutputRules::default());
    pair.put(THERMOSTAT, "below 20 until 21");
    pair.put("shed/relay/limit", "nonsense");
    pair.wait(s(1));

    let control = pair.report("shed/relay").control.expect("a priority table");
    assert_eq!(control.blocked, Some(Blocked::UnreadableLimit));
    assert!(!pair.is_on("relay"));

    pair.delete("shed/relay/limit");
    assert!(pair.is_on("relay"));
}

#[test]
fn an_output_follows_an_output_of_another_board_across_a_restart() {
    let mut pair = start(OutputRules::default());
    pair.put("shed/relay/wire/hall/lamp", "follow");
    pair.command(HALL, "lamp", "on");
    assert!(pair.is_on("relay"));

    pair.stop(SHED);
    assert!(!pair.is_on("relay"));
    pair.start(SHED);
    assert!(pair.is_on("relay"));

    pair.command(HALL, "lamp", "off");
    assert!(!pair.is_on("relay"));
}

#[test]
fn only_a_press_by_a_person_ends_off_keep() {
    let mut pair = start(OutputRules::default());
    pair.put("shed/relay/wire/shed/fan", "set on");
    pair.put("shed/relay/wire/shed/button", "set on");
    pair.command(SHED, "relay", "off keep");

    pair.command(SHED, "fan", "on");
    assert!(!pair.is_on("relay"));
    press(&mut pair, "button");
    assert!(pair.is_on("relay"));
}

#[test]
fn a_hold_wire_works_only_while_its_condition_holds() {
    let mut pair = start(OutputRules::default());
    pair.put("shed/relay/wire/shed/button", "hold 10m while 12:01 to 12:02");
    press(&mut pair, "button");
    pair.wait(s(60));
    assert_eq!(pair.starts["relay"], 0);

    press(&mut pair, "button");
    assert!(pair.is_on("relay"));
    pair.wait(s(60));
    assert!(!pair.is_on("relay"));
}

#[test]
fn a_loop_of_wires_is_throttled() {
    let mut pair = start(OutputRules::default());
    pair.put("shed/relay/wire/shed/fan", "follow invert");
    pair.put("shed/fan/wire/shed/relay", "follow");
    pair.wait(s(60));
    assert!((20..=110).contains(&pair.starts["relay"]), "{:?}", pair.starts);
}

#[test]
fn an_output_that_follows_its_rules_resumes_when_its_interlock_is_free() {
    let mut pair = start(OutputRules {
        interlock: Some(Interlock { group: "air".into(), pause: s(1) }),
        follows_rules: true,
        is_restored: false,
        ..OutputRules::default()
    });
    pair.put(THERMOSTAT, "below 20 until 21");
    pair.wait(s(5));
    pair.command(SHED, "fan", "off");
    pair.wait(s(5));
    assert_eq!(pair.starts["relay"], 1, "a redundant off must not interrupt the other output");

    pair.command(SHED, "fan", "on for 1m");
    pair.wait(s(30));
    assert!(pair.is_on("fan") && !pair.is_on("relay"));
    pair.wait(s(35));
    assert!(!pair.is_on("fan") && pair.is_on("relay"));
}

#[test]
fn a_condition_that_becomes_true_with_the_release_starts_no_hold() {
    let mut pair = start(OutputRules::default());
    pair.put("shed/relay/wire/shed/button", "hold 10m while shed/button off");
    press(&mut pair, "button");
    assert_eq!(pair.starts["relay"], 0);
}

#[test]
fn a_command_of_unknown_age_does_not_end_off_keep() {
    for pending in ["on", "auto", "off", "off for 1s"] {
        let mut pair = start(OutputRules::default());
        pair.put(THERMOSTAT, "below 20 until 21");
        pair.connect(SHED, false);
        pair.put("shed/relay/set", pending);
        pair.wait(s(60));
        pair.command(SHED, "relay", "off keep");

        pair.connect(SHED, true);
        pair.wait(s(3700));
        assert!(!pair.is_on("relay"), "{pending}");
    }
}

#[test]
fn off_keep_survives_a_start_without_its_output() {
    let mut pair = start(OutputRules::default());
    pair.put(THERMOSTAT, "below 20 until 21");
    pair.command(SHED, "relay", "off keep");
    pair.stop(SHED);

    let relay = pair.boards[SHED].devices.remove("relay").expect("an output");
    pair.start(SHED);
    pair.wait(s(10));
    pair.stop(SHED);

    pair.boards[SHED].devices.insert("relay".into(), relay);
    pair.start(SHED);
    pair.wait(s(10));
    assert_eq!(pair.starts["relay"], 1);
}

#[test]
fn a_threshold_waits_for_min_on_before_it_takes_over() {
    for is_by_wire in [true, false] {
        let mut pair = start(OutputRules::default());
        pair.put(THERMOSTAT, "below 5 until 6 min-on 2h");
        if is_by_wire {
            pair.put("shed/relay/wire/shed/button", "follow");
            pair.set_input(SHED, "button", true);
        } else {
            pair.command(SHED, "relay", "on");
        }

        pair.wait(s(7199));
        assert!(pair.is_on("relay"), "by a wire: {is_by_wire}");
        pair.wait(s(1));
        assert!(!pair.is_on("relay"), "by a wire: {is_by_wire}");
    }
}

/// A wire has just switched off a relay with `longest-on`, although its threshold wants it on.
fn start_with_waiting_threshold() -> Pair {
    let mut pair = start(OutputRules { longest_on: Some(s(600)), ..failsafe(Level::OFF) });
    pair.put(THERMOSTAT, "below 20 until 21");
    pair.put("shed/relay/wire/shed/button", "follow");
    press(&mut pair, "button");
    assert!(!pair.is_on("relay"));
    pair
}

#[test]
fn a_threshold_takes_over_after_a_failsafe_that_changed_nothing() {
    let mut pair = start_with_waiting_threshold();
    pair.connect(SHED, false);
    pair.wait(s(10));
    pair.connect(SHED, true);

    pair.wait(s(3600));
    assert!(pair.is_on("relay"));
}

#[test]
fn a_takeover_that_longest_on_cancels_is_reported() {
    let mut pair = start_with_waiting_threshold();
    pair.command(SHED, "relay", "on");
    pair.wait(s(3700));

    let control = pair.report("shed/relay").control.expect("a priority table");
    assert_eq!(control.blocked, Some(Blocked::LongestOn));
    assert!(!pair.is_on("relay"));
}

#[test]
fn an_override_names_longest_on_if_that_ends_it_first() {
    for (command, is_named) in [("on keep", true), ("on for 1h", true), ("on for 1s", false)] {
        let mut pair = start(OutputRules { longest_on: Some(s(4)), ..OutputRules::default() });
        pair.command(SHED, "relay", command);

        let control = pair.report("shed/relay").control.expect("a priority table");
        let end = control.row(Priority::Override).expect("an override").end();
        assert_eq!(end.contains("4s (longest-on)"), is_named, "{command}: {end}");
    }
}
