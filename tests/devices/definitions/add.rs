//! `solder gpio add` and `solder gpio remove`. They write or delete the drop-in config file
//! `conf.d/NAME.toml`, and make systemd reload the service.
//!
//! A *device* is a named input, output or sensor of a board, and a *line* is a GPIO pin. A
//! `Service` is a real server under a simulated systemd. Its directory holds the main config file
//! `solder.toml` and `conf.d`. `start_count` includes the fixture's own start.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use serde_json::json;
use solder_devices::settings::device_keys;
use test_support::files::file_names;
use test_support::server::free_address;
use test_support::{Service, assert_contains, assert_fields, golden, wait};

/// A command, and the file that it writes.
const ADD_LAMP: &str = "gpio add lamp --line GPIO17 --output";
const LAMP_CONFIG: &str = "[devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n";

const BASE_CONFIG: &str = "listen-peer-urls = 'http://127.0.0.1:0'\nname = 'kitchen'\n";

/// Starts the board `kitchen` with simulated GPIO lines, and these devices in its main config file.
fn start_with_devices(devices: &str) -> Service {
    Service::with_config(&format!("{BASE_CONFIG}gpio = 'simulated'\n{devices}"))
}

fn start() -> Service {
    start_with_devices("")
}

fn drop_ins(service: &Service) -> Vec<String> {
    file_names(&service.path("conf.d"))
}

/// Runs a command that must exit with status 1, and checks all that it prints.
#[track_caller]
fn assert_fails(service: &Service, label: &str, command: &str) {
    let output = service.cli().run(command);
    assert_eq!(output.code, Some(1), "{output:?}");
    golden::assert_message(label, &(output.stdout + &output.stderr));
}

#[test]
fn adds_and_removes_devices_without_a_restart() {
    let service = start();
    let cli = service.cli();

    golden::assert_message("add lamp", &cli.ok(ADD_LAMP));
    assert_eq!(service.read("conf.d/lamp.toml"), LAMP_CONFIG);
    let permissions = fs::metadata(service.path("conf.d/lamp.toml")).unwrap().permissions();
    assert_eq!(permissions.mode() & 0o777, 0o640);

    // Adding a second device does not reset the first.
    cli.ok("gpio set kitchen/lamp on");
    let stdout = cli.ok("gpio add kitchen/button --line pin13 --input --active-low --bias pull-up");
    golden::assert_message("add button", &stdout);
    assert_eq!(cli.ok("gpio get kitchen/lamp"), "on\n");

    // A wire is a stored rule by which an input switches an output. Removing a device lists the
    // wires that still use it.
    cli.ok("gpio wire kitchen/button kitchen/lamp --toggle");
    let output = cli.run("gpio rm button");
    assert!(output.is_success(), "{output:?}");
    assert_contains(&(output.stdout + &output.stderr), "remove kitchen/button kitchen/lamp");
    wait::until("the button is removed", || !cli.run("gpio get kitchen/button").is_success());

    assert_eq!(drop_ins(&service), ["lamp.toml"]);
    assert_eq!(service.start_count(), 1);
}

#[test]
#[ignore = "slow"]
fn the_advice_after_a_removal_keeps_other_conditions() {
    let service = start_with_devices(LAMP_CONFIG);
    let cli = service.cli();
    cli.ok("gpio add wet --virtual");
    cli.ok("gpio add warm --virtual");
    let conditions = "--while 'kitchen/wet on' --while 'kitchen/warm on'";
    cli.ok(format!("gpio limit kitchen/lamp {conditions}"));
    let schedule = "01:00 to 02:00 while kitchen/wet on while kitchen/warm on";
    cli.ok(["put", "devices/kitchen/lamp/schedule", schedule]);

    let advice = cli.run("gpio rm warm").stderr;
    golden::assert_message("advice", &advice);
    wait::until("the status gives the same advice", || {
        cli.run("status -w json").stdout.contains("--remove --while 'kitchen/warm on'")
    });
    for command in advice.lines().filter_map(|line| line.strip_prefix("  solder ")) {
        cli.ok(command);
    }

    let lamp = cli.json("gpio get kitchen/lamp");
    assert_eq!(lamp["limit"], "while kitchen/wet on");
    assert_eq!(lamp["schedule"], "01:00 to 02:00 while kitchen/wet on");
}

