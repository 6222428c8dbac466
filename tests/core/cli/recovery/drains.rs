//! A drain lasts until someone ends it, whatever happens to the board's data, and never returns.

use test_support::{Service, wait};

use super::{
    invite, restore_backup, save_backup, save_backup_with_flags, start_board, start_cluster,
    start_joining_board, stop_and_erase_data,
};

const ADD_SERVICE: &str = "service add web --port 80 --check off";
const DRAIN: &str = "service drain --board shed --reason maintenance";
const UNDRAIN: &str = "service undrain --board shed";

fn wait_until_drained(board: &Service) {
    wait::until("the service is drained", || {
        board.cli().retry("service list").contains("maintenance")
    });
}

#[test]
#[ignore = "slow"]
fn a_replacement_inherits_a_drain_but_not_an_ended_drain() {
    let [kitchen, shed] = start_cluster(["kitchen", "shed"]);
    shed.cli().ok(ADD_SERVICE);
    shed.cli().ok(DRAIN);
    let backup = save_backup_with_flags(&shed, "backup", "--full");
    stop_and_erase_data(&shed);
    kitchen.cli().ok("member remove shed");

    let replacement = start_joining_board(&kitchen, "shed", "replace = 'shed'");
    replacement.cli().ok(ADD_SERVICE);
    wait_until_drained(&replacement);

    kitchen.cli().ok(UNDRAIN);
    stop_and_erase_data(&replacement);
    kitchen.cli().ok("member remove shed");
    shed.cli().ok(["join", "--from-backup", &backup, &invite(&kitchen)]);
    wait::until("the board has taken over", || !shed.path("data/past/drains.json").exists());
    shed.cli().retry("service resolve web");
}

#[test]
#[ignore = "slow"]
fn a_rollback_neither_ends_a_drain_nor_brings_one_back() {
    let shed = start_board("shed");
    shed.cli().ok(ADD_SERVICE);
    let in_service = save_backup(&shed, "in-service");
    shed.cli().ok(DRAIN);
    let drained = save_backup_with_flags(&shed, "drained", "--full");

    restore_backup(&shed, &in_service);
    wait_until_drained(&shed);

    shed.cli().ok(UNDRAIN);
    restore_backup(&shed, &drained);
    wait::until("the board has taken over", || !shed.path("data/past/drains.json").exists());
    shed.cli().retry("service resolve web");
}
