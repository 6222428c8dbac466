//! The errors and warnings for mistakes in the `[devices.NAME]` tables of the config file. The
//! exact messages are in `device_errors.golden`.
//!
//! A *line* is a GPIO pin, named `GPIO17` or by its position on the header (`pin11`). A *failsafe*
//! forces an output to a level while the board has no quorum.

use std::time::Duration;

use solder_device_logic::Level;
use solder_devices::settings::HasDevices as _;
use test_support::{assert_contains, golden};

use crate::config::ConfigFile;

#[test]
fn rejects_invalid_device_tables() {
    for text in [
        // A missing line, unknown keys, and a pin that is not a GPIO.
        "[devices.lamp]\ninitial = on",
        "[devices.lamp]\npin = 17",
        "[devices.lamp]\nlnie = 17",
        "[devices.lamp]\nline = pin6",
        "[devices.lamp]\nline = GPIO1\nlongest_on = 5",
        "[devices.lamp]\nline = GPIO1\nlisten-client-urls = 'x'",
        // An invalid level, and settings that contradict or need each other.
        "[devices.lamp]\nline = GPIO1\ninitial = dim",
        "[devices.lamp]\nline = GPIO1\ndebounce = 5\ninitial = on",
        "[devices.lamp]\nline = GPIO1\ndirection = input\ninitial = on",
        "[devices.lamp]\nline = GPIO1\nfailsafe = on\nlongest-on = 1h",
        "[devices.lamp]\nline = GPIO1\ndirection = output\nfailsafe-after = 1h",
        // An invalid name.
        "[devices.'a/b']\nline = GPIO1",
        // A PWM chip without a channel, and settings for two kinds of hardware.
        "[devices.fan]\npwm = pwmchip0",
        "[devices.fan]\npwm = pwmchip0:0\nled = ACT",
        "[devices.fan]\nled = ACT\ndrive = open-drain",
        // A command needs an absolute path and a time limit above zero, and is not run by a shell.
        "[devices.blinds]\ncommand = blinds",
        "[devices.blinds]\ncommand = /bin/x | /bin/y",
        "[devices.blinds]\ncommand = ''",
        "[devices.blinds]\ncommand = /bin/x\ntime-limit = 0",
    ] {
        golden::assert_message(text, &ConfigFile::new(text).error());
    }
}

#[test]
fn rejects_incomplete_and_conflicting_device_tables() {
    for table in [
        // No hardware.
        "",
        "virtual = false",
        // Two names that differ only in a space.
        "line = GPIO1\n[devices.\" x\"]\nline = GPIO2",
        // A virtual output has no hardware.
        "virtual = true\nline = GPIO1",
        "virtual = true\ndirection = input",
        // These need `longest-on` and `failsafe`.
        "line = GPIO1\nrest = 20m",
        "line = GPIO1\nfailsafe-after = never",
        // `max-age` must be above zero, and applies only to a sensor that is a file.
        "sensor = /run/x\nmax-age = 0",
        "sensor = bme280/temperature\nmax-age = 1m",
        "sensor-command = /bin/x\nmax-age = 1m",
    ] {
        let text = format!("[devices.x]\n{table}");
        golden::assert_message(&text, &ConfigFile::new(&text).error());
    }
}

#[test]
fn rejects_invalid_settings_for_automations_and_sensors() {
    for text in [
        // A latitude above 90, decimal commas, and a program without an absolute path.
        "location = '91, 0'",
        "location = '52,52, 13,40'",
        "on-alert = 'notify'",
        // An empty range, and classes that do not fit the device.
        "[devices.a]\nsensor = 'cpu/temperature'\nmin = 5\nmax = 1",
        "[devices.a]\nsensor = 'cpu/temperature'\nclass = 'energy'",
        "[devices.a]\nline = 'GPIO1'\nclass = 'fan'",
        // A counter without a line, and one with an invalid interval.
        "[devices.a]\ncounter = true",
        "[devices.a]\ncounter = true\nline = 'GPIO1'\ninterval = '5s'",
    ] {
        golden::assert_message(text, &ConfigFile::new(text).error());
    }
}