#[test]
#[ignore = "slow"]
fn the_rules_of_a_removed_output_do_not_switch_its_successor() {
    let service = start_with_devices("[devices.away]\nvirtual = true\n");
    let cli = service.cli();
    cli.ok(ADD_LAMP);
    cli.ok("gpio rule kitchen/lamp home --while 'kitchen/away off'");
    cli.ok("put devices/kitchen/lamp/wire/kitchen/away toggle");
    cli.ok("gpio limit kitchen/lamp --while 'kitchen/away off'");

    golden::assert_message("remove", &cli.run("gpio remove lamp").stderr);
    assert_eq!(cli.json("gpio remove lamp")["changed"], false);

    golden::assert_message("add", &cli.run("gpio add lamp --line GPIO22 --output").stderr);
    let lamp = cli.json("gpio get kitchen/lamp");
    assert_fields(&lamp, &json!({"state": "off", "limit": "while kitchen/away off"}));

    cli.ok("gpio rule kitchen/lamp home --resume");
    cli.wait_for("gpio get kitchen/lamp", |state| state == "on\n");
}

/// The board has no `trust-clock`, so its verdict depends on the machine.
#[test]
#[ignore = "slow"]
fn a_window_warns_if_the_board_does_not_trust_its_clock() {
    let service = start();
    let cli = service.cli();
    cli.ok(ADD_LAMP);

    let stderr = cli.run("gpio rule kitchen/lamp night --while 01:00-02:00").stderr;

    cli.wait_for("gpio automations -w json", |list| list.contains("wants"));
    let needs_clock = cli.json("gpio get kitchen/lamp")["control"]["needs_clock"] == true;
    assert_eq!(stderr.contains("trust-clock"), needs_clock, "{stderr}");
}

#[test]
#[ignore = "slow"]
fn prints_one_line_of_json_for_each_change() {
    let service = start();
    let cli = service.cli();
    let lamp = json!({"device": "kitchen/lamp", "path": service.path("conf.d/lamp.toml")});

    let added = cli.json(ADD_LAMP);
    assert_fields(&added, &lamp);
    assert_fields(&added, &json!({"changed": true, "running": true, "state": "off", "value": 0.0}));

    assert_eq!(cli.json(ADD_LAMP)["changed"], false);

    let removed = cli.json("gpio remove lamp");
    assert_fields(&removed, &lamp);
    assert_eq!(removed["removed"], true);

    // An unreadable sensor is defined anyway, and the result shows that it has failed.
    let missing = service.path("missing");
    let output = cli.run(format!("gpio add lost --sensor {} -w json", missing.display()));
    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout.lines().count(), 1, "{output:?}");
    assert_fields(&output.json(), &json!({"changed": true, "health": "failed", "value": null}));
}

#[test]
#[ignore = "slow"]
fn prints_the_first_reading_of_a_sensor() {
    let service = start();
    let cli = service.cli();
    service.write("level", "23");
    let file = service.path("level");

    let level = cli.ok(format!("gpio add level --sensor {} --offset -2 --unit cm", file.display()));
    golden::assert_message("sensor", &level);

    let meter = cli.ok("gpio add meter --line GPIO5 --counter --offset -2");
    golden::assert_message("counter", &meter);
}

