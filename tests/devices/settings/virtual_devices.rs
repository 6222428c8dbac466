//! The settings of virtual numbers, alerts, and the minimum times of outputs.

use std::time::Duration;

use solder_device_logic::controller::NumberSpec;
use solder_device_logic::{Number, NumberRange};
use solder_device_runtime::{DeviceConfig, HardwareKind};
use solder_devices::settings::HasDevices as _;
use test_support::golden;

use crate::config::ConfigFile;

fn device_file(settings: &str) -> ConfigFile {
    ConfigFile::new(format!("[devices.x]\n{}", settings.replace("; ", "\n")))
}

fn device(settings: &str) -> DeviceConfig {
    device_file(settings).settings().devices().cloned().unwrap().devices.remove("x").unwrap()
}

fn number(settings: &str) -> NumberSpec {
    match device(&format!("virtual = true; {settings}")).kind {
        HardwareKind::Number(number) => number,
        kind => panic!("{settings}: {kind:?}"),
    }
}

#[test]
fn parses_a_set_point_and_a_reading() {
    let set_point = number("min = -30; MAX = 0; step = 2; gap = '1,5'; initial = 0; unit = '°C'");
    let range = NumberRange {
        min: Number(-30.0),
        max: Number(0.0),
        step: Number(2.0),
        gap: Number(1.5),
        max_age_ms: None,
    };
    assert_eq!(set_point, NumberSpec { range, unit: "°C".into(), initial: Some(Number(0.0)) });

    let reading = number("min = 0; max = 100; max-age = '5m'; unit = '%'; class = humidity");
    assert_eq!(reading.range.max_age_ms, Some(300_000));
}

#[test]
fn the_default_step_and_gap_fit_the_range() {
    for (max, step, gap) in
        [(100.0, 1.0, 0.5), (25.0, 0.5, 0.5), (1.0, 0.1, 0.1), (0.05, 0.001, 0.001)]
    {
        let range = number(&format!("min = 0; max = {max}")).range;
        assert_eq!((range.step, range.gap), (Number(step), Number(gap)), "{max}");
    }
}

#[test]
fn parses_alerts_and_minimum_times() {
    assert!(device("virtual = true; alert = true").alert);

    let compressor = device("line = GPIO1; min-on = '1m'; min-off = '5m'");
    assert!(compressor.is_output());
    assert_eq!(compressor.rules.min_on, Duration::from_secs(60));
    assert_eq!(compressor.rules.min_off, Duration::from_secs(300));
}

#[test]
fn rejects_settings_that_do_not_fit_the_device() {
    for settings in [
        "min = 5; max = 30",
        "virtual = true; unit = '°C'",
        "virtual = true; max-age = '5m'",
        "virtual = true; max = 30",
        "virtual = true; initial = 21",
        "virtual = true; min = 5; max = 5",
        "virtual = true; min = 5; max = inf",
        "line = GPIO1; alert = true",
        "line = GPIO1; direction = input; min-off = '5m'",
        "line = GPIO1; pulse = '1s'; min-off = '5m'",
        "line = GPIO1; longest-on = '1m'; min-on = '5m'",
    ] {
        golden::assert_message(settings, &device_file(settings).error());
    }
}

#[test]
fn rejects_invalid_settings_of_a_number() {
    for settings in [
        "gap = 0",
        "step = -1",
        "step = 26",
        "max-age = 0",
        "initial = on",
        "initial = 31",
        "initial = 20; max-age = '5m'",
        "alert = true",
        "failsafe = off",
        "class = humidity",
    ] {
        let file = device_file(&format!("virtual = true; min = 5; max = 30; {settings}"));
        golden::assert_message(settings, &file.error());
    }
}
