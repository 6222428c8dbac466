//! An edit of a wire must say what else it changes. `assert_prints` compares a command's output with
//! the golden file.

use super::{THRESHOLD, assert_prints, assert_rejected, start_board};

#[test]
#[ignore = "slow"]
fn a_wire_names_what_it_drops() {
    let board = start_board();
    board.cli.ok("gpio wire fan heater --if-unknown on");
    board.cli.ok("gpio wire fan heater --pause");
    assert_prints(&board, "gpio wire fan heater");

    board.cli.ok("gpio wire window lamp --debounce 1s --if-unknown off");
    assert_prints(&board, "gpio wire window lamp");
}

#[test]
#[ignore = "slow"]
fn withdrawing_a_rule_says_what_the_others_do() {
    let board = start_board();
    board.cli.ok("put devices/house/heater/combine all");
    board.cli.ok(THRESHOLD);
    board.cli.ok("put devices/house/heater/schedule '01:00 to 02:00'");

    assert_prints(&board, "gpio wire temp heater --pause");
    assert_prints(&board, "gpio wire temp heater --remove");
    assert_prints(&board, "gpio automations remove schedule heater");
    assert_prints(&board, "gpio automations remove combine heater");
}

#[test]
#[ignore = "slow"]
fn the_mode_stays_while_several_wires_need_it() {
    let board = start_board();
    board.cli.ok("gpio wire fan lamp");
    board.cli.ok("gpio wire window lamp");
    assert_rejected(&board, "gpio automations remove combine lamp");

    board.cli.ok("gpio wire fan lamp --remove");
    board.cli.ok("gpio automations remove combine lamp");
}
