//! Virtual numbers: a set point and a reading in the hall drive a heater in the shed.

use solder_base::types::txn;
use solder_device_logic::controller::{
    CheckResult, DeviceSpec, Dimming, NoValue, NumberSpec, ReportCheck, Role, TopicSpec, TopicValue,
};
use solder_device_logic::{
    DeviceName, DeviceRegistry, EffectError, Failure, Health, Number, NumberRange, Outcome,
};

use super::{BoardPair, HALL, INPUT, SHED, plain_output, sensor};
use crate::time::{millis, secs};

fn number(max_age_ms: Option<u64>) -> DeviceSpec {
    let range = NumberRange {
        min: Number(0.0),
        max: Number(30.0),
        step: Number(1.0),
        gap: Number(0.5),
        max_age_ms,
    };
    let role = Role::Number(NumberSpec { range, unit: String::new(), initial: None });
    DeviceSpec::new("virtual", role, Dimming::Unsupported)
}

fn setup() -> BoardPair {
    let mut pair = BoardPair::with_real_timeouts();
    pair.boards[HALL].devices.insert("target".into(), number(None));
    pair.boards[HALL].devices.insert("temp".into(), number(Some(60_000)));
    pair.add(SHED, "heater", plain_output());
    pair.start_both();
    pair.put("shed/heater/rule/warm", "while hall/temp below hall/target");
    pair
}

/// Sets a number on its own board, and waits for its report.
fn set(pair: &mut BoardPair, name: &str, value: f64) -> Result<(), Failure> {
    pair.with_controller(HALL, |controller, now| {
        controller.set_number(now, name, Number(value), "a test", 1)
    })?;
    pair.wait(secs(1));
    Ok(())
}

fn state(pair: &mut BoardPair, name: &str) -> String {
    pair.with_controller(HALL, |controller, now| controller.reports(now)[name].state.clone())
}

#[test]
fn set_point_supplies_the_hysteresis() {
    let mut pair = setup();
    set(&mut pair, "target", 20.0).unwrap();
    for (temp, is_on) in [(20.0, false), (19.9, true), (20.4, true), (20.5, false), (20.1, false)] {
        set(&mut pair, "temp", temp).unwrap();
        assert_eq!(pair.is_on("heater"), is_on, "at {temp}");
    }
}

#[test]
fn rejected_values_change_nothing() {
    let mut pair = setup();
    pair.put("hall/target/set", "1");
    assert!(set(&mut pair, "target", 30.1).is_err());
    for text in ["-1", "on", "NaN", "toggle", ""] {
        pair.put("hall/target/set", text);
        assert_eq!(state(&mut pair, "target"), "1", "{text}");
    }

    pair.power_cycle(HALL);
    assert_eq!(state(&mut pair, "target"), "1");
}

#[test]
fn set_point_outranks_an_outdated_store_after_a_power_cut() {
    let mut pair = setup();
    set(&mut pair, "target", 25.0).unwrap();
    let outdated = pair.store.snapshot();
    pair.put("hall/target/set", "16");
    pair.cut_power(HALL);
    pair.start_offline(HALL, &outdated);
    assert_eq!(state(&mut pair, "target"), "16");

    // A change without a quorum survives too, and reaches the cluster.
    set(&mut pair, "target", 18.0).unwrap();
    pair.power_cycle(HALL);
    pair.wait(secs(2));
    assert_eq!(pair.report("hall/target").state, "18");
}

#[test]
fn reading_expires_unless_it_is_repeated() {
    let mut pair = setup();
    set(&mut pair, "target", 20.0).unwrap();
    set(&mut pair, "temp", 15.0).unwrap();
    pair.wait(secs(50));

    let revision = pair.store.history.len();
    set(&mut pair, "temp", 15.0).unwrap();
    assert!(pair.is_on_after("heater", secs(58)));
    assert_eq!(pair.store.history.len(), revision, "a repeated value was written");
    assert!(!pair.is_on_after("heater", secs(2)));
}

