//! Overrides between a power cut and the first sync, while the board's own store may be outdated.

use solder_control::device::controller::Role;
use solder_control::device::{Bias, OutputRules};

use super::pair::{HALL, Pair, SHED, calendar, sensor, unix_s};
use super::world::s;

/// The hall has a heater and a switch that is off. The shed measures 15 degrees.
fn start() -> Pair {
    let devices = vec![
        (HALL, "heater", Role::Output(OutputRules::default())),
        (HALL, "switch", Role::Input(Bias::AsIs)),
        (SHED, "air", sensor(s(10), 0)),
    ];

    let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
    pair.values.insert("air".into(), 15.0);
    pair.start(HALL);
    pair.start(SHED);
    pair
}

#[test]
fn a_threshold_takes_over_from_a_timer_that_ended_before_its_first_reading() {
    let mut pair = start();
    pair.cut_power(HALL);
    pair.put("hall/heater/wire/shed/air", "below 20 until 21");
    pair.wait(s(5));

    let rows = Vec::from_iter(pair.store.rows.values().cloned());
    pair.start_offline(HALL, &rows);
    pair.command(HALL, "heater", "off for 1s");
    pair.wait(s(2));
    assert!(!pair.is_on("heater"));

    pair.connect(HALL, true);
    pair.wait(s(1));
    assert!(pair.is_on("heater"));
}

#[test]
fn an_on_override_from_an_outdated_store_ends_at_the_sync() {
    let mut pair = start();
    pair.put("hall/heater/combine", "all");
    pair.put("hall/heater/schedule", "18:00 to 19:00");
    pair.put("hall/heater/wire/hall/switch", "follow");

    pair.command(HALL, "heater", "on keep");
    pair.wait(s(5));
    let outdated = Vec::from_iter(pair.store.rows.values().cloned());
    pair.command(HALL, "heater", "off");
    pair.wait(s(5));

    // The wire's change gives the restored state a higher version than the cluster has.
    pair.cut_power(HALL);
    pair.start_offline(HALL, &outdated);
    pair.set_input(HALL, "switch", true);
    assert!(pair.is_on("heater"));

    pair.connect(HALL, true);
    assert!(!pair.is_on("heater"));
}

#[test]
fn an_ended_off_override_does_not_return_from_an_outdated_store() {
    for off in ["off keep", "off for 1h"] {
        let mut pair = start();
        pair.put("hall/heater/schedule", "11:00 to 14:00");

        pair.command(HALL, "heater", off);
        pair.wait(s(5));
        let outdated = Vec::from_iter(pair.store.rows.values().cloned());
        assert!(!pair.is_on("heater"));

        pair.command(HALL, "heater", "auto");
        pair.wait(s(5));
        assert!(pair.is_on("heater"));

        pair.cut_power(HALL);
        pair.start_offline(HALL, &outdated);
        pair.wait(s(5));
        assert!(pair.is_on("heater"), "{off:?} has returned");
    }
}
