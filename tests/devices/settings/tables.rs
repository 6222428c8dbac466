//! The `[devices.NAME]` tables of the config file, and the flags that select the GPIO driver. The
//! parser is more lenient than TOML: quotes are optional, and keys ignore letter case.
//!
//! A *line* is a GPIO pin, named `GPIO17` or by its position on the header (`pin11`). A *failsafe*
//! forces an output to a level while the board has no quorum.

use std::time::Duration;

use solder_device_logic::{Failsafe, Level, OutputRules};
use solder_device_runtime::{Bias, DeviceConfig, Drive, GpioBackend, HardwareKind, SensorSource};
use solder_devices::settings::HasDevices as _;
use test_support::golden;

use crate::config::{ConfigFile, error_for_flags, settings_for_flags};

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

    let parsed = file.settings().devices().cloned().unwrap();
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
    let from_report = ConfigFile::new(file.report()).settings().devices().cloned().unwrap();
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

    let devices = file.settings().devices().cloned().unwrap().devices;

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
        longest_on: Some(Duration::from_secs(5 * 60)),
        rest: Some(Duration::from_secs(20 * 60)),
        is_restored: false,
        follows_rules: true,
        failsafe: Some(Failsafe { level: Level::OFF, after: None }),
        ..OutputRules::default()
    };
    assert_eq!(file.settings().devices().cloned().unwrap().devices["pump"].rules, expected);
}

#[test]
fn a_sensor_file_has_a_max_age_unless_that_is_never() {
    let max_age_min = |table: &str| {
        let file = ConfigFile::new(format!("[devices.temp]\n{table}"));
        let devices = file.settings().devices().cloned().unwrap().devices;
        let HardwareKind::Sensor(sensor) = &devices["temp"].kind else { panic!("{devices:?}") };
        sensor.max_age.map(|age| age.as_secs() / 60)
    };

    assert_eq!(max_age_min("sensor = /run/temp"), Some(15));
    assert_eq!(max_age_min("sensor = /run/temp\ninterval = 1h"), Some(120));
    assert_eq!(max_age_min("sensor = /run/temp\ninterval = 1h\nmax-age = 2m"), Some(2));
    assert_eq!(max_age_min("sensor = /run/temp\nmax-age = Never"), None);
    assert_eq!(max_age_min("sensor = cpu/temperature\nmax-age = never"), None);
}

#[test]
fn pwm_accepts_only_a_line_with_hardware_pwm() {
    for line in ["GPIO18", "gpio 18", "pin12"] {
        let file = ConfigFile::new(format!("[devices.fan]\npwm = '{line}'"));
        assert_eq!(file.settings().devices().cloned().unwrap().devices["fan"].line, "GPIO18");
    }

    golden::assert_message("GPIO17", &ConfigFile::new("[devices.fan]\npwm = 'GPIO17'").error());
}

#[test]
fn gpio_is_off_by_default() {
    assert!(settings_for_flags("").devices().is_none());
    assert!(settings_for_flags("--gpio off --gpio-all").devices().is_none());
}

/// A free line is one that no device uses. Clients may be allowed to use it directly.
#[test]
fn flags_select_the_gpio_backend() {
    // Pairs of simulated lines that are connected to each other.
    let jumpers = vec![("GPIO22".into(), "GPIO27".into()), ("GPIO2".into(), "GPIO3".into())];

    for (args, backend, allows_free_lines) in [
        ("--gpio auto", GpioBackend::Kernel, false),
        ("--gpio-all", GpioBackend::Kernel, true),
        ("--gpio simulated", GpioBackend::Simulated(Vec::new()), true),
        ("--gpio simulated:GPIO22=GPIO27,pin3=pin5", GpioBackend::Simulated(jumpers), true),
    ] {
        let devices = settings_for_flags(args).devices().cloned().unwrap();
        assert_eq!(devices.chips, backend, "{args}");
        assert_eq!(devices.allows_free_lines, allows_free_lines, "{args}");
    }

    golden::assert_message("--gpio real", &error_for_flags("--gpio real"));
}
