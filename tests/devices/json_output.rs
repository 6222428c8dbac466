//! Tests the JSON that the `gpio` commands, `fail-safe` and `run-device` print for scripts.
//!
//! `cli.json` runs a command with JSON output, and `assert_fields` compares only the given fields.
//! A *rule* is a schedule, or a *wire* by which an input switches an output. An *override* is a
//! command that takes precedence over the rules, and a *limit* keeps an output off unless its
//! conditions hold. `fail-safe` switches outputs to their safe level after the server has exited,
//! and `run-device` runs an output's program directly.

use std::fs;

use serde_json::json;
use solder_base::logging::now_s;
use solder_device_runtime::{DeviceHistory, Sample, import_history};
use test_support::program::write_script;
use test_support::wait::{self, TIMEOUT};
use test_support::{Server, assert_contains, assert_fields, require};

use super::fixture::{
    cli_for, expand_dir, run_fail_safe_with_flags, start_simulated_cluster, wait_for_state,
};

const CONFIG: &str = r#"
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
sensor = "$DIR/temp"
unit = "°C"

[devices.broken]
sensor = "$DIR/missing"
retries = 0

[devices.pump]
command = "$DIR/pump"
failsafe = "off"
"#;

/// Starts the board `hall`.
fn start_server() -> Server {
    require::solder();
    // With `--trust-clock`, schedules run even if NTP has not confirmed the time.
    let server = Server::new().args("--name=hall --trust-clock");
    fs::write(server.path("temp"), "21.5").unwrap();
    write_script(&server.path("pump"), "#!/bin/sh\necho \"switched $1\"\n");
    let config = expand_dir(&server, CONFIG);

    let server = server.config(&config).started();
    for device in ["hall/lamp", "hall/door", "hall/button", "hall/temp", "hall/pump"] {
        server.cli().retry(["gpio", "get", device]);
    }
    server
}

#[test]
#[ignore = "slow"]
fn commands_report_the_state_and_the_end_of_an_override() {
    let server = start_server();
    let cli = server.cli();

    // Header pin 11 is GPIO17, the lamp.
    let on = json!({"device": "hall/lamp", "state": "on", "value": 1.0});
    let set = cli.json("gpio set hall/pin11 toggle");
    assert_fields(&set, &on);
    assert_fields(&set, &json!({"command": "toggle", "pending": false, "until_time": null}));
    wait::until("the state is reported", || cli.json("gpio get hall/lamp")["state"] == "on");
    assert_fields(&cli.json("gpio why hall/lamp"), &on);

    wait::until("the history has the change", || {
        let history = cli.json("gpio history hall/lamp");
        history["changes"].as_array().unwrap().iter().any(|change| change["state"] == "on")
    });

    // The first timed command makes the board check its clock. Until then, `until_time` is null.
    wait::until_ok(TIMEOUT, || {
        let timed = cli.json("gpio set hall/lamp on --for 1h");
        assert_eq!(timed["duration_ms"], 3_600_000);
        if timed["until_time"].is_string() { Ok(()) } else { Err(timed) }
    });

    // A command is an override only if the output has a rule, which the board loads asynchronously.
    cli.json("gpio wire hall/button hall/lamp");
    wait::until_ok(TIMEOUT, || {
        let kept = cli.json("gpio set hall/lamp on --keep");
        let is_override = kept["control"]["decided_by"] == "override" && kept["until"].is_string();
        if is_override { Ok(()) } else { Err(kept) }
    });
}

#[test]
#[ignore = "slow"]
fn each_kind_of_command_has_one_result_per_device() {
    let server = start_server();
    let cli = server.cli();

    let several = cli.json_lines("gpio set hall/lamp hall/pump off");
    assert_eq!(several.len(), 2);
    assert_fields(&several[0], &json!({"device": "hall/lamp", "value": 0.0}));
    assert_fields(&several[1], &json!({"device": "hall/pump", "value": 0.0}));

    let pulse = cli.json("gpio pulse hall/door");
    assert_fields(&pulse, &json!({"device": "hall/door", "pulsed": true}));
    let press = cli.json("gpio press hall/button --for 50ms");
    assert_eq!(press, json!({"device": "hall/button", "duration_ms": 50}));
}

