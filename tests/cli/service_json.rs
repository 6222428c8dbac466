//! The JSON that the `service` commands print for scripts.

use std::fs;

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use test_support::server::Server;

use super::board::{Board, assert_fields};
use super::running::Running;

fn hall() -> Board {
    Board(Server::new().args(["--name=hall", "--no-mdns"]).started())
}

#[test]
fn resolve_gives_the_address_and_the_port_of_each_distinct_instance() {
    let board = hall();
    let add = |flags: &str| board.json(&format!("service add web --check off {flags}"));

    let first = json!({
        "service": "web", "id": "web", "board": "hall", "address": "192.0.2.7", "port": 80,
        "healthy": true, "tags": ["blue"],
    });
    let added = add("--address 192.0.2.7 --port 80 --tag blue");
    assert_fields(&added, &first);
    assert_eq!(added["published"], true);
    add("--address 192.0.2.7 --port 80 --id same");
    add("--address 2001:db8::7 --port 81 --id v6");

    let resolved = board.json("service resolve web");
    assert_eq!(resolved.as_array().map(Vec::len), Some(2), "{resolved}");
    assert_fields(&resolved[0], &first);
    assert_fields(&resolved[0], &board.json("service list")["web"]["hall"]);
    assert_fields(&resolved[1], &json!({"id": "v6", "address": "2001:db8::7", "port": 81}));

    let text = board.ok(&["service", "resolve", "web", "-w", "fields"]);
    assert_eq!(text, "192.0.2.7:80\n[2001:db8::7]:81\n");
    let removed = board.json("service remove web --id v6");
    assert_eq!(removed, json!({"service": "web", "id": "v6", "removed": true}));
}

#[test]
fn undrain_reports_a_drain_that_remains() {
    let board = hall();
    board.json("service add web --port 80 --check off");

    let drained = board.json("service drain web --reason upgrade");
    let expected = json!({
        "board": "hall", "service": "web", "drained": true, "reason": "upgrade", "confirmed": true,
    });
    assert_fields(&drained, &expected);
    assert_fields(&drained["instances"][0], &json!({"id": "web", "healthy": false}));

    assert_eq!(board.error_code("service resolve web"), "no-healthy-instance");

    let whole_board = board.json("service drain --board hall --reason move");
    assert_fields(&whole_board, &json!({"service": null, "drained": true}));
    assert_fields(&board.json("service undrain web"), &json!({"drained": true, "reason": "move"}));

    let undrained = board.json("service undrain --board hall");
    assert_fields(&undrained, &json!({"drained": false, "reason": null}));
    assert_eq!(undrained["instances"][0]["healthy"], true);
}

#[test]
fn watch_prints_a_line_for_each_event() {
    let board = hall();
    board.json("service add job --port 90 --check heartbeat --interval 1h");
    let passed = board.json("service pass job");
    assert_eq!(passed, json!({"service": "job", "id": "job", "healthy": true}));

    let stdout = NamedTempFile::new().unwrap();
    let mut command = board.command(&["service", "watch", "-w", "json"]);
    let watch = Running::with_stdout(&mut command, stdout.reopen().unwrap().into());
    let wait_for = |expected: Value| {
        watch.until(|| {
            let text = fs::read_to_string(stdout.path()).unwrap();
            let mut lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
            lines.any(|line| {
                let event: Value = serde_json::from_str(line).unwrap();
                expected.as_object().unwrap().iter().all(|(name, value)| event[name] == *value)
            })
        });
    };
    wait_for(json!({"event": "put", "service": "job", "port": 90, "healthy": true}));

    let failed = board.json("service fail job --reason jammed");
    assert_fields(&failed, &json!({"healthy": false, "error": "jammed"}));
    wait_for(json!({"event": "put", "healthy": false, "error": "jammed"}));

    board.json("service remove job");
    wait_for(json!({"event": "delete", "service": "job", "id": "job", "board": "hall"}));
}

#[test]
fn errors_have_specific_codes() {
    let mut board = hall();
    for verb in ["resolve", "remove", "pass", "drain"] {
        assert_eq!(board.error_code(&format!("service {verb} web")), "not-found", "{verb}");
    }
    assert_eq!(board.error_code("service resolve web --wait 100ms"), "timeout");

    board.0.kill();
    assert_eq!(board.error_code("service pass web"), "unreachable");
}

#[test]
fn run_leaves_standard_output_to_its_command() {
    let board = hall();
    let stdout = board.ok(&["service", "run", "job", "-w", "json", "--", "echo", "done"]);
    assert_eq!(stdout, "done\n");
}
