//! The rules of a deleted output are paused, and never switch a later output with its name.

use super::fixture::reload::{LAMP, PUMP, ReloadFixture};
use super::fixture::{input_config, read_key, restart_with_config, wait_for_key};

const RULE_KEY: &str = "devices/m0/pump/rule/always";
const PAUSED_RULE: &str = "paused on while m0/dry off";

/// Returns a config with a switch that is off, and with these other devices.
fn config(devices: &str) -> String {
    format!("gpio = 'simulated'\n[devices.dry]\nvirtual = true\n{devices}")
}

/// Starts a cluster in which a rule keeps the pump on.
fn start(size: usize) -> ReloadFixture {
    let board = ReloadFixture::start_cluster(size, &config(PUMP));
    board.wait_for_state("pump", "off");
    board.cli.ok("gpio rule m0/pump always --while 'm0/dry off'");
    board.wait_for_state("pump", "on");
    board
}

/// Returns a config in which `pump` is other hardware, which records its calls as `successor`.
fn successor() -> String {
    config(&PUMP.replace("relay pump", "relay successor"))
}

#[track_caller]
fn assert_successor_stayed_off(board: &ReloadFixture) {
    board.cli.wait_for("gpio get m0/pump", |state| state == "off\n");
    wait_for_key(&board.cluster, RULE_KEY, PAUSED_RULE);
    board.wait_for_state("pump", "off");
    assert!(!board.calls("successor").contains(&"on".to_owned()));

    board.cli.retry("gpio rule m0/pump always --resume");
    board.wait_for_state("pump", "on");
}

#[test]
#[ignore = "slow"]
fn a_reload_pauses_the_rules() {
    for devices in ["", &input_config("pump", 4)] {
        let board = start(1);

        board.reload(&config(devices));
        assert_eq!(read_key(&board.cluster, RULE_KEY), PAUSED_RULE);

        board.reload(&successor());
        assert_successor_stayed_off(&board);
    }
}

#[test]
#[ignore = "slow"]
fn a_restart_pauses_the_rules_even_without_any_device() {
    for remaining in [&config(""), ""] {
        let mut board = start(1);

        restart_with_config(&mut board.cluster, 0, remaining);
        wait_for_key(&board.cluster, RULE_KEY, PAUSED_RULE);

        restart_with_config(&mut board.cluster, 0, &successor());
        assert_successor_stayed_off(&board);
    }
}

#[test]
#[ignore = "slow"]
fn a_board_that_is_cut_off_remembers_the_deletion() {
    let mut board = start(3);
    board.cluster.kill(1);
    board.cluster.kill(2);

    board.reload(&config(""));
    board.reload(&successor());
    board.cli.wait_for("gpio get m0/pump", |state| state == "off\n");
    board.cluster.kill(0);
    board.cluster.spawn(0);
    board.cli.wait_for("gpio get m0/pump", |state| state == "off\n");

    board.cluster.spawn(1);
    assert_successor_stayed_off(&board);
}

#[test]
#[ignore = "slow"]
fn removing_a_board_pauses_its_rules() {
    let mut board = start(3);
    board.cluster.stop(0);

    board.cluster.cli(1).retry("member remove m0");

    wait_for_key(&board.cluster, RULE_KEY, PAUSED_RULE);
}

#[test]
#[ignore = "slow"]
fn neither_a_rename_nor_turning_gpio_off_is_a_deletion() {
    let mut board = start(1);
    let renamed = config(&LAMP.replace("relay lamp", "relay pump"));

    board.reload(&renamed);
    board.wait_for_state("lamp", "on");

    restart_with_config(&mut board.cluster, 0, &renamed.replace("'simulated'", "'off'"));
    wait_for_key(&board.cluster, "devices/m0", "");
    restart_with_config(&mut board.cluster, 0, &renamed);
    board.wait_for_state("lamp", "on");
}