#[test]
#[ignore = "slow"]
fn keeps_an_unreadable_sensor_and_explains_how_to_remove_it() {
    let service = start();
    let command = format!("gpio add lost --sensor {}", service.path("missing").display());

    let output = service.cli().run(command);

    assert!(output.is_success(), "{output:?}");
    assert_contains(&output.stderr, "lost is defined, but does not work");
    assert_contains(&output.stderr, "sudo solder gpio remove lost");
    assert_eq!(drop_ins(&service), ["lost.toml"]);
}

#[test]
#[ignore = "slow"]
fn only_different_settings_need_replace() {
    let service = start();
    let cli = service.cli();
    cli.ok(ADD_LAMP);

    // Names ignore case, and pin 11 is GPIO17.
    golden::assert_message("same settings", &cli.ok("gpio add Lamp --output --line pin11"));

    for flags in ["--line GPIO18 --output", "--longest-on 5m"] {
        let error = cli.fails(format!("gpio add lamp {flags}"));
        assert_contains(&error, "gpio edit lamp");
        assert_contains(&error, "--replace");
    }
    assert_eq!(service.read("conf.d/lamp.toml"), LAMP_CONFIG);

    golden::assert_message("replaced", &cli.ok("gpio add lamp --line GPIO18 --output --replace"));
    assert_eq!(service.read("conf.d/lamp.toml"), LAMP_CONFIG.replace("GPIO17", "GPIO18"));

    cli.ok("gpio add pump --line GPIO22 --failsafe off --active-low --longest-on 20m");
    assert_fails(&service, "incomplete", "gpio add pump --longest-on 30m --replace");
    let replaced = cli.run("gpio add pump --line GPIO22 --longest-on 30m --replace");
    golden::assert_message("dropped settings", &replaced.stderr);
}

#[test]
#[ignore = "slow"]
fn a_rejected_command_writes_nothing() {
    let service = start_with_devices(LAMP_CONFIG);
    // The command edits local files, so it must not be pointed at another server.
    let on_other_server = format!("gpio add fan --virtual --endpoints {}", free_address());

    for (label, command) in [
        ("line in use, by pin", "gpio add fan --line pin11"),
        ("line in use, by offset", "gpio add fan --line simulated:17"),
        ("unknown line", "gpio add fan --line GPIO99"),
        ("number of a GPIO", "gpio add fan --line 17"),
        ("number of a GPIO or a pin", "gpio add fan --line 13"),
        ("no hardware", "gpio add fan --output"),
        // A failsafe is the level of an output while its board has no quorum.
        ("input with a failsafe", "gpio add fan --line GPIO5 --input --failsafe off"),
        ("other board", "gpio add hall/fan --virtual"),
        ("parent directory", "gpio add ../fan --virtual"),
        ("hidden file", "gpio add .fan --virtual"),
        ("replace in the main file", "gpio add lamp --virtual --replace"),
        ("remove from the main file", "gpio remove lamp"),
        ("other server", &on_other_server),
    ] {
        assert_fails(&service, label, command);
        assert!(drop_ins(&service).is_empty(), "{label}");
    }
}

#[test]
fn rejects_a_device_if_gpio_is_off() {
    let service = Service::with_config(&format!("{BASE_CONFIG}gpio = 'off'\n"));

    assert_contains(&service.cli().fails(ADD_LAMP), "gpio = \"off\"");
}

/// The commands manage only files that define a single device, so they cannot destroy other
/// settings that a user has written.
#[test]
#[ignore = "slow"]
fn does_not_change_a_file_with_several_devices() {
    let service = start();
    let two_devices = format!("{LAMP_CONFIG}[devices.fan]\nvirtual = true\n");
    fs::create_dir(service.path("conf.d")).unwrap();
    service.write("conf.d/hall.toml", &two_devices);

    assert_fails(&service, "remove one device", "gpio remove fan");
    assert_fails(&service, "device named like the file", "gpio add hall --virtual --replace");

    assert_eq!(service.read("conf.d/hall.toml"), two_devices);
}

