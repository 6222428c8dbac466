//! `solder gpio rename`, and renames in the config file. A `Service` is a real server under a
//! simulated systemd. Its board has several virtual devices of each kind, so no line identifies
//! them.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use test_support::files::file_names;
use test_support::server::free_address;
use test_support::{Cli, Service, assert_contains, assert_fields, golden};

const CONFIG: &str = "\
listen-peer-urls = 'http://127.0.0.1:0'
name = 'office'
gpio = 'simulated'
[devices]
heater = { virtual = true }
window = { virtual = true }
target = { virtual = true, min = 5, max = 30, initial = 18 }
temp = { virtual = true, min = -20, max = 50, max-age = '1h' }
";

const RULE: &str = "40% if-unknown hold while office/temp below office/target - 1 for 5m";

/// Starts a board whose heater has a rule, and a limit that keeps it off.
fn start() -> (Service, Cli) {
    let service = Service::with_config(CONFIG);
    let cli = service.cli();
    cli.retry("gpio limit office/heater --while 'office/window on'");
    cli.ok("put devices/office/heater/rule/day 'on while office/temp below office/target'");
    cli.ok(["put", "devices/shed/fan/rule/warm", RULE]);
    set_number(&cli, "office/target", "21.5");
    set_number(&cli, "office/temp", "19");
    (service, cli)
}

fn set_number(cli: &Cli, device: &str, number: &str) {
    cli.ok(format!("gpio set {device} {number}"));
    wait_for_key(cli, device, number);
}

fn restart(service: &Service) {
    service.systemctl("restart");
    service.wait_until_ready();
}

fn value(cli: &Cli, key: &str) -> String {
    cli.ok(format!("get devices/{key} --print-value-only")).trim_end().to_owned()
}

#[track_caller]
fn wait_for_key(cli: &Cli, key: &str, expected: &str) {
    cli.wait_for(format!("get devices/{key} --print-value-only"), |it| it.trim_end() == expected);
}

#[track_caller]
fn assert_limited(cli: &Cli, output: &str) {
    assert_eq!(cli.error_code(format!("gpio set {output} on")), "blocked-by-limit");
}

#[track_caller]
fn assert_prints(cli: &Cli, status: i32, command: &str) {
    let output = cli.run(command);
    assert_eq!(output.code, Some(status), "{output:?}");
    golden::assert_message(command, &(output.stdout + &output.stderr));
}

fn notes(service: &Service) -> Vec<String> {
    let mut files = file_names(&service.path("data/past"));
    files.retain(|file| file.ends_with(".renamed"));
    files
}

#[test]
fn everything_follows_a_renamed_virtual_device() {
    let (service, cli) = start();
    cli.ok("put devices/office/heater/label Radiator");
    cli.ok("gpio set office/heater off --keep");
    cli.ok("gpio set office/window on");

    assert_prints(&cli, 0, "gpio rename window sash");
    cli.ok("gpio rename Office/HEATER office/stove");
    let target = cli.json("gpio rename target goal");
    let temp = cli.json("gpio rename temp air");

    assert_fields(&target, &json!({"device": "office/goal", "pending": false, "value": 21.5}));
    assert_fields(&temp, &json!({"renamed_from": "office/temp", "value": null}));
    assert_eq!(value(&cli, "office/stove/label"), "Radiator");
    assert_eq!(value(&cli, "office/stove/limit"), "while office/sash on");
    assert_eq!(value(&cli, "office/stove/rule/day"), "on while office/air below office/goal");
    let expected = RULE.replace("temp", "air").replace("target", "goal");
    assert_eq!(value(&cli, "shed/fan/rule/warm"), expected);
    assert_eq!(cli.ok("get devices/office/heater --prefix"), "");
    assert_contains(&cli.ok("gpio history office/sash -w json"), "\"on\"");
    assert_limited(&cli, "office/stove");
    assert!(notes(&service).is_empty());

    // Only `off --keep` now holds the stove off.
    cli.ok("gpio set office/sash on");
    set_number(&cli, "office/air", "10");
    assert_eq!(cli.ok("gpio get office/stove"), "off\n");
    cli.ok("gpio set office/stove auto");
    wait_for_key(&cli, "office/stove", "on");
}

/// The history is recorded in batches, so the second of two quick changes has to wait.
#[test]
#[ignore = "slow"]
fn the_history_has_the_last_change_before_each_rename() {
    let (_service, cli) = start();

    for (round, [old, new]) in [["window", "sash"], ["sash", "window"]].repeat(5).iter().enumerate()
    {
        cli.ok(format!("gpio set office/target {}", 10 + round));
        cli.ok(format!("gpio set office/{old} on"));
        cli.ok(format!("gpio rename {old} {new}"));

        let history = cli.json(format!("gpio history office/{new}"));
        let changes = history["changes"].to_string();
        assert_eq!(changes.matches("\"on\"").count(), round + 1, "{history}");
    }
}

