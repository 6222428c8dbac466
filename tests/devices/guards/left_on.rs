//! A board remembers that a program has not confirmed "off", until it does.

use std::fs;

use test_support::{assert_contains, wait};

use crate::devices::fixture::reload::{LAMP, PUMP, ReloadFixture};
use crate::devices::fixture::{cut_power, restart, restart_with_config};

const MARKER: &str = "past/pump.on";

fn wait_for_marker(board: &ReloadFixture, exists: bool) {
    let marker = board.server().data_dir().join(MARKER);
    wait::until("the marker is up to date", || marker.exists() == exists);
}

/// Starts a board whose pump is on, and no longer responds.
fn start_with_stuck_pump(settings: &str) -> ReloadFixture {
    let board = ReloadFixture::start(&format!("{PUMP}longest-on = '1h'\n{settings}"));
    board.cli.retry("gpio set m0/pump on");
    board.break_relay("pump");
    board
}

#[test]
#[ignore = "slow"]
fn a_reload_after_a_restart_and_a_power_cut_keeps_an_output_that_may_be_on() {
    let mut board = start_with_stuck_pump("");
    restart(&mut board.cluster, 0);
    cut_power(board.cluster.server_mut(0));
    board.cluster.start_all();
    board.cli.retry("get key");

    board.request_reload(LAMP);
    board.server().wait_for_condition("reload-failed");

    board.repair_relay("pump");
    board.reload(LAMP);
    assert_eq!(board.calls("pump"), ["off", "on", "off"]);
    wait_for_marker(&board, false);
}

#[test]
#[ignore = "slow"]
fn an_unconfirmed_off_is_repeated_despite_run_at_startup() {
    let mut board = start_with_stuck_pump("run-at-startup = false\n");
    restart(&mut board.cluster, 0);

    board.repair_relay("pump");

    wait::until("the pump is off", || board.calls("pump") == ["on", "off"]);
}

#[test]
#[ignore = "slow"]
fn an_output_that_is_removed_across_a_restart_is_reported_until_its_marker_is_deleted() {
    let mut board = start_with_stuck_pump("");

    for config in [LAMP, ""] {
        restart_with_config(&mut board.cluster, 0, config);
        let condition = board.server().wait_for_condition("output-abandoned");
        assert_contains(&condition.to_string(), MARKER);
    }

    fs::remove_file(board.server().data_dir().join(MARKER)).unwrap();
    restart(&mut board.cluster, 0);
    assert!(board.server().conditions("output-abandoned").is_empty());
}

#[test]
#[ignore = "slow"]
fn outputs_that_were_renamed_or_switched_off_are_not_reported() {
    let config = format!("{PUMP}longest-on = '1h'\n{LAMP}");
    let mut board = ReloadFixture::start(&config);
    board.switch_on("pump");
    board.switch_on("lamp");
    wait_for_marker(&board, true);

    restart_with_config(&mut board.cluster, 0, &LAMP.replace("devices.lamp", "devices.light"));

    board.wait_for_state("light", "on");
    assert!(board.server().conditions("output-abandoned").is_empty());
}
