//! A freezer's alarm gives no all-clear until the freezer is known to be cold.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_device_logic::controller::Reconfiguration;

use super::{BoardPair, HALL, INPUT, SHED, plain_output, sensor};
use crate::time::secs;

const RULE: &str = "hall/alarm/rule/warm";
const WARM: &str = "while hall/freezer above -12 until -16 for 5m";
const DELAY: Duration = secs(300);

/// Everything that makes a `for` begin again.
const INTERRUPTIONS: [fn(&mut BoardPair); 5] = [
    |pair| restart(pair, BoardPair::stop),
    |pair| restart(pair, BoardPair::crash),
    |pair| restart(pair, BoardPair::cut_power),
    reload,
    |pair| {
        let value = pair.hardware.readings["freezer"];
        pair.break_sensor("freezer");
        pair.wait(secs(3));
        pair.set_reading("freezer", value);
    },
];

fn restart(pair: &mut BoardPair, exit: fn(&mut BoardPair, usize)) {
    exit(pair, HALL);
    pair.wait(secs(3));
    pair.start(HALL);
}

/// Redefines the alarm and its sensor.
fn reload(pair: &mut BoardPair) {
    let names = BTreeSet::from(["alarm", "freezer"].map(str::to_owned));
    let devices = pair.boards[HALL].devices.clone();
    pair.with_controller(HALL, |controller, now| controller.retire(now, &names));
    pair.with_controller(HALL, |controller, now| {
        controller.reconfigure(now, Reconfiguration { devices, ..Reconfiguration::default() });
    });
}

/// The freezer has just become warm. A siren in the shed follows the alarm.
fn setup(rule: &str) -> BoardPair {
    let mut pair = BoardPair::with_real_timeouts();
    pair.add(HALL, "freezer", sensor(secs(1)));
    pair.add(HALL, "armed", INPUT);
    pair.add(HALL, "fan", plain_output());
    pair.add_virtual_switch(HALL, "alarm");
    pair.boards[HALL].devices.get_mut("alarm").unwrap().alert = true;
    pair.add_virtual_switch(SHED, "warm");
    pair.add(SHED, "siren", plain_output());

    pair.set_reading("freezer", -5.0);
    pair.put(RULE, rule);
    pair.put("shed/siren/rule/alarm", "while hall/alarm on");
    pair.start_both();
    pair
}

fn alarm(pair: &BoardPair) -> String {
    pair.store.text("devices/hall/alarm")
}

/// Waits for the alarm, and checks that it stays raised through an event.
#[track_caller]
fn assert_stays_raised(pair: &mut BoardPair, event: impl FnOnce(&mut BoardPair)) {
    assert!(pair.is_on_after("siren", DELAY + secs(5)));
    let revision = pair.store.history.len();

    event(pair);
    assert!(pair.is_on_after("siren", secs(3)));
    assert_eq!(alarm(pair), "on");

    let mut changes = pair.store.history[revision..].iter().flatten();
    assert!(!changes.any(|row| row.key[..] == *b"devices/hall/alarm" && row.value[..] == *b"off"));
}

#[test]
fn raised_alarm_lasts_until_the_freezer_is_cold() {
    for rule in [WARM, &format!("if-unknown on {WARM}")] {
        for interrupt in INTERRUPTIONS {
            let mut pair = setup(rule);
            assert_stays_raised(&mut pair, interrupt);

            pair.set_reading("freezer", -14.0);
            assert_stays_raised(&mut pair, interrupt);

            pair.set_reading("freezer", -18.0);
            assert!(!pair.is_on_after("siren", secs(2)));
            assert_eq!(alarm(&pair), "off");
        }
    }
}

#[test]
fn alarm_that_was_off_waits_again_and_so_does_a_real_output() {
    for interrupt in INTERRUPTIONS {
        let mut pair = setup(WARM);
        pair.wait(DELAY - secs(10));
        interrupt(&mut pair);
        pair.wait(secs(2));
        assert_eq!((alarm(&pair).as_str(), pair.is_on("siren")), ("off", false));
        assert!(pair.is_on_after("siren", DELAY));
    }

    let mut pair = setup(WARM);
    pair.put("hall/fan/rule/warm", WARM);
    assert_stays_raised(&mut pair, |pair| pair.power_cycle(HALL));
    assert!(!pair.is_on_after("fan", DELAY - secs(5)));
    assert!(pair.is_on_after("fan", secs(5)));
}

#[test]
fn freezer_that_recovers_during_an_outage_clears_the_alarm() {
    let mut pair = setup(WARM);
    assert!(pair.is_on_after("siren", DELAY + secs(5)));
    pair.cut_power(HALL);
    pair.set_reading("freezer", -18.0);
    pair.start(HALL);
    pair.wait(secs(2));
    assert_eq!(alarm(&pair), "off");

    pair.set_reading("freezer", -5.0);
    assert!(!pair.is_on_after("siren", DELAY - secs(5)));
}

#[test]
fn cluster_outranks_an_outdated_store_after_a_power_cut() {
    let mut pair = setup(WARM);
    pair.wait(secs(5));
    let before_alarm = pair.store.snapshot();
    assert_stays_raised(&mut pair, |pair| {
        pair.cut_power(HALL);
        pair.start_offline(HALL, &before_alarm);
        pair.connect(HALL);
    });

    let during_alarm = pair.store.snapshot();
    pair.set_reading("freezer", -18.0);
    pair.wait(secs(2));
    pair.cut_power(HALL);
    pair.set_reading("freezer", -5.0);
    pair.start_offline(HALL, &during_alarm);
    assert!(!pair.is_on_after("alarm", secs(2)));
    pair.connect(HALL);
    assert!(!pair.is_on_after("alarm", secs(2)));
}

#[test]
fn raised_alarm_continues_without_a_quorum() {
    let mut pair = setup(WARM);
    pair.wait(DELAY + secs(5));
    pair.cut_power(HALL);
    pair.start_offline(HALL, &pair.store.snapshot());
    assert!(pair.is_on_after("alarm", secs(10)));
}

#[test]
fn alarm_outlasts_the_restart_of_a_switch_that_it_follows() {
    let mut pair = setup("while shed/warm on");
    pair.put("shed/warm/rule/warm", WARM);
    assert_stays_raised(&mut pair, |pair| pair.power_cycle(SHED));

    pair.set_reading("freezer", -18.0);
    assert!(!pair.is_on_after("siren", secs(2)));
}

#[test]
fn limit_that_waits_again_is_no_all_clear() {
    let mut pair = setup(WARM);
    pair.put("hall/alarm/limit", "while hall/armed off for 1m");
    assert_stays_raised(&mut pair, |pair| {
        pair.power_cycle(HALL);
        assert!(!pair.is_on_after("alarm", secs(59)));
    });
}

#[test]
fn only_an_edit_of_its_time_makes_a_raised_alarm_wait() {
    let mut pair = setup(WARM);
    assert_stays_raised(&mut pair, |pair| pair.put(RULE, &WARM.replace("-12", "-10")));

    pair.put(RULE, &WARM.replace("5m", "2h"));
    assert!(!pair.is_on_after("siren", secs(2)));
}
