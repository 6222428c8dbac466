//! Tests `gpio rule`, and how the other commands show named rules. It is noon, `window` is off, and
//! `temp` reads 22. `assert_prints` and `assert_rejected` compare output with the golden file.

use serde_json::json;
use test_support::assert_contains;

use super::{CONFIG, assert_prints, assert_rejected, run, start_board};
use crate::devices::fixture::server::{DeviceServer, NOON};

const MORE_DEVICES: &str = r#"
[devices.roof]
sensor = "28-0316a2790dd2"
[devices.blinds]
command = "/bin/true"
[devices.pump]
line = "GPIO22"
direction = "output"
longest-on = "20m"
[devices.target]
virtual = true
min = 5
max = 30
initial = 25
"#;

fn start_larger_board() -> DeviceServer {
    let config = format!("location = '52.52, 13.40'{CONFIG}{MORE_DEVICES}");
    let board = DeviceServer::start("house", &config, NOON);
    board.wait_for_state("house/temp", "22");
    board.wait_for_state("house/roof", "22");
    board
}

#[test]
fn an_edit_keeps_what_it_does_not_repeat() {
    let board = start_larger_board();

    for (args, level) in [
        ("Day --while 11:00-13:00 --while 'WINDOW closed' --level 40% --if-unknown hold", "40%"),
        ("day --level 60%", "60%"),
        ("DAY --pause", "off"),
        ("day --while 'temp below 25 until 26'", "off"),
        ("day --resume", "60%"),
        ("day --remove", "off"),
    ] {
        assert_prints(&board, &format!("gpio rule blinds {args}"));
        board.wait_for_state("house/blinds", level);
    }

    assert_eq!(board.cli.json("gpio automations"), json!([]));
}

#[test]
#[ignore = "slow"]
fn lists_rules_with_the_readings_of_their_devices() {
    let board = start_larger_board();
    let created = board.cli.json("gpio rule heater warm --while 'temp below TARGET'");
    assert_eq!(created["name"], "warm");
    board.cli.ok("gpio limit heater --while 'temp below roof + 1 until roof + 2'");
    board.wait_for_output("gpio rule", "  on (");

    for command in ["gpio rule", "gpio rule heater WARM -w json", "gpio automations"] {
        assert_prints(&board, command);
    }
    assert_prints(&board, "gpio why heater");
    assert_eq!(board.cli.json("gpio rule lamp"), json!([]));
}

#[test]
#[ignore = "slow"]
fn points_out_doubtful_conditions() {
    let board = start_larger_board();

    for args in [
        "rule heater no-gap --while 'house/roof above temp + 1'",
        "rule heater has-gap --while 'temp below house/target - 1'",
        "rule pump long --while '23:50 to 00:20'",
        "rule pump short --while '23:50 to 00:10'",
        "rule pump night --while 'sunset to sunrise'",
        "limit lamp --while 'fan off for 5m'",
    ] {
        assert_prints(&board, &format!("gpio {args}"));
    }
}

#[test]
#[ignore = "slow"]
fn rejects_invalid_rules() {
    let board = start_board();
    let mut record = board.board_record("house");
    record["devices"] = json!({"boiler": record["devices"]["heater"]});
    board.cli.ok(["put", "devices/old", &record.to_string()]);

    for args in [
        "lamp --while 'window on'",
        "lamp day",
        "lamp day --pause",
        "lamp a/b --while 'window on'",
        "lamp day --while 'window on' --level 40%",
        "lamp day --while 'window on' --level off",
        "lamp day --while 'window on' --min-on 1m --min-off 5m",
        "lamp day --while 'ghost on'",
        "lamp day --while 'boiler on'",
        "lamp day --while 'temp below 20 until 19'",
        "window day --while 'lamp on'",
    ] {
        assert_rejected(&board, &format!("gpio rule {args}"));
    }
    assert_eq!(board.cli.json("gpio automations"), json!([]));
}

#[test]
#[ignore = "slow"]
fn rejects_rules_that_keep_each_other_on() {
    let board = start_board();
    board.cli.ok("gpio rule fan overrun --while 'heater on within 2m'");

    assert_rejected(&board, "gpio rule heater warm --while 'fan on'");
    assert_rejected(&board, "gpio wire fan heater");

    // The temperature ends this cycle.
    board.cli.ok("gpio rule heater warm --while 'fan on' --while 'temp below 20 until 21'");
}

#[test]
#[ignore = "slow"]
fn lists_pauses_and_removes_the_rules_of_missing_devices() {
    let board = start_board();
    board.cli.ok("put devices/house/Gone/rule/Day 'while house/window on'");
    board.cli.ok("put devices/house/lamp/rule/dusk 'while house/temp below house/ghost'");

    assert_prints(&board, "gpio rule house/gone");
    assert_contains(&run(&board, "gpio list"), "rule dusk of house/lamp has an unknown condition");

    board.cli.ok("gpio rule house/gone day --pause");
    board.cli.ok("gpio rule house/gone day --remove");
    board.cli.ok("gpio rule house/lamp dusk --pause");
    board.cli.ok("gpio automations remove 'rule DUSK' house/lamp");
    assert_eq!(board.cli.json("gpio automations"), json!([]));
}

#[test]
#[ignore = "slow"]
fn an_export_names_the_set_points_that_it_leaves_out() {
    let board = start_larger_board();
    let before = board.cli.ok("export");
    board.cli.ok("gpio set target 21.5");
    board.wait_for_output("get devices/house/target/saved", "21.5");

    let after = board.cli.run("export");

    assert_eq!(after.stdout, before);
    assert_contains(&after.stderr, "the set point house/target, which is 21.5");
}
