//! Named rules, the conditions `for` and `within`, and the minimum times of an output.

use solder_device_logic::controller::Role;
use solder_device_logic::{Failure, Level, OutputRules};

use super::{BoardPair, HALL, INPUT, SHED, sensor};
use crate::time::secs;

const RULE: &str = "shed/pump/rule/main";

/// Sensors are read every ten seconds, and start at 20.
pub(super) fn setup(rules: OutputRules) -> BoardPair {
    let mut pair = BoardPair::with_real_timeouts();
    pair.add(HALL, "motion", INPUT);
    pair.add(HALL, "roof", sensor(secs(10)));
    pair.add(SHED, "door", INPUT);
    pair.add(SHED, "pool", sensor(secs(10)));
    pair.add(SHED, "pump", Role::Output(rules));
    pair.set_reading("roof", 20.0);
    pair.set_reading("pool", 20.0);
    pair.start_both();
    pair
}

pub(super) fn runs_at(pair: &mut BoardPair, sensor: &str, value: f64) -> bool {
    pair.set_reading(sensor, value);
    pair.is_on_after("pump", secs(10))
}

/// Lets an input change and change back before the controller can see its level.
fn blip(pair: &mut BoardPair, board: usize, input: &str) {
    let is_on = pair.is_on(input);
    pair.with_controller(board, |controller, now| controller.input_changed(now, input, is_on, 2));
}

#[test]
fn output_is_on_while_any_rule_wants_it() {
    let mut pair = setup(OutputRules::default());
    pair.put(RULE, "while 11:00 to 13:00 while shed/pool below 20 until 21");
    pair.put("shed/pump/rule/frost", "while shed/pool below 5 until 6");
    assert!(runs_at(&mut pair, "pool", 4.0));
    assert!(runs_at(&mut pair, "pool", 10.0));
    assert!(!pair.is_on_after("pump", secs(3600)));

    assert!(runs_at(&mut pair, "pool", 4.0));
    pair.wait(secs(1));
    assert_eq!(pair.report("shed/pump").by, "rule frost");
    pair.put("shed/pump/rule/frost", "paused on while shed/pool below 5 until 6");
    assert!(!pair.is_on("pump"));
    pair.wait(secs(1));
    assert_eq!(pair.report("shed/pump").by, "the pause or removal of rule frost");
}

#[test]
fn only_a_change_of_the_combined_level_ends_a_command() {
    let mut pair = setup(OutputRules::default());
    pair.put(RULE, "while 11:00 to 12:10");
    pair.put("shed/pump/rule/door", "while shed/door on");
    pair.command(SHED, "pump", "off");
    pair.press(SHED, "door");
    pair.set_input(SHED, "door", Level::ON);
    assert!(!pair.is_on_after("pump", secs(900)));

    pair.set_input(SHED, "door", Level::OFF);
    pair.set_input(SHED, "door", Level::ON);
    assert!(pair.is_on("pump"));
}

#[test]
fn compares_two_sensors_and_needs_both() {
    let mut pair = setup(OutputRules::default());
    pair.put(RULE, "while hall/roof above shed/pool + 5 until shed/pool + 2");
    assert!(!runs_at(&mut pair, "roof", 25.0));
    assert!(runs_at(&mut pair, "roof", 25.1));
    assert!(runs_at(&mut pair, "pool", 23.0));

    // The hysteresis survives a restart.
    pair.stop(SHED);
    assert!(!pair.is_on("pump"));
    pair.start(SHED);
    assert!(runs_at(&mut pair, "pool", 23.0));
    assert!(!runs_at(&mut pair, "pool", 23.1));

    assert!(runs_at(&mut pair, "pool", 10.0));
    pair.break_sensor("pool");
    assert!(!pair.is_on_after("pump", secs(10)));
}

#[test]
fn crossed_bounds_do_not_oscillate() {
    let mut pair = setup(OutputRules::default());
    pair.put(RULE, "while shed/pool below 25 until hall/roof");
    assert!(runs_at(&mut pair, "pool", 19.0));
    assert!(!runs_at(&mut pair, "pool", 22.0));
    assert!(!pair.is_on_after("pump", secs(60)));
    assert_eq!(pair.on_count("pump"), 1);
}

