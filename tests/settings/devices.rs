//! The `[devices.NAME]` tables of the config file, and the settings that devices depend on.
//!
//! `ConfigFile` writes a temporary file and resolves it in this process, without touching hardware.
//! The parser is more lenient than TOML: quotes are optional, and keys ignore letter case. Each
//! expected error or warning is in `devices.golden`, which also shows what is wrong with each
//! input.
//!
//! A *line* is a GPIO pin, named `GPIO17` or by its position on the header (`pin11`). A *free line*
//! is not in the config, but clients may be allowed to use it. A *program* is an external command
//! that acts as a driver. A *failsafe* forces a level while the board has no quorum. An *interlock*
//! allows only one output of a group to be on.

use std::time::Duration;

use solder_control::device::{Failsafe, Level, OutputRules};
use solder_edge::devices::{Bias, DeviceConfig, Drive, GpioBackend, HardwareKind, SensorSource};
use test_support::{assert_contains, golden};

use super::{ConfigFile, error_for, settings_for};

#[test]
fn parses_an_output_and_an_input() {
    let file = ConfigFile::new(
        "name = door
        [devices.lamp]
        line = pin11
        failsafe = off
        failsafe-after = 10

        [devices.'bell push']
        line = gpio27
        bias = pull up
        Active-Low = yes
        debounce = 20ms",
    );

    let parsed = file.settings().devices.unwrap();
    assert_eq!(parsed.chips, GpioBackend::Kernel);
    assert!(!parsed.allows_free_lines);
    assert_eq!(parsed.devices.len(), 2);

    // Pin 11 of the header is GPIO17.
    let mut lamp = DeviceConfig::new("GPIO17", HardwareKind::Output(Drive::PushPull));
    let failsafe = Failsafe { level: Level::OFF, after: Some(Duration::from_secs(10)) };
    lamp.rules = OutputRules { failsafe: Some(failsafe), ..OutputRules::default() };
    assert_eq!(parsed.devices["lamp"], lamp);

    let mut button = DeviceConfig::new("GPIO27", HardwareKind::Input(Duration::from_millis(20)));
    button.is_active_low = true;
    button.bias = Bias::PullUp;
    assert_eq!(parsed.devices["bell push"], button);

    // The report of `check-config` is a config file with the same devices.
    let from_report = ConfigFile::new(file.report()).settings().devices.unwrap();
    assert_eq!(from_report.devices, parsed.devices);
}

#[test]
fn parses_programs_and_pwm_channels() {
    let file = ConfigFile::new(
        "[devices.blinds]
        command = '/bin/blinds  --room  west'
        failsafe = on
        [devices.level]
        sensor-command = /bin/level
        time-limit = 500ms
        scale = 0.1
        [devices.fan]
        pwm = pwmchip0:1
        line = pin12",
    );

    let devices = file.settings().devices.unwrap().devices;

    let HardwareKind::Program(program) = &devices["blinds"].kind else { panic!("{devices:?}") };
    assert_eq!(program.argv, ["/bin/blinds", "--room", "west"]);
    // Ten seconds is the default `time-limit`.
    assert_eq!(program.time_limit, Duration::from_secs(10));
    assert!(devices["blinds"].rules.failsafe.is_some());

    let HardwareKind::Sensor(sensor) = &devices["level"].kind else { panic!("{devices:?}") };
    let SensorSource::Program(program) = &sensor.source else { panic!("{sensor:?}") };
    assert_eq!(program.argv[0], "/bin/level");
    assert_eq!(program.time_limit, Duration::from_millis(500));

    // Clients that only know GPIO numbers find the PWM channel by its line.
    assert!(matches!(devices["fan"].kind, HardwareKind::Pwm(_)));
    assert_eq!(devices["fan"].line, "GPIO18");
}