/// An error would stop the whole board, including its store and its other devices.
/// Here, three pairs of devices share hardware: GPIO17 (`pin11`), a PWM channel and a program.
#[test]
fn shared_lines_and_impossible_levels_are_only_warnings() {
    let file = ConfigFile::new(
        "[devices.lamp]
        line = pin11
        initial = 50%
        failsafe = 40%
        [devices.fan]
        pwm = pwmchip0:1
        initial = 50%
        [devices.pump]
        line = GPIO17
        direction = output
        [devices.heater]
        command = /bin/heater
        initial = 50%
        [devices.'old fan']
        pwm = pwmchip0:1
        [devices.cooler]
        command = /bin/heater",
    );

    let settings = file.settings();
    golden::assert_message("warnings", &settings.warnings.join("\n"));

    // A plain GPIO line cannot dim, so the lamp's levels become "on". A PWM channel and a program
    // can dim.
    let devices = settings.devices().cloned().unwrap().devices;
    let half = Level::from_millionths(500_000);
    assert_eq!(devices["lamp"].rules.initial, Level::ON);
    assert_eq!(devices["lamp"].rules.failsafe.unwrap().level, Level::ON);
    assert_eq!(devices["fan"].rules.initial, half);
    assert_eq!(devices["heater"].rules.initial, half);
}

#[test]
fn ordinary_devices_cause_no_warning() {
    let file = ConfigFile::new(
        "[devices.lamp]\nline = pin11\ninitial = on\nfailsafe = off\n[devices.door]\nline = pin13",
    );

    assert_eq!(file.settings().warnings, Vec::<String>::new());
}

#[test]
fn virtual_switches_do_not_share_a_line() {
    let report =
        ConfigFile::new("[devices.a]\nvirtual = true\n[devices.b]\nvirtual = true").report();

    assert!(!report.contains("warning: device"), "{report}");
}

/// Only one output of an interlock group may be on at a time.
#[test]
fn an_interlock_group_shares_its_pause_and_ignores_letter_case() {
    let file = ConfigFile::new(
        "[devices.up]
        line = GPIO5
        interlock = Motor
        interlock-pause = 2s
        [devices.down]
        line = GPIO6
        interlock = motor
        [devices.typo]
        line = GPIO7
        interlock = moter",
    );

    let settings = file.settings();
    golden::assert_message("a group of one", &settings.warnings.join("\n"));

    let devices = settings.devices().cloned().unwrap().devices;
    let up = devices["up"].rules.interlock.as_ref().unwrap();
    let down = devices["down"].rules.interlock.as_ref().unwrap();
    assert_eq!(up.group, down.group);
    assert_eq!(up.pause, Duration::from_secs(2));
    assert_eq!(down.pause, Duration::from_secs(2));
}

/// `debounce = 20` means 20 seconds. Existing files may rely on that, so it is not an error.
#[test]
fn warns_about_a_debounce_time_that_looks_like_milliseconds() {
    let warnings = |debounce: &str| {
        let text = format!("[devices.bell]\nline = GPIO27\ndebounce = {debounce}\n");
        ConfigFile::new(text).settings().warnings
    };

    golden::assert_message("20", &warnings("20").join("\n"));
    for unambiguous in ["20ms", "0.02", "'2 s'"] {
        assert!(warnings(unambiguous).is_empty(), "{unambiguous}");
    }
}

#[test]
fn warns_about_a_missing_alert_program() {
    let report = ConfigFile::new("on-alert = '/none/notify'").report();

    let warning = report.lines().find(|line| line.starts_with("# warning: on-alert")).unwrap();
    assert_contains(warning, "/none/notify");
    golden::assert_message("warning", warning);
}