#[test]
fn for_begins_again_after_a_blip_and_after_a_restart() {
    let mut pair = setup(OutputRules::default());
    pair.put(RULE, "while shed/door open for 5m");
    pair.set_input(SHED, "door", Level::ON);
    pair.wait(secs(200));
    blip(&mut pair, SHED, "door");
    assert!(!pair.is_on_after("pump", secs(299)));
    assert!(!pair.level_explanation("shed/pump").provisional);
    assert!(pair.is_on_after("pump", secs(1)));

    pair.power_cycle(SHED);
    assert!(!pair.is_on_after("pump", secs(299)));
    assert!(pair.level_explanation("shed/pump").provisional);
    assert!(pair.is_on_after("pump", secs(1)));
}

#[test]
fn for_does_not_count_the_time_in_which_its_board_was_silent() {
    let mut pair = setup(OutputRules::default());
    pair.put(RULE, "while hall/motion on for 30s");
    pair.set_input(HALL, "motion", Level::ON);
    pair.wait(secs(2));
    pair.disconnect(HALL);
    pair.wait(secs(40));
    pair.connect(HALL);

    assert!(!pair.is_on_after("pump", secs(25)));
    assert!(pair.is_on_after("pump", secs(10)));
}

#[test]
fn within_sees_short_presses_and_ends_with_a_restart() {
    for (board, input, device) in [(SHED, "door", "shed/door"), (HALL, "motion", "hall/motion")] {
        let mut pair = setup(OutputRules::default());
        pair.put(RULE, &format!("while {device} on within 2m"));
        pair.wait(secs(2));
        blip(&mut pair, board, input);
        assert!(pair.is_on_after("pump", secs(100)));
        blip(&mut pair, board, input);
        assert!(pair.is_on_after("pump", secs(119)));
        assert!(!pair.is_on_after("pump", secs(2)));

        pair.press(board, input);
        pair.power_cycle(SHED);
        assert!(!pair.is_on_after("pump", secs(5)));
        assert_eq!(pair.on_count("pump"), 2);
    }
}

#[test]
fn within_ignores_a_press_from_an_outage() {
    let mut pair = setup(OutputRules::default());
    pair.put(RULE, "while hall/motion on within 10s");
    pair.wait(secs(2));
    pair.disconnect(HALL);
    pair.press(HALL, "motion");
    pair.wait(secs(30));
    pair.connect(HALL);

    pair.wait(secs(5));
    assert_eq!(pair.on_count("pump"), 0);
}

#[test]
fn limit_takes_for_and_within() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/pump/limit", "shed/door closed for 1m; hall/motion on within 2m");
    pair.press(HALL, "motion");
    assert!(matches!(pair.failing_command(SHED, "pump", "on"), Failure::Limited { .. }));

    pair.wait(secs(60));
    pair.command(SHED, "pump", "on");
    blip(&mut pair, HALL, "motion");
    assert!(pair.is_on_after("pump", secs(119)));
    assert!(!pair.is_on_after("pump", secs(2)));
}

#[test]
fn minimum_times_restrain_all_rules() {
    let mut pair =
        setup(OutputRules { min_on: secs(60), min_off: secs(300), ..OutputRules::default() });
    pair.put(RULE, "while shed/door on");
    pair.put("shed/pump/wire/hall/motion", "follow");
    pair.set_input(SHED, "door", Level::ON);
    assert!(!pair.is_on_after("pump", secs(299)));
    assert!(pair.is_on_after("pump", secs(1)));

    pair.set_input(SHED, "door", Level::OFF);
    assert!(pair.is_on_after("pump", secs(59)));
    assert!(!pair.is_on_after("pump", secs(1)));

    pair.set_input(HALL, "motion", Level::ON);
    assert!(!pair.is_on_after("pump", secs(299)));
    assert!(pair.is_on_after("pump", secs(1)));
}

#[test]
fn only_rules_wait_for_min_on() {
    let events: [fn(&mut BoardPair); 6] = [
        |pair| pair.command(SHED, "pump", "off"),
        |pair| pair.put("shed/pump/limit", "shed/door on"),
        |pair| pair.break_sensor("pool"),
        |pair| pair.delete(RULE),
        |pair| pair.stop(SHED),
        |pair| pair.crash(SHED),
    ];
    for (index, event) in events.into_iter().enumerate() {
        let mut pair = setup(OutputRules { min_on: secs(600), ..OutputRules::default() });
        pair.put(RULE, "while shed/pool below 20 until 21");
        assert!(runs_at(&mut pair, "pool", 15.0));
        assert!(runs_at(&mut pair, "pool", 25.0));

        event(&mut pair);
        assert!(!pair.is_on_after("pump", secs(10)), "event {index}");
    }
}
