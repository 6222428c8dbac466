//! The JSON that the `gpio` commands, `fail-safe` and `run-device` print for scripts.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::http::RESPONSE_TIMEOUT;
use test_support::program::{skip_on_etcd, write_script};
use test_support::server::Server;
use test_support::wait::{until, until_ok};

use super::commands::{assert_sets, lists};
use crate::cli::board::{Board, assert_fields, last_error_code};
use crate::devices::legacy::run_at;

const DEVICES: &str = r#"
gpio = "simulated"

[devices.lamp]
line = "GPIO17"
direction = "output"

[devices.door]
line = "GPIO22"
direction = "output"
pulse = "100ms"

[devices.button]
line = "GPIO5"

[devices.temp]
sensor = "HOME/temp"
unit = "°C"

[devices.broken]
sensor = "HOME/missing"
retries = 0

[devices.pump]
command = "HOME/pump"
failsafe = "off"
"#;

/// Starts the board `hall`, with its files in `home`.
fn hall(home: &Path) -> Board {
    let config = home.join("solder.toml");
    fs::write(&config, DEVICES.replace("HOME", home.to_str().unwrap())).unwrap();
    fs::write(home.join("temp"), "21.5").unwrap();
    write_script(&home.join("pump"), "#!/bin/sh\necho \"switched $1\"\n");

    let flags = ["--name=hall", "--trust-clock", "--config-file", config.to_str().unwrap()];
    let mut board = Board(Server::in_dir(home).args(&flags));
    board.0.start();
    for device in ["hall/lamp", "hall/door", "hall/button", "hall/temp", "hall/pump"] {
        until("the device has a state", || board.run(&["gpio", "get", device]).0 == 0);
    }
    board
}

#[test]
fn commands_report_the_state_and_the_end_of_an_override() {
    if skip_on_etcd() {
        return;
    }
    let home = TempDir::new().unwrap();
    let board = hall(home.path());

    let on = json!({"device": "hall/lamp", "state": "on", "value": 1.0});
    let set = board.json("gpio set hall/pin11 toggle");
    assert_fields(&set, &on);
    assert_fields(&set, &json!({"command": "toggle", "pending": false, "until_time": null}));
    until("the state is reported", || board.json("gpio get hall/lamp")["state"] == "on");
    assert_fields(&board.json("gpio why hall/lamp"), &on);

    // The first timed command makes the board check its clock.
    until_ok(RESPONSE_TIMEOUT, || {
        let timed = board.json("gpio set hall/lamp on --for 1h");
        assert_eq!(timed["duration_ms"], 3_600_000);
        if timed["until_time"].is_string() { Ok(()) } else { Err(timed) }
    });

    board.json("gpio wire hall/button hall/lamp");
    until_ok(RESPONSE_TIMEOUT, || {
        let kept = board.json("gpio set hall/lamp on --keep");
        let is_override = kept["control"]["decided_by"] == "override" && kept["until"].is_string();
        if is_override { Ok(()) } else { Err(kept) }
    });

    let several = board.json_lines("gpio set hall/lamp hall/pump off");
    assert_eq!(several.len(), 2);
    assert_fields(&several[0], &json!({"device": "hall/lamp", "value": 0.0}));
    assert_fields(&several[1], &json!({"device": "hall/pump", "value": 0.0}));

    let pulse = board.json("gpio pulse hall/door");
    assert_fields(&pulse, &json!({"device": "hall/door", "pulsed": true}));
    let press = board.json("gpio press hall/button --for 50ms");
    assert_eq!(press, json!({"device": "hall/button", "duration_ms": 50}));
}

#[test]
fn only_a_current_reading_has_a_value() {
    if skip_on_etcd() {
        return;
    }
    let home = TempDir::new().unwrap();
    let board = hall(home.path());

    let reading = json!({"device": "hall/temp", "state": "21.5", "value": 21.5, "unit": "°C"});
    assert_fields(&board.json("gpio get hall/temp"), &reading);

    // Text has no way to show the health, so only text fails.
    assert_fields(&board.json("gpio get hall/broken"), &json!({"health": "failed", "value": null}));
    board.refused(&["gpio", "get", "hall/broken"]);
}

#[test]
fn errors_have_specific_codes() {
    if skip_on_etcd() {
        return;
    }
    let home = TempDir::new().unwrap();
    let board = hall(home.path());

    for (line, code) in [
        ("gpio set hall/nothing on", "not-found"),
        ("gpio get attic/lamp", "not-found"),
        ("gpio cancel hall/lamp", "not-found"),
        ("gpio wires remove hall/button hall/lamp", "not-found"),
        ("gpio set hall/button on", "rejected"),
        ("gpio wire hall/lamp hall/button", "rejected"),
    ] {
        assert_eq!(board.error_code(line), code, "{line}");
    }
}

#[test]
fn every_text_format_switches_a_lamp() {
    if skip_on_etcd() {
        return;
    }
    let home = TempDir::new().unwrap();
    let board = hall(home.path());

    for (format, level) in [("table", "on"), ("fields", "off"), ("simple", "on")] {
        let stdout = board.ok(&["gpio", "set", "hall/lamp", level, "-w", format]);
        assert!(stdout.starts_with(&format!("hall/lamp is {level}")), "{stdout}");
        until("the lamp has the level", || {
            board.ok(&["gpio", "get", "hall/lamp", "-w", format]).trim_end() == level
        });
    }
    assert!(board.ok(&["gpio", "list", "-w", "fields"]).starts_with("DEVICE "));
}