#[test]
#[ignore = "slow"]
fn only_a_current_reading_has_a_value() {
    let server = start_server();
    let cli = server.cli();

    let reading = json!({"device": "hall/temp", "state": "21.5", "value": 21.5, "unit": "°C"});
    assert_fields(&cli.json("gpio get hall/temp"), &reading);

    // JSON can show the health of a failed sensor. Text cannot, so that command fails.
    assert_fields(&cli.json("gpio get hall/broken"), &json!({"health": "failed", "value": null}));
    cli.fails(["gpio", "get", "hall/broken"]);
}

#[test]
#[ignore = "slow"]
fn errors_have_specific_codes() {
    let server = start_server();
    let cli = server.cli();

    for (command, code) in [
        ("gpio set hall/nothing on", "not-found"),
        ("gpio get attic/lamp", "not-found"),
        // No command is pending, and no such wire exists.
        ("gpio cancel hall/lamp", "not-found"),
        ("gpio wire hall/button hall/lamp --pause", "not-found"),
        // The button is an input, so nothing can switch it.
        ("gpio set hall/button on", "rejected"),
        ("gpio wire hall/lamp hall/button", "rejected"),
    ] {
        assert_eq!(cli.error_code(command), code, "{command}");
    }
}

#[test]
#[ignore = "slow"]
fn every_text_format_switches_a_lamp() {
    let server = start_server();
    let cli = server.cli();

    for (format, level) in [("table", "on"), ("fields", "off"), ("simple", "on")] {
        let stdout = cli.ok(["gpio", "set", "hall/lamp", level, "-w", format]);
        assert!(stdout.starts_with(&format!("hall/lamp is {level}")), "{stdout}");
        wait::until("the lamp has the level", || {
            cli.ok(["gpio", "get", "hall/lamp", "-w", format]).trim_end() == level
        });
    }
    assert!(cli.ok(["gpio", "list", "-w", "fields"]).starts_with("DEVICE "));
}

#[test]
#[ignore = "slow"]
fn editing_a_rule_returns_the_same_fields_as_listing_it() {
    let server = start_server();
    let cli = server.cli();

    let wire = cli.json("gpio wire hall/button hall/lamp");
    assert_fields(&wire, &json!({"input": "hall/button", "paused": false}));
    let mut listed = cli.json("gpio automations")[0].take();
    // Only the list has the status that the output's board reports.
    listed.as_object_mut().unwrap().remove("now");
    assert_fields(&wire, &listed);

    cli.ok("put devices/hall/lamp/schedule '18:00 to 23:00'");
    assert_eq!(cli.json("gpio wire schedule hall/lamp --pause")["paused"], true);

    cli.ok("put devices/hall/lamp/combine all");
    let mode = json!({"output": "hall/lamp", "combine": "latest"});
    assert_fields(&cli.json("gpio automations remove combine hall/lamp"), &mode);

    for input in ["hall/button", "schedule"] {
        let removed = cli.json(format!("gpio automations remove {input} hall/lamp"));
        // `does` describes the action of a rule, and is null once the rule is removed.
        assert_fields(&removed, &json!({"input": input, "does": null, "removed": true}));
    }
    assert_eq!(cli.json("gpio automations"), json!([]));
}

#[test]
#[ignore = "slow"]
fn a_limit_reports_each_condition() {
    let server = start_server();
    let cli = server.cli();

    let added = cli.json("gpio limit hall/lamp --while 'hall/button on'");
    // The button is off, so the condition does not hold. `confirmed` means that the lamp's board
    // has loaded the limit.
    let limits = json!([{"condition": "hall/button on", "holds": false}]);
    assert_fields(&added, &json!({"output": "hall/lamp", "confirmed": true, "limits": limits}));
    assert_eq!(cli.json("gpio limit")[0]["limit"], added["limit"]);

    // One failure leaves the other output's result intact.
    let mixed = cli.run("gpio set hall/lamp hall/pump on -w json");
    assert_eq!(mixed.code, Some(1));
    assert_eq!(mixed.json()["device"], "hall/pump");
    assert_eq!(mixed.error_code(), "blocked-by-limit");
    assert_eq!(cli.error_code("gpio set hall/lamp on"), "blocked-by-limit");

    let removed = cli.json("gpio limit hall/lamp --remove");
    assert_fields(&removed, &json!({"limit": null, "removed": true, "confirmed": true}));
}

