//! A virtual switch that rules drive is unknown while their inputs are.

use std::time::Duration;

use solder_device_logic::controller::{Role, TopicSpec, TopicValue};
use solder_device_logic::{Level, OutputRules, Report, Trust};

use super::{BoardPair, HALL, INPUT, SHED, plain_output, sensor};
use crate::time::{millis, secs};

const THRESHOLD: &str = "hall/frost/wire/hall/temp";
const BOARDS: [(usize, &str); 2] = [(HALL, "hall"), (SHED, "shed")];

/// It is freezing. On the given board, `frost` stops a pump, runs a heater and pulses a door.
fn setup((board, name): (usize, &str)) -> BoardPair {
    let mut pair = BoardPair::with_real_timeouts();
    pair.add(HALL, "temp", sensor(secs(1)));
    pair.add_virtual_switch(HALL, "frost");
    pair.add(board, "pump", plain_output());
    pair.add(board, "heater", plain_output());
    let pulse = OutputRules { pulse: Some(millis(500)), ..OutputRules::default() };
    pair.add(board, "door", Role::Output(pulse));

    pair.set_reading("temp", -5.0);
    pair.put(THRESHOLD, "below 2 until 4");
    pair.put(&format!("{name}/pump/limit"), "while hall/frost off");
    pair.put(&format!("{name}/pump/schedule"), "06:00 to 22:00");
    pair.put(&format!("{name}/heater/wire/hall/frost"), "follow");
    pair.put(&format!("{name}/door/wire/hall/frost"), "follow");
    pair.start_both();
    assert!(pair.is_on_after("heater", secs(5)));
    pair
}

fn frost(pair: &BoardPair) -> String {
    pair.store.text("devices/hall/frost")
}

#[track_caller]
fn assert_frost_returns_without_side_effects(pair: &mut BoardPair) {
    assert!(pair.is_on_after("heater", secs(30)));
    assert_eq!(frost(pair), "on");
    assert_eq!((pair.on_count("pump"), pair.on_count("door")), (0, 0));
}

#[test]
fn failed_sensor_makes_the_switch_unknown_and_stops_its_follower() {
    for board in BOARDS {
        for rule in ["below 2 until 4", "below 2 until 4 min-off 20s"] {
            let mut pair = setup(board);
            pair.put(THRESHOLD, rule);

            pair.break_sensor("temp");
            assert!(!pair.is_on_after("heater", secs(3)));
            assert_eq!(frost(&pair), "unknown");

            // A client that ignores the trust sees an uncertain "off".
            let report = pair.report("hall/frost");
            assert!(report.uncertain && report.state == "off");

            pair.set_reading("temp", -5.0);
            assert_frost_returns_without_side_effects(&mut pair);
        }
    }
}

#[test]
fn restart_clears_no_limit_and_is_no_press() {
    for board in BOARDS {
        for exit in [BoardPair::stop, BoardPair::crash, BoardPair::cut_power] {
            let mut pair = setup(board);
            exit(&mut pair, HALL);
            pair.wait(secs(3));
            pair.start(HALL);
            assert_frost_returns_without_side_effects(&mut pair);
        }
    }
}

#[test]
fn real_changes_still_act() {
    for board in BOARDS {
        let mut pair = setup(board);
        pair.set_reading("temp", 10.0);
        assert!(pair.is_on_after("pump", secs(2)));

        pair.set_reading("temp", -5.0);
        assert!(!pair.is_on_after("pump", secs(2)));
        assert_eq!(pair.on_count("door"), 1);
    }
}

#[test]
fn if_unknown_on_reaches_followers_but_is_no_press() {
    for board in BOARDS {
        let mut pair = setup(board);
        pair.put(THRESHOLD, "below 2 until 4 if-unknown on");
        pair.set_reading("temp", 10.0);
        assert!(!pair.is_on_after("heater", secs(2)));

        pair.break_sensor("temp");
        assert!(pair.is_on_after("heater", secs(3)));
        assert!(!pair.is_on("pump"));
        assert_eq!(pair.on_count("door"), 0);
    }
}

