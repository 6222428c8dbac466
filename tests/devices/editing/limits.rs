//! Tests editing *limits*, and who may do so. A limit keeps an output off unless all of its
//! `--while` conditions hold. `WINDOW_LIMIT` lets the heater run only while the window is off, and
//! is stored in `LIMIT_KEY`.
//!
//! The board `house` has the outputs `heater`, `lamp` and `fan`. It is noon, the input `window` is
//! off, and the sensor `temp` reads 22 degrees. `assert_prints` and `assert_rejected` run a
//! command, and compare its output with the golden file.

use serde_json::json;
use test_support::client::b64;
use test_support::{assert_contains, golden};

use super::{LIMIT_KEY, WINDOW_LIMIT, assert_prints, assert_rejected, run, start_board};

#[test]
fn editing_a_limit_keeps_its_other_conditions() {
    let board = start_board();
    assert_prints(&board, WINDOW_LIMIT);

    // A threshold without `until` causes a warning. The next threshold on the sensor replaces it.
    assert_prints(&board, "gpio limit house/heater --while 'house/temp below 30'");
    let below_18 = "--while 'house/temp below 18 until 20'";
    assert_prints(&board, &format!("gpio limit house/heater {below_18}"));

    // It is 22 degrees, so the limit has tripped. `why` numbers everything that can control the
    // output by priority, and points to the line that decides.
    assert_contains(&run(&board, "gpio limits"), "tripped");
    let why = run(&board, "gpio why house/heater");
    assert_contains(&why, "-> 2 limit");
    assert_contains(&why, "house/temp below 18 until 20: false (22)");

    // The limit has no such condition: it has `house/window off`.
    assert_prints(&board, "gpio limit house/heater --remove --while 'house/window on'");
    assert_prints(&board, &format!("gpio limit house/heater --remove {below_18}"));
    assert_prints(&board, "gpio limit house/heater --remove");
    assert_contains(&run(&board, "gpio why house/heater"), "-> 5 last command");
}

#[test]
#[ignore = "slow"]
fn lists_and_removes_the_limit_of_a_missing_output() {
    let board = start_board();
    board.cli.ok(WINDOW_LIMIT);

    // Keys are case-sensitive, so this limit belongs to no output.
    board.cli.ok("put devices/house/Heater/limit 'while house/window on'");
    let list = board.wait_for_output("gpio automations", "house/Heater");
    let row = list.lines().find(|row| row.contains("house/Heater")).unwrap();
    golden::assert_message("row in the list", row);

    assert_prints(&board, "gpio automations remove limit house/Heater");
    let limits = run(&board, "gpio limits");
    assert!(limits.contains("house/heater") && !limits.contains("house/Heater"), "{limits}");
}

/// A limit that expires with its lease would silently stop protecting the output.
#[test]
fn rejects_a_limit_with_a_lease() {
    let board = start_board();
    assert_eq!(board.http("POST", "/v3/lease/grant", r#"{"ID":7,"TTL":600}"#).status, 200);

    assert_rejected(&board, &format!("put --lease 7 {LIMIT_KEY} x"));
    assert_eq!(board.http("PUT", &format!("/kv/{LIMIT_KEY}?ttl=60"), "x").status, 400);

    // The lease is also detected in a nested transaction, even in a branch that would not run.
    let put = json!({"request_put": {"key": b64(LIMIT_KEY.as_bytes()), "lease": 7}});
    let nested_txn = json!({"failure": [{"request_txn": {"success": [put]}}]});
    let response = board.http("POST", "/v3/kv/txn", &nested_txn.to_string());
    golden::assert_message("nested transaction", response.text());
}

#[test]
#[ignore = "slow"]
fn restricted_users_cannot_change_limits_or_read_devices_through_conditions() {
    let board = start_board();
    // The guest may read and write only the heater's keys.
    for command in [
        WINDOW_LIMIT,
        "put devices/house/missing/schedule '01:00 to 02:00'",
        "user add root:secret",
        "user grant-role root root",
        "user add guest:secret",
        "role add heating",
        "role grant-permission heating --prefix readwrite devices/house/heater",
        "user grant-role guest heating",
        "auth enable",
    ] {
        board.cli.ok(command);
    }
    let guest = "--user guest:secret";

    // Write access to the heater's keys is not enough to change or delete its limit.
    assert_rejected(&board, &format!("{guest} put {LIMIT_KEY} x"));
    assert_rejected(&board, &format!("{guest} del --prefix {LIMIT_KEY}"));
    assert_rejected(&board, &format!("{guest} gpio limit house/heater --remove"));

    // This rule would reveal the temperature through the heater's state.
    let rule = "01:00 to 02:00 while 00:00 to 12:00 while house/temp below 5";
    assert_rejected(&board, &format!("{guest} put devices/house/heater/schedule '{rule}'"));

    // The guest may change other settings, and sees only the automations whose keys it can read.
    board.cli.ok(format!("gpio rule house/heater night --while 01:00-02:00 {guest}"));
    let list = run(&board, &format!("gpio automations {guest}"));
    assert!(list.contains("limit") && !list.contains("house/missing"), "{list}");
}