#[test]
fn only_a_set_point_waits_for_an_offline_board() {
    let mut pair = setup();
    set(&mut pair, "temp", 15.0).unwrap();
    pair.stop(HALL);
    pair.put("hall/temp/set", "16");
    pair.put("hall/target/set", "21");
    pair.start(HALL);

    assert_eq!(state(&mut pair, "target"), "21");
    assert_eq!(state(&mut pair, "temp"), "unknown");
}

#[test]
fn the_last_of_several_values_in_the_key_succeeds() {
    let mut pair = setup();
    let lease = pair.store.grant_or_renew_lease(pair.now, None, secs(60)).unwrap();
    for value in ["21", "22", "23"] {
        pair.store.write(vec![txn::put("devices/hall/target/set".into(), value, lease)]);
    }
    pair.run_until_idle();

    let report = pair.report("hall/target");
    assert_eq!(report.state, "23");
    assert_eq!(Vec::from_iter(report.outcomes.into_values()), [Outcome::Done]);
}

/// The heater has its own thermometer, so it needs only the set point from the hall. That is 20.
fn setup_thermostat(is_initial: bool) -> BoardPair {
    let mut pair = BoardPair::with_real_timeouts();
    pair.boards[HALL].devices.insert("target".into(), number(None));
    target_spec(&mut pair).initial = Some(Number(if is_initial { 20.0 } else { 5.0 }));
    pair.add(SHED, "room", sensor(secs(1)));
    pair.add(SHED, "heater", plain_output());
    pair.set_reading("room", 25.0);
    pair.put("shed/heater/rule/warm", "while shed/room below hall/target");
    pair.start_both();

    if !is_initial {
        set(&mut pair, "target", 20.0).unwrap();
    }
    pair
}

fn target_spec(pair: &mut BoardPair) -> &mut NumberSpec {
    match &mut pair.boards[HALL].devices.get_mut("target").unwrap().role {
        Role::Number(spec) => spec,
        role => panic!("{role:?} is no number"),
    }
}

fn kill_hall(pair: &mut BoardPair) {
    pair.cut_power(HALL);
    pair.wait(secs(60));
    pair.expire_lease(HALL);
}

fn heats_at(pair: &mut BoardPair, room: f64) -> bool {
    pair.set_reading("room", room);
    pair.is_on_after("heater", secs(2))
}

#[track_caller]
fn assert_regulates(pair: &mut BoardPair) {
    for (room, is_on) in [(20.1, false), (19.9, true), (20.4, true), (20.5, false)] {
        assert_eq!(heats_at(pair, room), is_on, "at {room}");
    }
}

#[test]
fn rule_uses_the_set_point_of_a_dead_board() {
    for is_initial in [false, true] {
        let mut pair = setup_thermostat(is_initial);
        pair.cut_power(HALL);
        pair.wait(secs(15));
        assert_regulates(&mut pair);

        assert!(heats_at(&mut pair, 10.0));
        let starts = pair.on_count("heater");
        kill_hall(&mut pair);
        assert!(pair.is_on("heater") && pair.on_count("heater") == starts);
        assert_eq!(pair.report("shed/heater").progress["rule warm"].note, "");
        assert!(!heats_at(&mut pair, 25.0));

        pair.power_cycle(SHED);
        assert_regulates(&mut pair);

        pair.cut_power(SHED);
        pair.start_offline(SHED, &pair.store.snapshot());
        pair.wait(secs(10));
        assert_regulates(&mut pair);
    }
}

#[test]
fn registry_shows_the_set_point_that_rules_use() {
    for is_initial in [false, true] {
        let mut pair = setup_thermostat(is_initial);
        kill_hall(&mut pair);

        let mut registry = DeviceRegistry::new(None);
        for row in pair.store.snapshot() {
            registry.apply(&row);
        }
        let target = registry.state(&DeviceName::new("hall", "target")).unwrap();
        assert_eq!((target.health, target.state.as_str()), (Health::Offline, "20"));
    }
}

#[test]
fn limit_needs_a_confirmed_set_point() {
    let mut pair = setup_thermostat(false);
    pair.put("shed/heater/limit", "while hall/target above 15");
    assert!(heats_at(&mut pair, 10.0));
    pair.cut_power(HALL);
    assert!(!pair.is_on_after("heater", secs(15)));

    kill_hall(&mut pair);
    pair.power_cycle(SHED);
    assert!(!heats_at(&mut pair, 10.0));
}

