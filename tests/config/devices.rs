//! Devices, and what else of this machine they need, in the settings.

use std::time::Duration;

use solder_control::device::{Failsafe, Level, OutputRules};
use solder_edge::devices::{Bias, DeviceConfig, Drive, GpioBackend, HardwareKind, SensorSource};
use solder_edge::mqtt::Tls;
use solder_server::config;
use tempfile::TempDir;

use super::{file, flags, machine, program, refusal, resolve, settings};

#[test]
fn a_device_has_a_table_in_the_file() {
    let directory = TempDir::new().expect("a temporary directory");
    let devices =
        |text: &str| resolve(&format!("--config-file {}", file(&directory, text)), &machine(""));
    let text = "name = door\n[devices.lamp]\nline = pin11\nfailsafe = off\nfailsafe-after = 10\n\n[devices.'bell push']\nline = gpio27\n\
                bias = pull up\nActive-Low = yes\ndebounce = 20ms\n";
    let found = devices(text).expect("readable").devices.expect("two devices");
    assert_eq!(
        (found.chips, found.allows_free_lines, found.devices.len()),
        (GpioBackend::Kernel, false, 2)
    );
    let failsafe = Some(Failsafe { level: Level::OFF, after: Some(Duration::from_secs(10)) });
    let rules = OutputRules { failsafe, ..OutputRules::default() };
    let lamp = DeviceConfig::new("GPIO17", HardwareKind::Output(Drive::PushPull));
    assert_eq!(found.devices["lamp"], DeviceConfig { rules, ..lamp });
    let button = DeviceConfig::new("GPIO27", HardwareKind::Input(Duration::from_millis(20)));
    assert_eq!(
        found.devices["bell push"],
        DeviceConfig { is_active_low: true, bias: Bias::PullUp, ..button }
    );
    let checked =
        config::check(&flags(&format!("--config-file {}", file(&directory, text))), &machine(""));
    let again =
        devices(&checked.expect("valid")).expect("valid, too").devices.expect("the same devices");
    assert_eq!(again.devices, found.devices);

    for (text, expected) in [
        (
            "[devices.lamp]\ninitial = on",
            "line 2: device lamp: `line` is missing. Example: line = \"GPIO17\"",
        ),
        (
            "[devices.lamp]\npin = 17",
            "line 2: device lamp: unknown key `pin`: did you mean `line`?",
        ),
        (
            "[devices.lamp]\nlnie = 17",
            "line 2: device lamp: unknown key `lnie`: did you mean `line`?",
        ),
        (
            "[devices.lamp]\nline = pin6",
            "line 2: device lamp: line: pin 6 is not a GPIO line. It is a power or ground pin",
        ),
        (
            "[devices.lamp]\nline = GPIO1\nlongest_on = 5",
            "line 3: device lamp: unknown key `longest_on`: did you mean `longest-on`?",
        ),
        (
            "[devices.lamp]\nline = GPIO1\nlisten-client-urls = 'x'",
            "line 3: device lamp: unknown key `listen-client-urls`. `listen-client-urls` is a board setting and cannot be \
             inside a table. Move the line above the first [table]",
        ),
        (
            "[devices.lamp]\nline = GPIO1\ninitial = dim",
            "line 3: device lamp: initial: \"dim\" is not a valid level. Use on, off",
        ),
        (
            "[devices.lamp]\nline = GPIO1\ndebounce = 5\ninitial = on",
            "`debounce` is for inputs, but `initial` is for outputs",
        ),
        (
            "[devices.lamp]\nline = GPIO1\ndirection = input\ninitial = on",
            "an input cannot have `initial`",
        ),
        (
            "[devices.lamp]\nline = GPIO1\nfailsafe = on\nlongest-on = 1h",
            "with `longest-on` cannot have 'on'",
        ),
        (
            "[devices.lamp]\nline = GPIO1\ndirection = output\nfailsafe-after = 1h",
            "`failsafe-after` requires `failsafe`",
        ),
        ("[devices.'a/b']\nline = GPIO1", "is not a valid device name"),
        (
            "[devices.fan]\npwm = pwmchip0",
            "line 2: device fan: pwm: \"pwmchip0\" is not a valid channel. Use CHIP:CHANNEL",
        ),
        ("[devices.fan]\npwm = pwmchip0:0\nled = ACT", "`led` and `pwm` cannot be used together"),
        ("[devices.fan]\nled = ACT\ndrive = open-drain", "unknown key `drive`"),
        (
            "[devices.blinds]\ncommand = blinds",
            "\"blinds\" has no directory. Example: /usr/local/bin/blinds",
        ),
        ("[devices.blinds]\ncommand = /bin/x | /bin/y", "\"|\" is shell syntax"),
        ("[devices.blinds]\ncommand = ''", "no program is specified"),
        (
            "[devices.blinds]\ncommand = /bin/x\ntime-limit = 0",
            "`time-limit` must be greater than zero",
        ),
    ] {
        let error = devices(text).expect_err(text);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_device_can_be_a_program_or_a_pwm_channel() {
    let directory = TempDir::new().expect("a temporary directory");
    let text = "[devices.blinds]\ncommand = '/bin/blinds  --room  west'\nfailsafe = on\n[devices.level]\nsensor-command = /bin/level\n\
                time-limit = 500ms\nscale = 0.1\n[devices.fan]\npwm = pwmchip0:1\nline = pin12";
    let found = resolve(&format!("--config-file {}", file(&directory, text)), &machine(""))
        .expect("readable");
    let devices = found.devices.expect("three devices").devices;
    let HardwareKind::Program(program) = &devices["blinds"].kind else { panic!("{devices:?}") };
    assert_eq!(
        (&*program.argv.join("+"), program.time_limit),
        ("/bin/blinds+--room+west", Duration::from_secs(10))
    );
    assert!(devices["blinds"].rules.failsafe.is_some());
    let HardwareKind::Sensor(sensor) = &devices["level"].kind else { panic!("{devices:?}") };
    let SensorSource::Program(program) = &sensor.source else { panic!("{sensor:?}") };
    assert_eq!((&*program.argv[0], program.time_limit), ("/bin/level", Duration::from_millis(500)));
    // Programs that know only numbers find the channel by its line.
    assert!(
        matches!(&devices["fan"].kind, HardwareKind::Pwm(_)) && devices["fan"].line == "GPIO18"
    );
}

/// A board must not lose its store and its other devices to such settings.
#[test]
fn devices_that_cannot_work_as_written_are_warned_of() {
    let directory = TempDir::new().expect("a temporary directory");
    let settings = |text: &str| {
        resolve(&format!("--config-file {}", file(&directory, text)), &machine(""))
            .expect("accepted")
    };
    let found = settings(
        "[devices.lamp]\nline = pin11\ninitial = 50%\nfailsafe = 40%\n[devices.fan]\npwm = pwmchip0:1\ninitial = 50%\n\
         [devices.pump]\nline = GPIO17\ndirection = output\n[devices.heater]\ncommand = /bin/heater\ninitial = 50%\n\
         [devices.'old fan']\npwm = pwmchip0:1\n[devices.cooler]\ncommand = /bin/heater",
    );
    let expected = [
        "device lamp: initial: the line can only be on or off, so 50% is treated as on",
        "device lamp: failsafe: the line can only be on or off, so 40% is treated as on",
        "devices fan and old fan have the same line, pwmchip0:1. Only one of them can work",
        "devices lamp and pump have the same line, GPIO17. Only one of them can work",
    ];
    assert_eq!(found.warnings, expected);
    let devices = found.devices.expect("six devices").devices;
    let initial = |name: &str| devices[name].rules.initial;
    let half = Level::from_millionths(500_000);
    assert_eq!([initial("lamp"), initial("fan"), initial("heater")], [Level::ON, half, half]);
    let failsafe = devices["lamp"].rules.failsafe;
    assert_eq!(failsafe.map(|failsafe| failsafe.level), Some(Level::ON));
    let usual =
        "[devices.lamp]\nline = pin11\ninitial = on\nfailsafe = off\n[devices.door]\nline = pin13";
    assert_eq!(settings(usual).warnings, [""; 0]);
}

#[test]
fn an_interlock_group_shares_its_pause_and_ignores_letter_case() {
    let directory = TempDir::new().expect("a temporary directory");
    let text = "[devices.up]\nline = GPIO5\ninterlock = Motor\ninterlock-pause = 2s\n[devices.down]\nline = GPIO6\ninterlock = motor\n\
                [devices.typo]\nline = GPIO7\ninterlock = moter";
    let found = resolve(&format!("--config-file {}", file(&directory, text)), &machine(""))
        .expect("accepted");
    assert_eq!(
        found.warnings,
        ["device typo: no other output has interlock = \"moter\", so the interlock has no effect"]
    );
    let devices = found.devices.expect("three devices").devices;
    let [up, down] =
        ["up", "down"].map(|name| devices[name].rules.interlock.clone().expect("an interlock"));
    assert_eq!((up.group, up.pause.as_secs(), down.pause.as_secs()), (down.group, 2, 2));
}

/// The settings may be for another machine, so what is missing on this one is no error.
#[test]
fn check_config_tells_what_this_machine_does_not_have() {
    let directory = TempDir::new().expect("a temporary directory");
    let check = |text: &str| {
        let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
        let output =
            command.args(["check-config", "--config-file", &file(&directory, text)]).output();
        let output = output.expect("solder runs");
        assert_eq!(output.status.code(), Some(0));

        // The hardware warnings also go to standard error.
        let stdout = String::from_utf8(output.stdout).expect("UTF-8");
        let (_, warnings) = stdout.split_once("# This machine\n").unwrap_or_default();
        assert_eq!(
            String::from_utf8_lossy(&output.stderr),
            warnings.replace("# warning", "Warning")
        );
        stdout
    };
    let told = check(
        "[devices.lamp]\nline = 'no such line'\ndirection = output\n[devices.act]\nled = 'no such LED'\n\
         [devices.fan]\npwm = pwmchip99:0\n[devices.blinds]\ncommand = /none/blinds left\n[devices.warm]\nsensor = /none/warm",
    );
    let (settings, faults) =
        told.split_once("\n# This machine\n").unwrap_or_else(|| panic!("{told}"));
    for fault in [
        "device act: there is no LED \"no such LED\". This board has ",
        "device blinds: cannot run /none/blinds: No such file",
        "device fan: there is no PWM chip \"pwmchip99\". This board has ",
        "device warm: cannot read /none/warm: No such file",
    ] {
        assert!(faults.contains(&format!("# warning: {fault}")), "{fault}: {faults}");
    }
    // A machine without GPIO says so, and others say which line is missing.
    assert!(faults.contains("no such line") && faults.contains("lamp"), "{faults}");
    assert!(faults.lines().all(|line| line.starts_with("# warning: ")), "{faults}");
    // It is still a settings file.
    assert!(settings.ends_with("line 11\n"), "{settings}");
    assert_eq!(check(&told).matches("# warning").count(), faults.lines().count());
    let usual = check(
        "gpio = simulated\n[devices.lamp]\nline = GPIO5\n[devices.sh]\nsensor-command = /bin/sh",
    );
    assert!(!usual.contains("# warning") && !usual.contains("This machine"), "{usual}");
}

#[test]
fn which_boards_have_devices() {
    let chips = |line: &str| {
        settings(line).devices.map(|devices| (devices.chips, devices.allows_free_lines))
    };
    let pair = |one: &str, other: &str| (one.to_owned(), other.to_owned());
    for (line, expected) in [
        ("", None),
        ("--gpio off --gpio-all", None),
        ("--gpio auto", Some((GpioBackend::Kernel, false))),
        ("--gpio-all", Some((GpioBackend::Kernel, true))),
        ("--gpio simulated", Some((GpioBackend::Simulated(vec![]), true))),
        (
            "--gpio simulated:GPIO22=GPIO27,pin3=pin5",
            Some((
                GpioBackend::Simulated(vec![pair("GPIO22", "GPIO27"), pair("GPIO2", "GPIO3")]),
                true,
            )),
        ),
    ] {
        assert_eq!(chips(line), expected, "{line}");
    }
    assert!(
        refusal("--gpio real")
            .contains("auto, off or a simulation such as simulated:GPIO22=GPIO27")
    );
}

#[test]
fn where_programs_and_brokers_are() {
    let pigpio = |line: &str| {
        let settings = settings(line);
        assert!(settings.devices.is_some(), "{line}");
        let listen = settings.integrations.pigpio.listen.into_iter();
        listen
            .map(|(address, board)| format!("{address}{}", board.unwrap_or_default()))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(
        pigpio("--pigpio 127.0.0.1:8888,127.0.0.1:8889=kitchen"),
        "127.0.0.1:8888 127.0.0.1:8889kitchen"
    );
    assert_eq!(pigpio("--pigpio localhost"), "127.0.0.1:8888");
    assert_eq!(pigpio("--pigpio 8890"), "127.0.0.1:8890");
    assert_eq!(pigpio("--pigpio 0.0.0.0:8888 --pigpio-allow 10.0.0.7"), "0.0.0.0:8888");
    assert!(refusal("--pigpio 0.0.0.0:8888").contains("--pigpio-allow"));
    assert!(refusal("--pigpio here").contains("Example: 127.0.0.1:8888"));
    let broker = |line: &str| settings(line).integrations.mqtt.expect("a broker");
    let plain = broker("--mqtt mqtt://10.0.0.5");
    assert_eq!((&*plain.host, plain.port, plain.user), ("10.0.0.5", 1883, None));
    let named = broker("--mqtt mqtt://house:se:cr@et@broker.local:1884/");
    assert_eq!((&*named.host, named.port), ("broker.local", 1884));
    assert_eq!(named.user, Some(("house".into(), "se:cr@et".into())));
    assert_eq!(named.tls, Tls::Off);
    assert_eq!(broker("--mqtt mqtt://[fe80::1]").host, "fe80::1");
    let checked =
        config::check(&flags("--mqtt mqtt://house:secret@broker"), &machine("")).expect("valid");
    assert!(
        checked.contains("mqtt = \"mqtt://broker:1883\"") && !checked.contains("secret"),
        "{checked}"
    );
    let secured = broker("--mqtt MQTTS://house:secret@broker.local");
    assert_eq!((&*secured.host, secured.port, secured.tls), ("broker.local", 8883, Tls::SystemCas));
    let secured = broker("--mqtt mqtts://[fe80::1]:8884 --mqtt-ca /etc/solder/broker-ca.crt");
    assert_eq!((&*secured.host, secured.port), ("fe80::1", 8884));
    assert_eq!(secured.tls, Tls::Ca("/etc/solder/broker-ca.crt".into()));
    // Else the password would go out unencrypted.
    assert!(refusal("--mqtt mqtt://broker --mqtt-ca ca.crt").contains("Use an mqtts:// URL"));
    assert!(refusal("--mqtt http://broker").contains("does not begin with mqtt://"));
}

/// A button would be felt after 20 s. Released settings may mean that, so it is a warning.
#[test]
fn a_time_that_was_meant_in_milliseconds() {
    let directory = TempDir::new().expect("a temporary directory");
    let warnings = |debounce: &str| {
        let text = format!("[devices.bell]\nline = GPIO27\ndebounce = {debounce}\n");
        let line = format!("--config-file {}", file(&directory, &text));
        resolve(&line, &machine("")).expect("readable").warnings
    };
    let expected =
        "line 3: device bell: debounce = 20 means 20 seconds. For milliseconds, write \"20ms\"";
    let path = directory.path().join("solder.toml");
    assert_eq!(warnings("20"), [format!("{}: {expected}", path.display())]);
    for clear in ["20ms", "0.02", "'2 s'"] {
        assert_eq!(warnings(clear), [""; 0], "{clear}");
    }
}

#[test]
fn mistakes_in_the_settings_of_automations() {
    let directory = TempDir::new().expect("a temporary directory");
    for (text, expected) in [
        ("location = '91, 0'", "is not a latitude and a longitude"),
        ("location = '52,52, 13,40'", "is not a latitude and a longitude"),
        ("on-alert = 'notify'", "/usr/local/bin/notify"),
        (
            "[devices.a]\nsensor = 'cpu/temperature'\nmin = 5\nmax = 1",
            "`min` is greater than `max`",
        ),
        ("[devices.a]\nsensor = 'cpu/temperature'\nclass = 'energy'", "one of these units: Wh"),
        ("[devices.a]\nline = 'GPIO1'\nclass = 'fan'", "door"),
        ("[devices.a]\ncounter = true", "a counter needs an input line"),
        ("[devices.a]\ncounter = true\nline = 'GPIO1'\ninterval = '5s'", "at least a minute"),
    ] {
        let error = resolve(&format!("--config-file {}", file(&directory, text)), &machine(""))
            .expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

/// Returns what `solder check-config` prints for this config file, or its error.
fn check_config(text: &str) -> Result<String, String> {
    let directory = TempDir::new().expect("a temporary directory");
    let flags = flags(&format!("--config-file {}", file(&directory, text)));
    config::check(&flags, &machine("")).map_err(|error| error.to_string())
}

#[test]
fn rejects_incomplete_and_conflicting_device_tables() {
    for (table, expected) in [
        ("", "`line` is missing"),
        ("virtual = false", "`line` is missing"),
        ("line = GPIO1\n[devices.\" x\"]\nline = GPIO2", "another device is also named \"x\""),
        ("virtual = true\nline = GPIO1", "`virtual` and `line` cannot be used together"),
        ("virtual = true\ndirection = input", "an input cannot have `virtual`"),
        ("line = GPIO1\nrest = 20m", "longest-on"),
        ("line = GPIO1\nfailsafe-after = never", "requires `failsafe`"),
        ("sensor = /run/x\nmax-age = 0", "greater than zero"),
        ("sensor = bme280/temperature\nmax-age = 1m", "kernel sensor"),
        ("sensor-command = /bin/x\nmax-age = 1m", "unknown key `max-age`"),
    ] {
        let error = check_config(&format!("[devices.x]\n{table}")).expect_err(table);
        assert!(error.contains(expected), "{table}: {error}");
    }
}

#[test]
fn parses_the_settings_that_keep_an_output_available() {
    let directory = TempDir::new().expect("a temporary directory");
    let text = "[devices.pump]\nline = GPIO1\nvirtual = false\nlongest-on = 5m\nrest = 20m\n\
                restore = rules\nfailsafe = off\nfailsafe-after = Never";

    let settings = resolve(&format!("--config-file {}", file(&directory, text)), &machine(""));

    let expected = OutputRules {
        longest_on: Some(Duration::from_mins(5)),
        rest: Some(Duration::from_mins(20)),
        is_restored: false,
        follows_rules: true,
        failsafe: Some(Failsafe { level: Level::OFF, after: None }),
        ..OutputRules::default()
    };
    assert_eq!(settings.expect("valid").devices.expect("a device").devices["pump"].rules, expected);
}

#[test]
fn virtual_switches_do_not_share_a_line() {
    let report =
        check_config("[devices.a]\nvirtual = true\n[devices.b]\nvirtual = true").expect("valid");
    assert!(!report.contains("warning: device"), "{report}");
}

#[test]
fn warns_about_a_missing_alert_program() {
    let report = check_config("on-alert = '/none/notify'").expect("valid");
    assert!(report.contains("# warning: on-alert: cannot run /none/notify"), "{report}");
}

#[test]
fn pwm_accepts_a_line_with_hardware_pwm() {
    let directory = TempDir::new().expect("a temporary directory");
    let arguments = |pwm: &str| {
        format!("--config-file {}", file(&directory, &format!("[devices.fan]\npwm = '{pwm}'")))
    };

    for pwm in ["GPIO18", "gpio 18", "pin12"] {
        let devices = settings(&arguments(pwm)).devices.expect("a device").devices;
        assert_eq!(devices["fan"].line, "GPIO18");
    }
    assert!(refusal(&arguments("GPIO17")).contains("GPIO12, GPIO13, GPIO18 or GPIO19"));
}
