//! `solder gpio add` and `solder gpio remove`, with a script in place of systemd.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::{fs, thread};

use serde_json::{Value, json};
use solder_server::config::device_keys;
use test_support::server::free_address;
use test_support::wait;

use super::board::assert_fields;
use super::systemd::Service;

const ADD_LAMP: &str = "gpio add lamp --line GPIO17 --output";
const LAMP: &str = "[devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n";
const SIMULATED: &str = "gpio = 'simulated'\n";

/// Starts the board `kitchen` with these additional settings.
fn kitchen(config: &str) -> Service {
    let service = Service::with(&format!(
        "listen-peer-urls = 'http://127.0.0.1:0'\nname = 'kitchen'\n{config}"
    ));
    service.ok(&["get", "ready"]);
    service
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Asserts that a command exits with `status`, and prints `expected` to either stream.
#[track_caller]
fn expect(service: &Service, line: &str, status: i32, expected: &str) {
    let (actual, stdout, stderr) = service.run(&words(line));
    let output = stdout + &stderr;
    assert!(actual == status && output.contains(expected), "{line}: status {actual}: {output}");
}

fn read(service: &Service, name: &str) -> String {
    fs::read_to_string(service.path(name)).unwrap()
}

fn drop_in_count(service: &Service) -> usize {
    fs::read_dir(service.path("conf.d")).unwrap().count()
}

#[test]
fn adds_and_removes_devices_without_a_restart() {
    let service = kitchen(SIMULATED);

    expect(&service, ADD_LAMP, 0, "kitchen/lamp is off");
    assert_eq!(read(&service, "conf.d/lamp.toml"), LAMP);
    let permissions = fs::metadata(service.path("conf.d/lamp.toml")).unwrap().permissions();
    assert_eq!(permissions.mode() & 0o777, 0o640);

    service.ok(&words("gpio set kitchen/lamp on"));
    let add_button = "gpio add kitchen/button --line pin13 --input --active-low --bias pull-up";
    expect(&service, add_button, 0, "kitchen/button is off");
    assert_eq!(service.ok(&words("gpio get kitchen/lamp")), "on\n");

    service.ok(&words("gpio wire kitchen/button kitchen/lamp --toggle"));
    expect(&service, "gpio rm button", 0, "\n  kitchen/button kitchen/lamp");
    wait::until("the button is gone", || service.run(&words("gpio get kitchen/button")).0 != 0);
    assert_eq!(drop_in_count(&service), 1);
    assert_eq!(read(&service, "restarts"), "x\n");
}

#[test]
fn prints_one_line_of_json_for_each_change() {
    let service = kitchen(SIMULATED);
    let run = |line: &str, expected_status: i32| -> Value {
        let (status, stdout, stderr) = service.run(&words(&format!("{line} -w json")));
        assert_eq!((status, stdout.lines().count()), (expected_status, 1), "{stdout}{stderr}");
        serde_json::from_str(&stdout).unwrap()
    };

    let file = json!({"device": "kitchen/lamp", "path": service.path("conf.d/lamp.toml")});
    let added = run(ADD_LAMP, 0);
    assert_fields(&added, &file);
    assert_fields(&added, &json!({"changed": true, "running": true, "state": "off", "value": 0.0}));
    assert_eq!(run(ADD_LAMP, 0)["changed"], false);

    let removed = run("gpio remove lamp", 0);
    assert_fields(&removed, &file);
    assert_eq!(removed["removed"], true);

    // The file stays although the command fails, so there is a result.
    let lost = run(&format!("gpio add lost --sensor {}", service.path("missing").display()), 1);
    assert_fields(&lost, &json!({"changed": true, "health": "failed", "value": null}));
}

#[test]
fn prints_the_value_or_the_error_of_a_sensor() {
    let service = kitchen(SIMULATED);
    let path = service.path("level");
    fs::write(&path, "23").unwrap();
    let path = path.display();

    let add = format!("gpio add level --sensor {path} --offset -2 --unit cm");
    expect(&service, &add, 0, "kitchen/level is 21 cm");
    expect(&service, "gpio add meter --line GPIO5 --counter --offset -2", 0, "kitchen/meter is -2");

    expect(&service, &format!("gpio add lost --sensor {path}x"), 1, "sudo solder gpio remove lost");
    assert!(service.path("conf.d/lost.toml").exists());
}

#[test]
fn only_different_settings_need_replace() {
    let service = kitchen(SIMULATED);
    service.ok(&words(ADD_LAMP));

    expect(&service, "gpio add Lamp --output --line pin11", 0, "is unchanged");
    expect(&service, "gpio add lamp --line GPIO18 --output", 1, "--replace");
    assert_eq!(read(&service, "conf.d/lamp.toml"), LAMP);

    expect(&service, "gpio add lamp --line GPIO18 --output --replace", 0, "Wrote");
    assert_eq!(read(&service, "conf.d/lamp.toml"), LAMP.replace("17", "18"));
}

#[test]
fn a_rejected_command_writes_nothing() {
    let service = kitchen(&format!("{SIMULATED}{LAMP}"));
    let other_server = format!("gpio add fan --virtual --endpoints {}", free_address());

    for (line, expected) in [
        ("gpio add fan --line pin11", "lamp already uses GPIO17"),
        ("gpio add fan --line simulated:17", "lamp already uses"),
        ("gpio add fan --line GPIO99", "there is no line"),
        ("gpio add fan --line GPIO5 --input --failsafe off", "Error: device fan: an input cannot"),
        ("gpio add hall/fan --virtual", "this board is kitchen, not hall"),
        ("gpio add ../fan --virtual", "this board is kitchen"),
        ("gpio add .fan --virtual", "starts with a dot"),
        ("gpio add lamp --virtual --replace", "solder.toml, line 6"),
        ("gpio remove lamp", "solder.toml, line 6"),
        ("gpio remove fan", "no device \"fan\""),
        (&other_server, "cannot be changed over the network"),
    ] {
        expect(&service, line, 1, expected);
        assert_eq!(drop_in_count(&service), 0, "{line}");
    }

    expect(&kitchen("gpio = 'off'"), ADD_LAMP, 1, "gpio = \"off\"");
}

#[test]
fn keeps_files_that_it_does_not_manage() {
    let service = kitchen(SIMULATED);
    let shared = format!("{LAMP}[devices.fan]\nvirtual = true\n");
    fs::create_dir(service.path("conf.d")).unwrap();
    fs::write(service.path("conf.d/room.toml"), &shared).unwrap();
    fs::write(service.path("pump"), "[devices.pump]\nvirtual = true").unwrap();
    symlink("../pump", service.path("conf.d/pump.toml")).unwrap();

    expect(&service, "gpio remove fan", 1, "room.toml, line 5");
    expect(&service, "gpio add room --virtual --replace", 1, "does not define room");
    expect(&service, "gpio remove pump", 1, "symlink");

    assert_eq!(read(&service, "conf.d/room.toml"), shared);
    assert!(service.path("conf.d/pump.toml").exists());
}

#[test]
fn a_failed_reload_undoes_the_change() {
    let service = kitchen(SIMULATED);
    service.ok(&words(ADD_LAMP));
    fs::write(service.path("broken"), "").unwrap();

    for line in ["gpio add fan --virtual", "gpio add lamp --virtual --replace", "gpio rm lamp"] {
        expect(&service, line, 1, "was undone");
        assert_eq!(drop_in_count(&service), 1);
        assert_eq!(read(&service, "conf.d/lamp.toml"), LAMP);
    }
}

#[test]
fn removes_a_device_that_keeps_the_service_from_starting() {
    let service = kitchen(SIMULATED);
    service.systemctl("stop");
    fs::create_dir(service.path("conf.d")).unwrap();
    fs::write(service.path("conf.d/lamp.toml"), LAMP.replace("output", "outptu")).unwrap();
    fs::write(service.path("retrying"), "").unwrap();

    expect(&service, "gpio remove lamp", 1, "was saved");

    assert_eq!(drop_in_count(&service), 0);
}

#[test]
fn only_one_of_several_parallel_commands_gets_a_line() {
    let service = kitchen(SIMULATED);

    thread::scope(|scope| {
        for name in ["a", "b", "c", "d"] {
            let service = &service;
            scope.spawn(move || service.run(&["gpio", "add", name, "--line", "GPIO5"]));
        }
    });

    assert_eq!(drop_in_count(&service), 1);
}

#[test]
fn a_stopped_service_gets_the_device_at_its_next_start() {
    let service = kitchen(SIMULATED);
    service.systemctl("stop");
    let name = r#"Zoë's 3.5" \fan"#;

    let output = service.ok(&["gpio", "add", "--virtual", name]);
    assert!(output.contains("The service is stopped"), "{output}");
    assert_eq!(read(&service, "restarts"), "x\n");

    service.systemctl("restart");
    wait::until("the device is listed", || service.ok(&["gpio", "list"]).contains(name));
}

#[test]
fn every_device_setting_is_a_flag() {
    let help = Service::start().ok(&["gpio", "add", "--help"]);

    for key in device_keys() {
        let is_listed =
            help.contains(&format!("  --{key} ")) || help.contains(&format!("  --{key}["));
        assert!(is_listed, "--{key} is missing: {help}");
    }
}