#[test]
fn override_is_known_without_the_sensor() {
    let mut pair = setup(BOARDS[SHED]);
    pair.break_sensor("temp");
    pair.wait(secs(3));

    pair.command(HALL, "frost", "off keep");
    assert!(pair.is_on_after("pump", secs(1)));
    pair.command(HALL, "frost", "auto");
    assert!(!pair.is_on_after("pump", secs(1)));
}

#[test]
fn switches_that_exclude_each_other_become_known() {
    for (board, name) in BOARDS {
        let mut pair = BoardPair::with_real_timeouts();
        pair.add(HALL, "cold", INPUT);
        pair.add_virtual_switch(HALL, "heat");
        pair.add_virtual_switch(board, "cool");
        pair.put("hall/heat/limit", &format!("while {name}/cool off"));
        pair.put(&format!("{name}/cool/limit"), "while hall/heat off");
        pair.put("hall/heat/wire/hall/cold", "follow");
        pair.put(&format!("{name}/cool/wire/hall/cold"), "follow invert");

        pair.start_both();
        assert!(pair.is_on_after("cool", secs(3)), "{name}");
        pair.set_input(HALL, "cold", Level::ON);
        assert!(pair.is_on_after("heat", secs(3)), "{name}");
        assert_eq!(pair.store.text(&format!("devices/{name}/cool")), "off");
    }
}

#[test]
fn follower_of_a_dead_thermostat_goes_off_after_a_minute() {
    let mut pair = setup(BOARDS[SHED]);
    pair.cut_power(HALL);
    assert!(pair.is_on_after("heater", secs(50)));
    assert!(!pair.is_on_after("heater", secs(10)));
}

#[test]
fn fallback_of_version_0_3_reads_as_unknown() {
    let state_in_old_report = |pair: &BoardPair| {
        let old = Report {
            trust: Trust::Current,
            uncertain: false,
            clock: None,
            ..pair.report("hall/frost")
        };
        Report::parse(&serde_json::to_vec(&old).unwrap()).unwrap().shown_state().to_owned()
    };

    let mut pair = setup(BOARDS[SHED]);
    pair.set_reading("temp", 10.0);
    pair.wait(secs(2));
    assert_eq!(state_in_old_report(&pair), "off");

    pair.break_sensor("temp");
    pair.wait(secs(2));
    assert_eq!(state_in_old_report(&pair), "unknown");

    pair.set_reading("temp", -5.0);
    pair.wait(secs(2));
    pair.stop(HALL);
    assert_eq!(state_in_old_report(&pair), "unknown");
}

#[test]
fn only_rules_rely_on_a_switch_that_outlives_its_mqtt_sender() {
    for (board, name) in BOARDS {
        for input in ["hall/water", "hall/wet", "shed/flooded"] {
            for max_age in [None, Some(secs(3600))] {
                let mut pair = BoardPair::with_real_timeouts();
                pair.add(HALL, "water", INPUT);
                let topic = TopicSpec { name: "water".to_owned(), max_age, availability: None };
                let water = pair.boards[HALL].devices.get_mut("water").unwrap();
                water.line = "mqtt water".to_owned();
                water.topic = Some(topic);
                pair.add_virtual_switch(HALL, "wet");
                pair.add_virtual_switch(SHED, "flooded");
                pair.add(board, "pump", plain_output());
                pair.add(board, "lamp", plain_output());

                pair.put("hall/wet/wire/hall/water", "follow");
                pair.put("shed/flooded/rule/wet", "on while hall/wet on");
                pair.put(&format!("{name}/lamp/rule/wet"), &format!("on while {input} on"));
                pair.put(&format!("{name}/pump/rule/day"), "on while 06:00 to 22:00");
                pair.put(&format!("{name}/pump/limit"), &format!("while {input} on"));
                pair.start_both();
                pair.with_controller(HALL, |controller, now| {
                    let value = Ok(TopicValue::Switch(true));
                    controller.topic_changed(now, "water", value, Duration::ZERO);
                });

                let case = format!("{name} reads {input}, max-age {max_age:?}");
                assert!(pair.is_on_after("lamp", secs(5)), "{case}");
                assert_eq!(pair.on_count("pump"), u64::from(max_age.is_some()), "{case}");
            }
        }
    }
}
