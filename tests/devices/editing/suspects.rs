//! Tests conditions as people type them, and rules that are ambiguous or can never be true.

use serde_json::json;
use test_support::assert_contains;

use super::{LIMIT_KEY, assert_prints, assert_rejected, run, start_board};

#[test]
fn accepts_conditions_in_plain_words() {
    let board = start_board();

    for args in [
        "rule lamp day --while 'Window is closed and temp<20 until 21'",
        "limit heater --while 'house/temp is above 5 until 4 and below 30 until 31'",
        "wire window fan --toggle --while '6pm to 23:00 on sat and sun and lamp is on'",
    ] {
        assert_prints(&board, &format!("gpio {args}"));
    }
}

#[test]
fn rejects_suspect_rules_with_a_correction() {
    let board = start_board();
    board.cli.ok("put devices/house/lamp/rule/r-2 'on while house/window on'");

    for args in [
        "rule lamp r --while '6:30 to 7pm on mon-fri'",
        "rule lamp r --while 06:00-08:00 --while 18:00-20:00 --while 'window off' --if-unknown hold",
        "rule lamp r --while 'temp <= 20'",
        "limit heater --while 'temp above 30' --while 'temp below 5'",
        "limit heater --while 06:00-08:00 --while 18:00-20:00",
        "wire window fan --while 'window off'",
    ] {
        assert_rejected(&board, &format!("gpio {args}"));
    }
    assert_eq!(board.cli.json("gpio automations").as_array().unwrap().len(), 1);
}

#[test]
fn checks_a_limit_together_with_its_stored_conditions() {
    let board = start_board();
    board.cli.ok(["put", LIMIT_KEY, "while house/temp below 28"]);

    assert_rejected(&board, "gpio limit heater --while 'temp above 30'");
}

#[test]
fn reports_stored_suspects_and_lets_them_be_withdrawn() {
    let board = start_board();
    board.cli.ok("put devices/house/lamp/rule/r 'on while house/window on while house/window off'");
    board.cli.ok(["put", LIMIT_KEY, "6pm to 11; house/window off"]);

    let status = board.cli.run("status").stdout;
    assert_contains(&status, "in the rule r, 'house/window on' and 'house/window off' can never");
    assert_contains(&status, "'6pm to 11pm'");

    board.cli.ok("gpio rule lamp r --pause");
    assert_contains(&run(&board, "gpio rule lamp r --resume"), "can never be true");
    board.cli.ok("gpio rule lamp r --remove");
    board.cli.ok("gpio limit heater --remove --while '6pm to 11'");
    assert!(!board.cli.run("status -w json").stdout.contains("rule-suspect"));
}

#[test]
fn a_temporary_rule_stays_temporary_when_it_is_edited() {
    let board = start_board();
    assert_eq!(board.http("POST", "/v3/lease/grant", r#"{"ID":7,"TTL":600}"#).status, 200);
    board.cli.ok("put --lease 7 devices/house/lamp/rule/r 'on while house/window on'");

    board.cli.ok("gpio rule lamp r --while 'window off'");
    board.cli.ok("lease revoke 7");

    assert_eq!(board.cli.json("gpio automations"), json!([]));
}
