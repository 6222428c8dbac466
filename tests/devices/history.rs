//! Tests that `gpio history` explains why an output was on or off.

use serde_json::Value;
use solder_device_runtime::{DeviceHistory, StateChange, import_history};
use test_support::assert_contains;

use super::fixture::server::{DeviceServer, NOON};
use super::fixture::wait_until_equal;

const CONFIG: &str = r#"
[devices.valve]
line = "GPIO17"
direction = "output"
[devices.door]
line = "GPIO5"
direction = "input"
[devices.dry]
virtual = true
[devices.rain]
virtual = true
[devices.target]
virtual = true
min = 5
max = 30
initial = 20
"#;

/// Waits until the history has exactly these lines, without their times and their alignment.
#[track_caller]
fn wait_for_history(board: &DeviceServer, device: &str, expected: &[&str]) {
    wait_until_equal("the history", &expected.join("\n"), || {
        let text = board.cli.retry(["gpio", "history", device]);
        let entry = |line: &str| line.split_whitespace().skip(3).collect::<Vec<_>>().join(" ");
        text.lines().skip(1).map(entry).collect::<Vec<_>>().join("\n")
    });
}

#[test]
fn names_what_switched_an_output_or_held_its_rule_off() {
    let mut board = DeviceServer::start("yard", CONFIG, NOON);
    board.cli.ok("gpio set yard/rain on");
    board.cli.ok("gpio limit yard/valve --while 'yard/rain off'");
    board.cli.ok("put devices/yard/valve/rule/water 'on while yard/dry on'");

    let by_limit = "held off a limit (needs yard/rain off), although rule water wanted on";
    let by_command =
        "held off solder gpio on yard (manual override), although rule water wanted on";
    let mut expected = vec!["off startup"];
    for (command, entry) in [
        ("dry on", Some(by_limit)),
        ("rain off", Some("on rule water")),
        ("rain on", Some("off a limit (needs yard/rain off)")),
        ("rain off", Some("on rule water")),
        ("dry off", Some("off rule water (yard/dry is off)")),
        ("valve off --for 1h", None),
        ("dry on", Some(by_command)),
    ] {
        board.cli.ok(format!("gpio set yard/{command}"));
        expected.extend(entry);
        wait_for_history(&board, "yard/valve", &expected);
    }

    let json = board.cli.json("gpio history yard/valve");
    assert_eq!(json["changes"].as_array().unwrap().len(), 5, "a hold is not a change");
    assert_eq!(json["changes"][2]["by"], "a limit");
    assert_eq!(json["held_off"][0]["wanted_by"], "rule water");

    // A restart adds nothing, unless it switches the output.
    board.restart();
    board.cli.retry("gpio set yard/valve auto");
    expected.push("on rule water");
    wait_for_history(&board, "yard/valve", &expected);
    wait_for_history(&board, "yard/door", &["off startup"]);

    board.restart();
    expected.extend(["off shutdown", "on rule water"]);
    wait_for_history(&board, "yard/valve", &expected);
}

#[test]
fn a_set_point_lists_who_changed_it_in_local_time() {
    let mut board = DeviceServer::start("yard", CONFIG, NOON);
    board.cli.ok("gpio set yard/target 21.5");

    board.server.terminate();
    let changes = vec![(1_766_600_160, StateChange::new("19", "access anna"))];
    let history = DeviceHistory { changes, samples: Vec::new() };
    import_history(&board.server.data_dir(), "target", history).unwrap();
    board.server.start();
    wait_for_history(&board, "yard/target", &["19 anna", "20 startup", "21.5 solder gpio on yard"]);

    let tokyo = board.server.cli().env("TZ", "JST-9");
    assert_contains(&tokyo.ok("gpio history yard/target"), "2025-12-25 03:16:00 JST");
    let json = tokyo.json("gpio history yard/target");
    assert_eq!(json["changes"][0]["time"], "2025-12-24T18:16:00Z");
}

#[test]
fn a_level_that_is_restored_after_a_crash_is_not_a_new_command() {
    let mut board = DeviceServer::start("yard", CONFIG, NOON);
    board.cli.ok("gpio set yard/valve on");
    board.cli.wait_for("get devices/yard/valve/reason", |reason| reason.contains("solder gpio"));
    // This writes the reason to the database, from which the output is restored.
    board.cli.ok("defrag");

    board.server.kill();
    board.server.start();

    wait_for_history(&board, "yard/valve", &["on startup"]);
}

/// The board's clock shows about 12:00.
#[test]
#[ignore = "slow"]
fn explains_an_open_window_in_which_a_rule_does_nothing() {
    let board = DeviceServer::start("yard", CONFIG, NOON);
    let rule = "on while 11:00 to 13:00 while yard/dry on";
    let mut expected = vec!["off startup"];

    board.cli.ok(format!("put devices/yard/valve/rule/water '{rule}'"));
    expected.push("held off rule water (needs yard/dry on)");
    wait_for_history(&board, "yard/valve", &expected);

    board.cli.ok(format!("put devices/yard/valve/rule/water 'paused {rule}'"));
    expected.push("held off rule water (paused)");
    wait_for_history(&board, "yard/valve", &expected);

    let json = board.cli.json("gpio history yard/valve");
    assert_eq!(json["held_off"][1]["detail"], "paused");
}

#[test]
fn adds_up_the_time_that_an_output_was_on() {
    const START_S: i64 = 1_766_600_000;
    let mut board = DeviceServer::start("yard", CONFIG, NOON);
    board.server.terminate();

    // There are more changes than a response holds. The last `on` ends with a power cut.
    let mut changes = Vec::new();
    for cycle in 0..400 {
        changes.push((START_S + cycle * 100, StateChange::new("on", "rule water")));
        changes.push((START_S + cycle * 100 + 30, StateChange::new("off", "rule water")));
    }
    changes.pop();
    let history = DeviceHistory { changes, samples: Vec::new() };
    import_history(&board.server.data_dir(), "valve", history).unwrap();
    board.server.start();

    // This is ten seconds into the second cycle.
    let command = "gpio history yard/valve --since 2025-12-24T18:15:10Z";
    assert_contains(&board.cli.retry(command), "On for at least 3 h 18 min since");
    let json = board.cli.json(command);
    assert_eq!(json["total"]["on_seconds"], 20 + 397 * 30);
    assert!(json["total"]["unknown_seconds"].as_u64().unwrap() > 0, "{}", json["total"]);
    assert_eq!(json["changes"][0]["time"], "2025-12-24T18:15:30Z");

    assert_eq!(board.cli.json("gpio history yard/door --since 1h")["total"], Value::Null);
    assert_eq!(board.cli.error_code("gpio history yard/valve --since 24"), "usage");
}