#[test]
#[ignore = "slow"]
fn a_drop_in_follows_its_device_unless_the_reload_fails() {
    let (service, cli) = start();
    cli.ok("gpio add meter --line GPIO5 --counter");
    cli.ok("gpio press office/meter");

    assert_eq!(cli.json("gpio rename meter Water")["value"], 1.0);
    assert_eq!(cli.json("gpio rename water water")["value"], 1.0);
    let config = service.read("conf.d/water.toml");

    service.fail_next_start();
    assert_prints(&cli, 1, "gpio rename water gas");
    assert_eq!(file_names(&service.path("conf.d")), ["water.toml"]);
    assert_eq!(service.read("conf.d/water.toml"), config);
    assert!(notes(&service).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_rejected_rename_changes_nothing() {
    let (service, cli) = start();
    let config = service.read("solder.toml");
    cli.ok("put devices/office/pump/rule/night 'on while 22:00 to 06:00'");
    cli.ok("put devices/shed/fan/limit 'while office/door on'");

    for names in [
        "heater Window",
        "heater heater",
        "lamp light",
        "shed/fan vent",
        "heater shed/heater",
        "heater pump",
        "window door",
        "window 'open while airing'",
        "heater a,b",
    ] {
        golden::assert_message(names, &cli.run(format!("gpio rename {names}")).stderr);
    }
    assert_eq!(cli.error_code(format!("gpio rename heater {}", "x".repeat(241))), "usage");

    service.systemctl("stop");
    assert_eq!(cli.error_code("gpio rename heater pump"), "rejected");
    assert_eq!(service.read("solder.toml"), config);
    assert!(notes(&service).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_stopped_service_applies_the_renames_when_it_starts() {
    let (service, cli) = start();
    cli.ok("gpio set office/heater off --keep");
    service.systemctl("stop");

    assert_prints(&cli, 0, "gpio rename heater oven");
    for names in ["oven stove", "window sash", "sash window", "target goal", "temp air"] {
        assert_eq!(cli.json(format!("gpio rename {names}"))["pending"], true);
    }
    assert_prints(&cli, 1, "gpio rename window heater");
    assert_prints(&cli, 1, "gpio add heater --virtual");
    restart(&service);

    wait_for_key(&cli, "office/goal", "21.5");
    wait_for_key(&cli, "office/air", "unknown");
    assert_eq!(value(&cli, "office/stove/limit"), "while office/window on");
    assert_eq!(cli.ok("fail-safe --list-guards"), "limit stove\noff stove\n");
    assert!(notes(&service).is_empty());
}

#[test]
#[ignore = "slow"]
fn an_interrupted_rename_keeps_the_limit() {
    let (service, cli) = start();
    let crash = |point, command| {
        assert!(!service.cli().env("SOLDER_TEST_DIE_AT", point).run(command).is_success());
    };

    for (point, output) in [("rename-noted", "office/heater"), ("rename-written", "office/stove")] {
        crash(point, "gpio rename heater stove");
        restart(&service);
        wait_for_key(&cli, output, "off");
        assert_limited(&cli, output);
    }

    // Repeating the command completes it.
    crash("rename-written", "gpio rename stove oven");
    cli.ok("gpio rename stove oven");
    assert_eq!(value(&cli, "office/oven/limit"), "while office/window on");
}

#[test]
#[ignore = "slow"]
fn a_rename_without_a_quorum_is_pending_and_keeps_the_limit() {
    let (service, cli) = start();
    // The second voter never starts.
    cli.json(format!("member add shed --peer-urls http://{}", free_address()));

    assert_prints(&cli, 0, "gpio rename heater stove");
    assert_limited(&cli, "office/stove");

    service.systemctl("restart");
    cli.retry("gpio get office/stove");
    assert_limited(&cli, "office/stove");
    assert_eq!(notes(&service), ["heater.renamed"]);
}

#[test]
#[ignore = "slow"]
fn a_renamed_board_keeps_its_rules_and_set_points_but_no_readings() {
    let (service, cli) = start();
    service.systemctl("stop");
    service.write("solder.toml", &service.read("solder.toml").replace("office", "study"));

    restart(&service);

    wait_for_key(&cli, "study/target", "21.5");
    wait_for_key(&cli, "study/temp", "unknown");
    assert_contains(&value(&cli, "study/target/saved"), "21.5");
    assert_eq!(value(&cli, "study/heater/rule/day"), "on while study/temp below study/target");
    assert_eq!(value(&cli, "shed/fan/rule/warm"), RULE.replace("office", "study"));
}

#[test]
fn changes_only_the_name_in_the_config_file() {
    let utf8: fn(String) -> Vec<u8> = String::into_bytes;
    let utf16 = |text: String| text.encode_utf16().flat_map(u16::to_le_bytes).collect();

    for (template, encode, old_key, new, new_key) in [
        ("\u{feff}# [devices.led]\r\n[ Device . @ ] # led\r\nled = 'led'", utf8, "led", "x", "x"),
        ("[devices]\n@.led = 'led'\nled2.led = 'a'\n@.initial = 'on'\n", utf8, "led", "x", "x"),
        ("[devices.@]\nled = led\n[service.led]\nport = 1\n", utf8, "led", "a b", "\"a b\""),
        ("[devices.@]\nvirtual = true\n", utf8, "'led'", "Zoë's 3.5", "\"Zoë's 3.5\""),
        ("[devices.@]\nvirtual = true\n", utf8, "“led”", "a b", "“a b”"),
        ("\u{feff}[devices.@]\r\nvirtual = true\r\n", utf16, "led", "灯", "\"灯\""),
    ] {
        let service = Service::stopped(free_address(), "");
        let path = service.path("solder.toml");
        fs::write(&path, encode(template.replace('@', old_key))).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o604)).unwrap();

        service.cli().ok(["gpio", "rename", "led", new]);

        assert_eq!(fs::read(&path).unwrap(), encode(template.replace('@', new_key)), "{template}");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o604);
    }
}

#[test]
#[ignore = "slow"]
fn the_advice_after_a_removal_never_shortens_a_named_rule() {
    let (_service, cli) = start();
    cli.ok("gpio add away --virtual");
    cli.ok("put devices/office/away/rule/night 'on while 22:00 to 06:00'");
    cli.ok("put devices/office/heater/rule/home 'on while office/away off while 06:00 to 22:00'");
    cli.ok("put devices/shed/fan/rule/home 'on while office/away off'");
    cli.ok("put devices/shed/fan/combine all");

    assert_prints(&cli, 0, "gpio remove away");
}
