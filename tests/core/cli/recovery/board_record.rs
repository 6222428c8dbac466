//! A board keeps its name, its limits and `off --keep` when a command replaces its data.
//!
//! In each backup the lamp is on, so it would resume if the board forgot what keeps it off.

use std::fs;
use std::os::unix::fs::{chown, symlink};

use test_support::fault::CRASH_AT;
use test_support::{Service, assert_contains, require, wait};

use super::safe_outputs::{Relays, switch, wait_for_value};
use super::{
    discard_data_and_join, restore_backup, save_backup, start_board, start_board_with_config,
    start_joining_board, value_of,
};

const LIMIT_KEY: &str = "devices/shed/lamp/limit";
const LIMIT: &str = "while shed/pump on";

fn start_shed() -> (Service, Relays) {
    let relays = Relays::new();
    let shed = start_board_with_config("shed", &relays.config());
    switch(&shed, &["pump", "valve"], "off");
    switch(&shed, &["lamp"], "on");
    (shed, relays)
}

fn set_limit(shed: &Service, relays: &Relays) {
    shed.cli().ok("gpio limit shed/lamp --replace --while 'shed/pump on'");
    wait_for_value(shed, "devices/shed/lamp", "off");
    relays.clear_history();
}

#[test]
#[ignore = "slow"]
fn a_limit_outlasts_backups_without_it_and_can_then_be_removed() {
    let (shed, relays) = start_shed();
    let without_limit = save_backup(&shed, "without");
    shed.cli().ok("gpio limit shed/lamp --while 'shed/valve off'");
    let with_older_limit = save_backup(&shed, "older");
    set_limit(&shed, &relays);

    for backup in [without_limit, with_older_limit] {
        restore_backup(&shed, &backup);
        wait_for_value(&shed, LIMIT_KEY, LIMIT);
        assert_contains(&shed.cli().fails("gpio set shed/lamp on"), "shed/pump");
        assert!(!relays.history("lamp").contains("on"));
    }

    shed.cli().ok("gpio limit shed/lamp --remove");
    shed.systemctl("restart");
    switch(&shed, &["lamp"], "on");
    assert_eq!(value_of(&shed, LIMIT_KEY), "");
}

#[test]
#[ignore = "slow"]
fn a_limit_outlasts_an_interrupted_restore() {
    let (shed, relays) = start_shed();
    let backup = save_backup(&shed, "backup");
    set_limit(&shed, &relays);

    for step in ["swap-out-past", "swap-committed"] {
        let cli = shed.cli().current_dir(shed.dir()).env(CRASH_AT, step);
        assert_eq!(cli.run(["restore", &backup]).code, None);
        shed.systemctl("restart");

        wait_for_value(&shed, LIMIT_KEY, LIMIT);
        assert!(!relays.history("lamp").contains("on"), "{step}");
    }
}

#[test]
#[ignore = "slow"]
fn off_keep_outlasts_a_join_and_a_restore() {
    let relays = Relays::new();
    let kitchen = start_board("kitchen");
    let shed = start_joining_board(&kitchen, "shed", &relays.config());
    switch(&shed, &["lamp"], "on");
    let backup = save_backup(&kitchen, "backup");
    shed.cli().ok("gpio set shed/lamp off --keep");
    relays.clear_history();

    let assert_kept_off = || {
        wait::until("the cluster has the override", || {
            value_of(&shed, "devices/shed/lamp/saved").contains("\"off\"")
        });
        assert!(!relays.history("lamp").contains("on"));
    };
    restore_backup(&kitchen, &backup);
    discard_data_and_join(&shed, &kitchen);
    assert_kept_off();

    restore_backup(&shed, &backup);
    assert_kept_off();
    switch(&shed, &["lamp"], "on");
}

#[test]
#[ignore = "slow"]
fn a_limit_is_added_to_a_later_limit_in_the_new_cluster() {
    let (shed, relays) = start_shed();
    set_limit(&shed, &relays);
    // A restore raises the revision.
    let kitchen = start_board("kitchen");
    restore_backup(&kitchen, &save_backup(&kitchen, "backup"));
    kitchen.cli().ok(["put", LIMIT_KEY, "while shed/valve off"]);

    discard_data_and_join(&shed, &kitchen);

    wait_for_value(&kitchen, LIMIT_KEY, "while shed/valve off while shed/pump on");
}

#[test]
#[ignore = "slow"]
fn a_limit_follows_a_board_and_an_output_that_join_under_new_names() {
    let (shed, relays) = start_shed();
    set_limit(&shed, &relays);
    let config = shed.read("solder.toml").replace("'shed'", "'barn'");
    shed.write("solder.toml", &config.replace("devices.lamp", "devices.light"));
    let kitchen = start_board("kitchen");

    discard_data_and_join(&shed, &kitchen);

    wait_for_value(&kitchen, "devices/barn/light/limit", "while barn/pump on");
}

#[test]
#[ignore = "slow"]
fn a_board_joins_under_the_name_that_it_had() {
    let shed = start_board("shed");
    shed.write("solder.toml", &shed.read("solder.toml").replace("name = 'shed'\n", ""));

    let kitchen = start_board("kitchen");
    discard_data_and_join(&shed, &kitchen);
    assert_contains(&kitchen.cli().ok("member list"), ", shed, ");
}

#[test]
#[ignore = "needs root"]
fn a_restore_does_not_copy_another_users_files_through_a_link() {
    const OTHER_USER: u32 = 65534;
    require::root("to give a file away");

    let shed = start_board("shed");
    let backup = save_backup(&shed, "backup");
    fs::create_dir(shed.path("private")).unwrap();
    shed.write("private/guards.json", "{}");
    chown(shed.path("private/guards.json"), Some(OTHER_USER), None).unwrap();
    // The server creates this directory soon after it starts.
    wait::until_ok(wait::TIMEOUT, || fs::metadata(shed.path("data/past/saved-access")));
    shed.systemctl("stop");
    fs::remove_dir_all(shed.path("data/past")).unwrap();
    symlink(shed.path("private"), shed.path("data/past")).unwrap();

    assert_contains(&shed.cli().fails(["restore", &backup]), "another user's file");
}