#[test]
fn removed_or_failed_set_point_stays_unknown() {
    let edits: [fn(&mut BoardPair); 2] = [
        |pair| pair.add(HALL, "target", plain_output()),
        |pair| target_spec(pair).range.max = Number(15.0),
    ];
    let removal: fn(&mut BoardPair) = |pair| pair.boards[HALL].devices.clear();

    for edit in edits.into_iter().chain([removal]) {
        let mut pair = setup_thermostat(false);
        assert!(heats_at(&mut pair, 1.0));
        pair.stop(HALL);
        edit(&mut pair);
        pair.start(HALL);
        assert!(!heats_at(&mut pair, 1.0));

        kill_hall(&mut pair);
        assert!(!heats_at(&mut pair, 1.0));
    }
}

#[test]
fn set_point_of_a_removed_board_is_unknown() {
    let mut pair = setup_thermostat(false);
    kill_hall(&mut pair);
    assert!(heats_at(&mut pair, 10.0));

    pair.with_controller(SHED, |controller, now| {
        let devices = vec!["target".to_owned()];
        let check = ReportCheck { board: "hall".into(), devices, leases: [].into(), sent_at: now };
        controller.reports_checked(now, &check, &CheckResult::NotAMember);
    });
    assert!(!heats_at(&mut pair, 10.0));
}

/// The heater runs on a reading that lasts for ten seconds, and has just been set.
fn setup_reading() -> BoardPair {
    let mut pair = BoardPair::with_real_timeouts();
    pair.boards[HALL].devices.insert("temp".into(), number(Some(10_000)));
    pair.add(SHED, "heater", plain_output());
    pair.put("shed/heater/rule/warm", "while hall/temp below 20");
    pair.start_both();
    pair.wait(millis(500));
    renew(&mut pair);
    pair
}

fn renew(pair: &mut BoardPair) {
    pair.with_controller(HALL, |controller, now| {
        controller.set_number(now, "temp", Number(15.0), "a test", 1).unwrap();
    });
}

#[test]
fn reading_expires_on_time_without_its_board() {
    let outages: [fn(&mut BoardPair); 3] =
        [|pair| pair.cut_power(HALL), |pair| pair.disconnect(HALL), |pair| pair.disconnect(SHED)];
    for outage in outages {
        let mut pair = setup_reading();
        pair.wait(secs(7));
        renew(&mut pair);
        pair.wait(secs(5));

        outage(&mut pair);
        assert!(pair.is_on_after("heater", secs(5)));
        assert!(!pair.is_on_after("heater", secs(1)));
    }
}

#[test]
fn switch_with_a_topic_expires_on_time_without_its_board() {
    let mut pair = BoardPair::with_real_timeouts();
    let topic = Some(TopicSpec {
        name: "zigbee2mqtt/motion".into(),
        max_age: Some(secs(10)),
        availability: None,
    });
    let motion =
        DeviceSpec { topic, ..DeviceSpec::new("mqtt motion", INPUT, Dimming::Unsupported) };
    pair.boards[HALL].devices.insert("motion".into(), motion);
    pair.add(SHED, "fan", plain_output());
    pair.put("shed/fan/rule/busy", "while hall/motion on");
    pair.start_both();
    pair.wait(millis(500));

    for _ in 0..3 {
        pair.with_controller(HALL, |controller, now| {
            controller.topic_changed(now, "motion", Ok(TopicValue::Switch(true)), secs(0));
        });
        assert!(pair.is_on_after("fan", secs(5)));
    }

    pair.cut_power(HALL);
    assert!(pair.is_on_after("fan", secs(5)));
    assert!(!pair.is_on_after("fan", secs(1)));
}

