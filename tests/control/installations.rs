//! Common installations in which several rules, limits and commands share one output.

use std::time::Duration;

use solder_control::device::controller::Role;
use solder_control::device::{
    Bias, Blocked, Control, Failsafe, Failure, Level, OutputRules, Priority,
};

use super::pair::{HALL, Pair, SHED, calendar, sensor, unix_s};
use super::world::s;

const HOUR: Duration = s(3600);
const READ_INTERVAL: Duration = s(60);

/// It is noon, and both sensors read 22. Only the sensor `far` is on another board than the relay.
fn installation(safety: OutputRules, keys: &[(&str, &str)]) -> Pair {
    let devices = vec![
        (HALL, "far", sensor(READ_INTERVAL, 0)),
        (SHED, "near", sensor(READ_INTERVAL, 0)),
        (SHED, "contact", Role::Input(Bias::AsIs)),
        (SHED, "relay", Role::Output(safety)),
    ];
    let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
    pair.values = [("near".into(), 22.0), ("far".into(), 22.0)].into();
    pair.start(HALL);
    pair.start(SHED);

    for (key, value) in keys {
        pair.put(&format!("shed/relay/{key}"), value);
    }
    pair
}

fn thermostat_with(keys: &[(&str, &str)]) -> Pair {
    installation(
        OutputRules::default(),
        &[&[("wire/shed/near", "below 20 until 21")], keys].concat(),
    )
}

impl Pair {
    fn runs_at(&mut self, sensor: &str, value: f64) -> bool {
        self.values.insert(sensor.into(), value);
        self.runs_after(READ_INTERVAL)
    }

    fn runs_after(&mut self, time: Duration) -> bool {
        self.wait(time);
        self.is_on("relay")
    }

    fn control(&self) -> Control {
        self.report("shed/relay").control.expect("an explanation")
    }

    fn power_cycle(&mut self) {
        self.cut_power(SHED);
        self.start(SHED);
    }
}

#[test]
fn a_shared_boiler_runs_until_both_rooms_are_warm() {
    let mut pair = thermostat_with(&[("wire/hall/far", "below 20 until 21"), ("combine", "any")]);
    assert!(pair.runs_at("far", 15.0));
    assert!(pair.runs_at("near", 19.0));
    assert!(pair.runs_at("near", 22.0));
    assert!(!pair.runs_at("far", 22.0));
    assert_eq!(pair.starts["relay"], 1);
}

#[test]
fn a_floor_limit_beats_the_thermostat() {
    let mut pair = thermostat_with(&[("limit", "hall/far below 28 until 30")]);
    assert!(!pair.runs_at("far", 40.0));
    assert!(!pair.runs_at("near", 15.0));
    assert_eq!(pair.control().decided_by, Priority::Limit);

    assert!(!pair.runs_at("far", 29.0));
    assert!(pair.runs_at("far", 27.0));
    assert!(pair.runs_at("far", 29.0));
}

#[test]
fn a_dry_pump_stays_off_until_the_float_rises() {
    let mut pair = thermostat_with(&[("limit", "shed/contact off")]);
    assert!(pair.runs_at("near", 15.0));

    pair.set_input(SHED, "contact", true);
    assert!(!pair.runs_after(3 * HOUR));
    pair.power_cycle();
    assert_eq!(pair.starts["relay"], 1);

    pair.set_input(SHED, "contact", false);
    assert!(pair.is_on("relay"));
}

#[test]
fn frost_protection_outlasts_the_filter_schedule() {
    let keys =
        [("wire/hall/far", "below 2 until 4"), ("schedule", "11:00 to 13:00"), ("combine", "any")];
    let mut pair = installation(OutputRules::default(), &keys);
    assert!(pair.runs_at("far", -8.0));
    assert!(pair.runs_after(3 * HOUR));
    assert_eq!(pair.starts["relay"], 1);
    assert!(!pair.runs_at("far", 5.0));
}

#[test]
fn a_rain_delay_skips_windows_and_survives_a_power_cut() {
    let mut pair = installation(OutputRules::default(), &[("schedule", "13:00 to 14:00")]);
    pair.command(SHED, "relay", "off for 48h");
    pair.wait(20 * HOUR);
    pair.power_cycle();
    pair.wait(28 * HOUR);
    assert_eq!(pair.starts["relay"], 0);
    assert!(pair.runs_after(HOUR));
}

#[test]
fn a_plain_off_reports_its_end_and_keep_lasts_until_auto() {
    let mut pair = thermostat_with(&[]);
    assert!(pair.runs_at("near", 15.0));
    pair.command(SHED, "relay", "off");
    assert!(!pair.runs_after(s(10)));
    let end = pair.control().row(Priority::Override).expect("an override").until_time.clone();
    assert_eq!(unix_s(&end), unix_s("2026-01-05T13:01Z"));
    assert!(pair.runs_after(HOUR));

    pair.command(SHED, "relay", "off keep");
    pair.power_cycle();
    assert!(!pair.runs_after(5 * HOUR));
    assert_eq!(pair.starts["relay"], 2);

    pair.command(SHED, "relay", "auto");
    assert!(pair.is_on("relay"));
}

#[test]
fn a_manual_on_respects_an_open_window_and_a_failed_sensor() {
    let mut pair =
        thermostat_with(&[("limit", "shed/contact off while hall/far below 28 until 30")]);
    pair.command(SHED, "relay", "on");
    pair.set_input(SHED, "contact", true);
    assert!(matches!(pair.rejected(SHED, "relay", "on"), Failure::Limited { .. }));
    pair.set_input(SHED, "contact", false);
    assert!(!pair.is_on("relay"), "the trip has cancelled the command");

    pair.values.remove("far");
    pair.wait(2 * READ_INTERVAL);
    assert!(matches!(pair.rejected(SHED, "relay", "on"), Failure::Limited { .. }));
    assert_eq!(pair.starts["relay"], 1);
}

fn flooded_sump_after_a_power_cut(rest: Option<Duration>) -> Pair {
    let safety = OutputRules { longest_on: Some(s(600)), rest, ..OutputRules::default() };
    let mut pair = installation(safety, &[("wire/shed/contact", "follow")]);
    pair.set_input(SHED, "contact", true);
    assert!(pair.runs_after(s(60)));
    pair.power_cycle();
    pair
}

#[test]
fn a_sump_pump_rests_after_a_power_cut_and_then_cycles() {
    let mut pair = flooded_sump_after_a_power_cut(Some(s(1200)));
    for _ in 0..3 {
        assert!(!pair.runs_after(s(1199)));
        assert!(pair.runs_after(s(1)));
        assert!(!pair.runs_after(s(600)));
    }
}

#[test]
fn a_sump_pump_without_a_rest_reports_that_it_is_blocked() {
    let mut pair = flooded_sump_after_a_power_cut(None);
    assert!(!pair.runs_after(s(60)));
    assert_eq!(pair.control().blocked, Some(Blocked::CatchUp));

    pair.command(SHED, "relay", "auto");
    assert!(pair.runs_after(s(60)));
    assert_eq!(pair.control().blocked, None);
}

#[test]
fn a_local_thermostat_keeps_working_without_a_quorum() {
    let failsafe = Some(Failsafe { level: Level::OFF, after: None });
    let safety = OutputRules { failsafe, ..OutputRules::default() };
    let mut pair = installation(safety, &[("wire/shed/near", "below 20 until 21")]);
    pair.cut_power(HALL);
    pair.connect(SHED, false);
    pair.wait(HOUR);
    assert!(pair.runs_at("near", 15.0));

    pair.stop(SHED);
    assert!(!pair.is_on("relay"));
}
