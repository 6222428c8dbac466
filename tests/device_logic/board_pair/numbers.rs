//! Virtual numbers: a set point and a reading in the hall drive a heater in the shed.

use solder_device_logic::controller::{DeviceSpec, Dimming, NumberSpec, Role};
use solder_device_logic::{Failure, Number, NumberRange, Outcome, txn};

use super::{BoardPair, HALL, SHED, plain_output};
use crate::time::secs;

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
fn concurrent_values_from_other_boards_all_succeed() {
    let mut pair = setup();
    let lease = pair.store.grant_or_renew_lease(pair.now, None, secs(60)).unwrap();
    for value in ["21", "22", "23"] {
        pair.store.write(vec![txn::put("devices/hall/target/set".into(), value, lease)]);
    }
    pair.run_until_idle();

    let report = pair.report("hall/target");
    assert_eq!(report.state, "23");
    assert_eq!(Vec::from_iter(report.answers.into_values()), vec![Outcome::Done; 3]);
}