#[test]
#[ignore = "slow"]
fn a_command_for_an_offline_board_is_pending_and_has_no_state() {
    let mut cluster = start_simulated_cluster();
    cluster.cli(0).ok("gpio set m0/GPIO6 off");
    wait_for_state(&cluster, "m0/GPIO6", "off");
    cluster.kill(0);
    // Wait until the remaining boards have a leader.
    cluster.leader();
    let cli = cli_for(&cluster, &[1, 2]);

    let failed = cli.run("gpio set m0/GPIO6 on -w json");
    assert_eq!(failed.code, Some(1));
    assert_eq!(failed.error_code(), "board-offline");

    let pending = json!({"command": "on", "pending": true, "state": null, "value": null});
    assert_fields(&cli.json("gpio set m0/GPIO6 on --when-back"), &pending);
    wait::until("the command is listed", || {
        cli.json("gpio list")["devices"]["m0/GPIO6"]["wanted"]["waits"] == true
    });
    assert_eq!(cli.json("gpio cancel m0/GPIO6"), json!({"device": "m0/GPIO6", "pending": false}));
}

/// systemd runs these commands with whatever output format the environment selects.
#[test]
#[ignore = "slow"]
fn commands_for_systemd_work_in_any_format() {
    let mut server = start_server();
    let cli = server.cli();
    let config_flag = format!("--config-file={}", server.path("solder.toml").display());
    let data_dir_flag = format!("--data-dir={}", server.data_dir().display());
    cli.json("gpio set hall/pump on");
    cli.json("gpio limit hall/lamp --while 'hall/button on'");
    server.kill();

    // SIGKILL has left the pump on, so `fail-safe` applies the pump's failsafe.
    let switched = cli.json_lines(["fail-safe", &config_flag, &data_dir_flag]);
    let pump_off = json!({"device": "pump", "state": "off", "value": 0.0});
    assert!(switched.contains(&pump_off), "{switched:?}");
    let result = cli.json(["run-device", "pump", "on", &config_flag]);
    assert_eq!(result, json!({"device": "pump", "output": "switched on"}));

    // An unsupported format must not keep `fail-safe` from switching the pump off.
    server.start();
    cli.retry("gpio set hall/pump on");
    server.kill();
    assert_contains(&run_fail_safe_with_flags(&server, "-wyaml"), "pump is off\n");

    // Other programs parse these two outputs, so the format has no effect on them.
    for format in ["-wjson", "-wyaml"] {
        // `--list-guards` switches nothing. It lists the outputs that have a limit or are kept off
        // by a command.
        assert_eq!(
            run_fail_safe_with_flags(&server, &format!("--list-guards {format}")),
            "limit lamp\n"
        );

        // With `-`, `run-device` reads its requests from the standard input.
        let response = cli.clone().stdin("pump on\n").ok(["run-device", "-", &config_flag, format]);
        assert_eq!(response, "ok switched on\n");
    }
}

#[test]
#[ignore = "slow"]
fn history_lists_the_measurements_of_a_sensor() {
    let mut server = start_server();
    server.terminate();
    let samples = vec![(now_s().unwrap() as i64, Sample { last: 21.5, low: 20.0, high: 22.0 })];
    let history = DeviceHistory { samples, changes: Vec::new() };
    import_history(&server.data_dir(), "temp", history).unwrap();
    server.start();

    assert_contains(&server.cli().retry("gpio history hall/temp"), "21.5");
    let history = server.cli().json("gpio history hall/temp");
    assert_fields(&history["measurements"][0], &json!({"value": 21.5, "min": 20.0, "max": 22.0}));
}