#[test]
fn a_topic_awaits_its_value_until_max_age_has_passed_with_a_subscription() {
    let mut pair = BoardPair::with_real_timeouts();
    let topic = Some(TopicSpec {
        name: "zigbee2mqtt/motion".into(),
        max_age: Some(secs(60)),
        availability: None,
    });
    let motion =
        DeviceSpec { topic, ..DeviceSpec::new("mqtt motion", INPUT, Dimming::Unsupported) };
    pair.boards[HALL].devices.insert("motion".into(), motion);
    pair.start_both();

    let mut awaits_after = |cause: NoValue, time| {
        pair.with_controller(HALL, |controller, now| {
            controller.topic_changed(now, "motion", Err(cause), secs(0));
        });
        pair.wait(time);
        let report = pair.report("hall/motion");
        assert_eq!(report.state, "unknown");
        report.awaits_value
    };
    let outage = || NoValue::Unsubscribed(EffectError::new("refused"));

    // The sensor could not deliver its value during the outage.
    assert!(!awaits_after(outage(), secs(100)));
    assert!(awaits_after(NoValue::NoMessage, secs(20)));

    // A short outage does not postpone the failure.
    assert!(!awaits_after(outage(), secs(20)));
    assert!(!awaits_after(NoValue::NoMessage, secs(40)));
}

#[test]
fn renewal_at_the_last_moment_counts_and_writes_nothing() {
    let mut pair = setup_reading();
    pair.wait(secs(2));
    renew(&mut pair);

    let revision = pair.store.history.len();
    for _ in 0..20 {
        assert!(pair.is_on_after("heater", millis(9_990)));
        renew(&mut pair);
    }
    assert_eq!((pair.on_count("heater"), pair.store.history.len()), (1, revision));
}

#[test]
fn reading_without_an_expiry_lasts_from_its_last_confirmation() {
    let mut pair = setup_reading();
    let mut report = pair.report("hall/temp");
    report.clock.as_mut().unwrap().expires_in_ms = None;
    pair.cut_power(HALL);
    pair.put("hall/temp/info", &serde_json::to_string(&report).unwrap());

    let revision = pair.store.revision().0;
    for _ in 0..30 {
        pair.wait(secs(1));
        let now_ms = pair.now.as_millis();
        let json = format!(r#"{{"start":1,"now_ms":{now_ms},"revisions":{{"temp":{revision}}}}}"#);
        let result = CheckResult::Confirmed(serde_json::from_str(&json).unwrap());
        pair.with_controller(SHED, |controller, now| {
            let devices = vec!["temp".to_owned()];
            let check =
                ReportCheck { board: "hall".into(), devices, leases: [].into(), sent_at: now };
            controller.reports_checked(now, &check, &result);
        });
    }

    assert!(pair.is_on_after("heater", secs(10)));
    assert!(!pair.is_on_after("heater", secs(1)));
    assert_eq!(pair.on_count("heater"), 1);
}

#[test]
fn condition_is_unknown_while_a_device_of_another_board_has_another_unit() {
    let define = |pair: &mut BoardPair, name: &str, unit: &str| {
        pair.stop(HALL);
        let Role::Number(spec) = &mut pair.boards[HALL].devices.get_mut(name).unwrap().role else {
            unreachable!()
        };
        spec.unit = unit.to_owned();
        pair.start(HALL);
        set(pair, "temp", 15.0).unwrap();
    };
    let mut pair = setup();
    define(&mut pair, "temp", "°C");
    define(&mut pair, "target", "°C");
    set(&mut pair, "target", 20.0).unwrap();
    pair.put("shed/heater/rule/warm", "while hall/temp below hall/target, in °C");
    assert!(pair.is_on_after("heater", secs(5)));

    define(&mut pair, "target", "°F");
    assert_eq!(state(&mut pair, "target"), "unknown");
    set(&mut pair, "target", 25.0).unwrap();
    assert!(!pair.is_on_after("heater", secs(5)));

    // The rule does not fall back to the saved value of an offline board either.
    define(&mut pair, "target", "°C");
    pair.add(SHED, "air", sensor(secs(1)));
    pair.set_reading("air", 10.0);
    pair.stop(HALL);
    pair.expire_lease(HALL);
    pair.put("shed/heater/rule/warm", "while shed/air below hall/target");
    pair.power_cycle(SHED);
    assert!(!pair.is_on_after("heater", secs(5)));
}