/// `longest-on` is a maximum on time, and `rest` is the pause after it. With `restore = rules`, the
/// output follows its automations after a restart, instead of restoring its last level.
#[test]
fn parses_the_rules_of_an_output() {
    let file = ConfigFile::new(
        "[devices.pump]
        line = GPIO1
        virtual = false
        longest-on = 5m
        rest = 20m
        restore = rules
        failsafe = off
        failsafe-after = Never",
    );

    let expected = OutputRules {
        longest_on: Some(Duration::from_mins(5)),
        rest: Some(Duration::from_mins(20)),
        is_restored: false,
        follows_rules: true,
        failsafe: Some(Failsafe { level: Level::OFF, after: None }),
        ..OutputRules::default()
    };
    assert_eq!(file.settings().devices.unwrap().devices["pump"].rules, expected);
}

#[test]
fn pwm_accepts_only_a_line_with_hardware_pwm() {
    for line in ["GPIO18", "gpio 18", "pin12"] {
        let file = ConfigFile::new(format!("[devices.fan]\npwm = '{line}'"));
        assert_eq!(file.settings().devices.unwrap().devices["fan"].line, "GPIO18");
    }

    golden::assert_message("GPIO17", &ConfigFile::new("[devices.fan]\npwm = 'GPIO17'").error());
}

#[test]
fn rejects_invalid_device_tables() {
    for text in [
        "[devices.lamp]\ninitial = on",
        "[devices.lamp]\npin = 17",
        "[devices.lamp]\nlnie = 17",
        "[devices.lamp]\nline = pin6",
        "[devices.lamp]\nline = GPIO1\nlongest_on = 5",
        "[devices.lamp]\nline = GPIO1\nlisten-client-urls = 'x'",
        "[devices.lamp]\nline = GPIO1\ninitial = dim",
        "[devices.lamp]\nline = GPIO1\ndebounce = 5\ninitial = on",
        "[devices.lamp]\nline = GPIO1\ndirection = input\ninitial = on",
        "[devices.lamp]\nline = GPIO1\nfailsafe = on\nlongest-on = 1h",
        "[devices.lamp]\nline = GPIO1\ndirection = output\nfailsafe-after = 1h",
        "[devices.'a/b']\nline = GPIO1",
        "[devices.fan]\npwm = pwmchip0",
        "[devices.fan]\npwm = pwmchip0:0\nled = ACT",
        "[devices.fan]\nled = ACT\ndrive = open-drain",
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
        "",
        "virtual = false",
        "line = GPIO1\n[devices.\" x\"]\nline = GPIO2",
        "virtual = true\nline = GPIO1",
        "virtual = true\ndirection = input",
        "line = GPIO1\nrest = 20m",
        "line = GPIO1\nfailsafe-after = never",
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
        "location = '91, 0'",
        "location = '52,52, 13,40'",
        "on-alert = 'notify'",
        "[devices.a]\nsensor = 'cpu/temperature'\nmin = 5\nmax = 1",
        "[devices.a]\nsensor = 'cpu/temperature'\nclass = 'energy'",
        "[devices.a]\nline = 'GPIO1'\nclass = 'fan'",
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
    let devices = settings.devices.unwrap().devices;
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

    let devices = settings.devices.unwrap().devices;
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

#[test]
fn gpio_is_off_by_default() {
    assert!(settings_for("").devices.is_none());
    assert!(settings_for("--gpio off --gpio-all").devices.is_none());
}

#[test]
fn flags_select_the_gpio_backend() {
    // Pairs of simulated lines that are connected to each other.
    let jumpers = vec![("GPIO22".into(), "GPIO27".into()), ("GPIO2".into(), "GPIO3".into())];

    for (line, backend, allows_free_lines) in [
        ("--gpio auto", GpioBackend::Kernel, false),
        ("--gpio-all", GpioBackend::Kernel, true),
        ("--gpio simulated", GpioBackend::Simulated(Vec::new()), true),
        ("--gpio simulated:GPIO22=GPIO27,pin3=pin5", GpioBackend::Simulated(jumpers), true),
    ] {
        let devices = settings_for(line).devices.unwrap();
        assert_eq!(devices.chips, backend, "{line}");
        assert_eq!(devices.allows_free_lines, allows_free_lines, "{line}");
    }

    golden::assert_message("--gpio real", &error_for("--gpio real"));
}