#[test]
fn does_not_remove_a_symlink() {
    let service = start();
    service.write("pump", "[devices.pump]\nvirtual = true");
    fs::create_dir(service.path("conf.d")).unwrap();
    symlink("../pump", service.path("conf.d/pump.toml")).unwrap();

    assert_fails(&service, "error", "gpio remove pump");

    assert!(service.path("conf.d/pump.toml").exists());
}

#[test]
#[ignore = "slow"]
fn a_failed_reload_undoes_the_change() {
    let service = start();
    service.cli().ok(ADD_LAMP);
    // Until the next start, this makes every reload fail.
    service.fail_next_start();

    for command in ["gpio add fan --virtual", "gpio add lamp --virtual --replace", "gpio rm lamp"] {
        assert_fails(&service, command, command);
        assert_eq!(drop_ins(&service), ["lamp.toml"]);
        assert_eq!(service.read("conf.d/lamp.toml"), LAMP_CONFIG);
    }
}

#[test]
fn removes_a_device_that_keeps_the_service_from_starting() {
    let service = start();
    service.systemctl("stop");
    fs::create_dir(service.path("conf.d")).unwrap();
    service.write("conf.d/lamp.toml", &LAMP_CONFIG.replace("output", "outptu"));
    // systemd now reports that the service is between two failed starts.
    service.fake_auto_restart();

    // The reload fails because no server is running, but the change is not undone.
    assert_fails(&service, "error", "gpio remove lamp");

    assert!(drop_ins(&service).is_empty());
}

#[test]
#[ignore = "slow"]
fn only_one_of_several_parallel_commands_gets_a_line() {
    let service = start();

    let mut commands = Vec::new();
    for name in ["a", "b", "c", "d"] {
        commands.push(service.cli().spawn(format!("gpio add {name} --line GPIO5")));
    }
    for command in commands {
        command.wait();
    }

    assert_eq!(drop_ins(&service).len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_stopped_service_gets_the_device_at_its_next_start() {
    let service = start();
    service.systemctl("stop");
    // This name needs escaping in TOML.
    let name = r#"Zoë's 3.5" \fan"#;

    let stdout = service.cli().ok(["gpio", "add", "--virtual", name]);

    golden::assert_message("result", &stdout);
    assert_eq!(service.start_count(), 1, "the command does not start the service");

    service.systemctl("restart");
    service.cli().wait_for("gpio list", |list| list.contains(name));
}

#[test]
fn every_device_setting_is_a_flag() {
    let help = Service::stopped(free_address(), "").cli().ok("gpio add --help");

    for key in device_keys() {
        let is_listed =
            help.contains(&format!("  --{key} ")) || help.contains(&format!("  --{key}["));
        assert!(is_listed, "--{key} is missing: {help}");
    }
}

#[test]
fn points_out_a_setting_that_keeps_an_output_off_after_a_restart() {
    let service = start();
    let cli = service.cli();

    let note = cli.run("gpio add heater --line GPIO17 --output --longest-on 2h").stderr;
    golden::assert_message("longest-on", &note);

    // The advice works, and ends the notes.
    let (_, advice) = note.split_once("`sudo solder ").unwrap();
    let output = cli.run(advice.split('`').next().unwrap());
    assert!(output.is_success() && !output.stderr.contains("restart"), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn a_removal_pauses_the_rules_although_the_service_is_stopped() {
    let service = start_with_devices("[devices.away]\nvirtual = true\n");
    let cli = service.cli();
    cli.ok(ADD_LAMP);
    cli.ok("gpio rule kitchen/lamp home --while 'kitchen/away off'");

    service.systemctl("stop");
    cli.ok("gpio remove lamp");
    cli.ok("gpio add lamp --line GPIO22 --output");
    service.systemctl("restart");

    cli.wait_for("get devices/kitchen/lamp/rule/home", |rule| rule.contains("paused"));
    cli.wait_for("gpio get kitchen/lamp", |state| state == "off\n");
}
