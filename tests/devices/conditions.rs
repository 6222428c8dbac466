//! What `solder status` reports about outputs that do not follow their rules or their limit.

use serde_json::Value;
use test_support::program::skip_on_etcd;
use test_support::wait::until;

use super::recipes::Board;

/// Both thermometers start at 22 degrees. `Board::set_degrees` changes `floor`.
const CONFIG: &str = r#"
[devices.floor]
sensor = "28-0316a2790dd1"
[devices.room]
sensor = "28-0316a2790dd2"
[devices.heater]
line = "GPIO17"
direction = "output"
[devices.pump]
line = "GPIO18"
longest-on = "1s"
"#;

fn hall() -> Option<Board> {
    (!skip_on_etcd()).then(|| Board::start("hall", CONFIG, 12 * 60))
}

fn wait_for_status(board: &Board, text: &str) {
    board.shows("solder status || true", text);
}

fn wait_until_cleared(board: &Board, code: &str) {
    until(&format!("{code} is cleared"), || {
        let status = board.run("solder status || true");
        status.contains("1 board") && !status.contains(code)
    });
}

#[test]
fn an_output_is_blocked_after_longest_on_until_its_rule_wants_off() {
    let Some(board) = hall() else { return };

    board.run("solder gpio wire hall/floor hall/pump --below 25 --until 26");
    wait_for_status(&board, "warning [output-blocked] hall/pump");
    wait_for_status(&board, "`solder gpio set hall/pump auto`");

    board.set_degrees("30");
    wait_until_cleared(&board, "output-blocked");
}

#[test]
fn an_unknown_or_broken_limit_is_reported_but_a_tripped_limit_is_not() {
    let Some(board) = hall() else { return };
    board.run("solder gpio wire hall/room hall/heater --below 25 --until 26");
    board.run("solder put devices/hall/heater/limit 'hall/floor below 28 until 30'");

    board.set_degrees("unreadable");
    wait_for_status(&board, "warning [limit-unknown] hall/heater");

    board.set_degrees("40");
    wait_until_cleared(&board, "[limit-");

    board.run("solder put devices/hall/heater/limit nonsense");
    wait_for_status(&board, "error [limit-broken] hall/heater");
}

#[test]
fn a_limit_on_an_older_board_is_an_error() {
    let Some(board) = hall() else { return };
    let list = board.run("solder get devices/hall --print-value-only");
    let mut list: Value = serde_json::from_str(&list).expect("the list is JSON");
    list["protocol"] = 3.into();
    board.server.client().put(b"devices/old", list.to_string().as_bytes()).expect("a put");

    board.run("solder put devices/old/heater/limit 'hall/floor below 28 until 30'");

    wait_for_status(&board, "error [limit-ignored] old/heater");
}

#[test]
fn overrides_and_uncombined_rules_are_notices() {
    let Some(board) = hall() else { return };
    board.run("solder gpio wire hall/room hall/heater --below 25 --until 26");
    board.run("solder gpio wire hall/floor hall/heater --below 25 --until 26");
    board.run("solder put devices/hall/heater/set 'off keep'");
    wait_for_status(&board, "info [output-overridden] hall/heater");
    wait_for_status(&board, "info [rules-not-combined] hall/heater");

    board.run("solder put devices/hall/heater/combine any");
    wait_until_cleared(&board, "rules-not-combined");

    board.run("solder put devices/hall/heater/set auto");
    wait_until_cleared(&board, "output-overridden");
}

#[test]
fn the_rules_of_a_missing_output_are_reported() {
    let Some(board) = hall() else { return };

    for output in ["hall/removed", "attic/lamp"] {
        board.run(&format!("solder put devices/{output}/schedule '18:00 to 23:00'"));
        wait_for_status(&board, &format!("warning [automation-broken] {output}"));
    }
}

#[test]
fn an_alert_program_is_reported_until_it_can_run() {
    if skip_on_etcd() {
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("notify").display().to_string();

    let board = Board::start("hall", &format!("on-alert = '{path}'"), 0);
    wait_for_status(&board, &format!("[alert-failed] hall: cannot send alerts: cannot run {path}"));

    board.run(&format!("echo '#!/bin/sh' >{path}"));
    wait_for_status(&board, &format!("{path} is not executable"));

    board.run(&format!("chmod +x {path}"));
    wait_until_cleared(&board, "alert-failed");
}