#[test]
fn an_edited_rule_has_the_fields_of_the_list() {
    if skip_on_etcd() {
        return;
    }
    let home = TempDir::new().unwrap();
    let board = hall(home.path());

    let wire = board.json("gpio wire hall/temp hall/lamp --below 20 --until 21");
    assert_fields(&wire, &json!({"input": "hall/temp", "paused": false, "needs_combine": false}));
    assert_fields(&wire, &board.json("gpio wires")[0]);

    let schedule = board.json("gpio schedule hall/lamp --from 18:00 --to 23:00");
    assert_fields(&schedule, &json!({"input": "schedule", "needs_combine": true}));
    assert_eq!(board.json("gpio schedule hall/lamp --pause")["paused"], true);

    let mode = |mode: &str| json!({"output": "hall/lamp", "combine": mode});
    assert_eq!(board.json("gpio combine hall/lamp any"), mode("any"));
    assert_eq!(board.json("gpio combine hall/lamp"), mode("any"));
    assert_eq!(board.json("gpio automations remove combine hall/lamp"), mode("latest"));

    for input in ["hall/temp", "schedule"] {
        let removed = board.json(&format!("gpio automations remove {input} hall/lamp"));
        assert_fields(&removed, &json!({"input": input, "does": null, "removed": true}));
    }
    assert_eq!(board.json("gpio automations"), json!([]));
}

#[test]
fn a_limit_reports_each_condition() {
    if skip_on_etcd() {
        return;
    }
    let home = TempDir::new().unwrap();
    let board = hall(home.path());

    let added = board.json("gpio limit hall/lamp --while 'hall/button on'");
    let limits = json!([{"condition": "hall/button on", "holds": false}]);
    assert_fields(&added, &json!({"output": "hall/lamp", "confirmed": true, "limits": limits}));
    assert_eq!(board.json("gpio limit")[0]["limit"], added["limit"]);

    // One failure leaves the other output's result intact.
    let (status, stdout, stderr) =
        board.run(&["gpio", "set", "hall/lamp", "hall/pump", "on", "-wjson"]);
    let result: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((status, &result["device"]), (1, &json!("hall/pump")));
    assert_eq!(last_error_code(&stderr), "blocked-by-limit");
    assert_eq!(board.error_code("gpio set hall/lamp on"), "blocked-by-limit");

    let removed = board.json("gpio limit hall/lamp --remove");
    assert_fields(&removed, &json!({"limit": null, "removed": true, "confirmed": true}));
}

#[test]
fn a_command_for_an_offline_board_is_pending_and_has_no_state() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    for member in cluster.all() {
        cluster.set_env(member, "SOLDER_GPIO", "simulated");
        cluster.stop(member);
        cluster.spawn(member);
    }
    lists(&cluster, &["m0"]);
    assert_sets(&cluster, &["m0/GPIO6", "off"], "m0/GPIO6 is off\n");
    cluster.kill(0);
    cluster.leader();

    let run = |args: &[&str]| run_at(&cluster, 1..3, &[&["gpio", "-wjson"], args].concat());
    let result = |args: &[&str]| -> Value {
        let (_, stdout, stderr) = run(args);
        serde_json::from_str(&stdout).expect(&stderr)
    };

    let (status, _, stderr) = run(&["set", "m0/GPIO6", "on"]);
    assert_eq!((status, last_error_code(&stderr)), (1, json!("board-offline")), "{stderr}");

    let pending = json!({"command": "on", "pending": true, "state": null, "value": null});
    assert_fields(&result(&["set", "m0/GPIO6", "on", "--when-back"]), &pending);
    until("the command is listed", || {
        result(&["list"])["devices"]["m0/GPIO6"]["wanted"]["waits"] == true
    });
    assert_eq!(result(&["cancel", "m0/GPIO6"]), json!({"device": "m0/GPIO6", "pending": false}));
}

#[test]
fn commands_for_systemd_work_in_any_format() {
    if skip_on_etcd() {
        return;
    }
    let home = TempDir::new().unwrap();
    let mut board = hall(home.path());
    board.json("gpio set hall/pump on");
    board.json("gpio limit hall/lamp --while 'hall/button on'");
    board.0.kill();

    let config = format!("--config-file={}", home.path().join("solder.toml").display());
    let data_dir = format!("--data-dir={}", board.0.data_dir().display());
    let safe = board.json_lines(&format!("fail-safe {config} {data_dir}"));
    assert!(safe.contains(&json!({"device": "pump", "state": "off", "value": 0.0})), "{safe:?}");
    let tested = board.json(&format!("run-device pump on {config}"));
    assert_eq!(tested, json!({"device": "pump", "output": "switched on"}));

    board.0.start();
    until("the pump is on", || board.run(&["gpio", "set", "hall/pump", "on"]).0 == 0);
    board.0.kill();
    assert!(board.ok(&["fail-safe", &config, &data_dir, "-wyaml"]).contains("pump is off\n"));

    for format in ["-wjson", "-wyaml"] {
        let guards = board.ok(&["fail-safe", "--list-guards", &config, &data_dir, format]);
        assert_eq!(guards, "limit lamp\n");

        let (status, response, _) = board.feed(&["run-device", "-", &config, format], b"pump on\n");
        assert_eq!((status, response.as_str()), (0, "ok switched on\n"));
    }
}
