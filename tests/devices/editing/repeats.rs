//! An edit of a wire or a schedule must say what else it changes. `assert_prints` and
//! `assert_rejected` compare a command's output with the golden file.

use super::{THERMOSTAT, assert_prints, assert_rejected, start_board};

#[test]
#[ignore = "slow"]
fn a_wire_names_what_it_drops() {
    let board = start_board();
    board.cli.ok(format!("{THERMOSTAT} --min-on 1m --min-off 5m --if-unknown on"));
    board.cli.ok("gpio wire temp heater --pause");
    assert_prints(&board, THERMOSTAT);

    board.cli.ok("gpio wire window lamp --debounce 1s --if-unknown off");
    assert_prints(&board, "gpio wire window lamp");
}

#[test]
#[ignore = "slow"]
fn a_window_does_not_change_the_other_windows() {
    let board = start_board();
    let schedule = |flags: &str| format!("gpio schedule lamp {flags}");
    board.cli.ok(schedule("--from 1 --to 2"));
    assert_rejected(&board, &schedule("--from 3 --to 4 --while 'fan on'"));

    // The only window can get a condition.
    board.cli.ok(schedule("--from 1 --to 2 --while 'fan on'"));
    assert_rejected(&board, &schedule("--from 3 --to 4 --no-while"));
    assert_prints(&board, &schedule("--from 3 --to 4"));
    assert_rejected(&board, &schedule("--from 3 --to 4 --remove --while 'window on'"));

    board.cli.ok(schedule("--pause"));
    assert_prints(&board, &schedule("--from 5 --to 6 --while 'fan on'"));
    assert_prints(&board, &schedule("--from 5 --to 6 --no-while --replace"));
}

#[test]
#[ignore = "slow"]
fn withdrawing_a_rule_says_what_the_others_do() {
    let board = start_board();
    board.cli.ok("gpio combine heater all");
    board.cli.ok(THERMOSTAT);
    board.cli.ok("gpio schedule heater --from 1 --to 2");

    assert_prints(&board, "gpio wire temp heater --pause");
    assert_prints(&board, "gpio wire temp heater --remove");
    assert_prints(&board, "gpio schedule heater --remove");
}
