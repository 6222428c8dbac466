//! Every way in which a board can get an older store, against every kind of output, limit and
//! override. The older store has all outputs on, and lacks what has switched them off. None may come
//! on, and a thermostat that nobody has touched must continue.

use std::fs;

use test_support::{Service, assert_contains, wait};

use super::safe_outputs::{Relays, switch, wait_for_value};
use super::{
    discard_data_and_join, restore_backup, save_backup, start_board, start_board_with_config,
    start_joining_board, stop_and_erase_data, value_of, wait_for_condition,
};
use crate::cli::inspect::status_condition_details;
use crate::cluster::Card;
use crate::cluster::helpers::copy_dir;

/// The first write that is lost.
const FIRST_LOST: &str = "the-first-lost-write";

const INPUTS: &str = "
    devices.temp = { sensor-command = '/bin/echo 15' }
    devices.mains = { virtual = true }
    devices.away = { virtual = true }
    devices.target = { virtual = true, min = 5, max = 30 }
";

const WHILE_MAINS: &str = "rule $ run --while 'shed/mains on'";
const WHILE_COLD: &str = "rule $ warm --while 'shed/temp below 18 until 20'";
const ON: &str = "set $ on";
const OFF: &str = "set $ off";

/// Each output, its settings, and the `gpio` commands that switch it on and off.
const OUTPUTS: [(&str, &str, &str, &str); 15] = [
    ("lamp", "", ON, OFF),
    ("sign", "initial = 'on'", ON, OFF),
    ("pump", "failsafe = 'off'", ON, OFF),
    ("plug", "failsafe = 'off'\nrun-at-startup = false", ON, OFF),
    ("valve", "longest-on = '1h'", ON, OFF),
    ("freezer", "", ON, "set $ off --keep"),
    ("filter", "", ON, "set $ off --for 1h"),
    ("heater", "", WHILE_COLD, "limit $ --while 'shed/mains off'"),
    ("stove", "", ON, "limit $ --while 'shed/mains off'"),
    ("fan", "", WHILE_MAINS, OFF),
    ("boiler", "", WHILE_COLD, OFF),
    ("grill", "", WHILE_COLD, "rule $ warm --pause"),
    ("mister", "", WHILE_MAINS, "rule $ run --remove"),
    ("sauna", "", "rule $ run --while 'shed/away off'", "set shed/away on"),
    ("floor", "", "rule $ warm --while 'shed/temp below shed/target'", "set shed/target 5"),
];

fn config(relays: &Relays) -> String {
    let mut config = INPUTS.to_owned();
    for (name, settings, ..) in OUTPUTS {
        config += &relays.section(name, settings);
    }
    config + &relays.section("radiator", "")
}

fn gpio(shed: &Service, name: &str, command: &str) {
    shed.cli().ok(format!("gpio {}", command.replace('$', &format!("shed/{name}"))));
}

fn switch_all_on(shed: &Service, relays: &Relays) {
    switch(shed, &["mains"], "on");
    switch(shed, &["target"], "22");
    gpio(shed, "radiator", WHILE_COLD);
    for (name, _, on, _) in OUTPUTS {
        gpio(shed, name, on);
    }
    for (name, ..) in OUTPUTS {
        relays.wait_until_on(name);
        wait_for_value(shed, &format!("devices/shed/{name}"), "on");
    }
}

fn switch_all_off(shed: &Service, relays: &Relays) {
    shed.cli().ok(["put", "note", FIRST_LOST]);
    for (name, _, _, off) in OUTPUTS {
        gpio(shed, name, off);
    }
    for (name, ..) in OUTPUTS {
        wait_for_value(shed, &format!("devices/shed/{name}"), "off");
    }
    wait::until("the board has recorded its outputs", || {
        let record = shed.read("data/past/outputs.json");
        let is_off = |name| record.contains(&format!(r#""{name}":{{"state":{{"millionths":0,"#));
        OUTPUTS.iter().all(|(name, ..)| is_off(name))
    });
    relays.clear_history();
}

/// Starts a single board, and switches its outputs on.
fn start_shed() -> (Service, Relays) {
    let relays = Relays::new();
    let shed = start_board_with_config("shed", &config(&relays));
    switch_all_on(&shed, &relays);
    (shed, relays)
}

/// Like `start_shed`, but `shed` is the learner of `kitchen`.
fn start_shed_as_learner(kitchen: &Service) -> (Service, Relays) {
    let relays = Relays::new();
    let shed = start_joining_board(kitchen, "shed", &config(&relays));
    switch_all_on(&shed, &relays);
    (shed, relays)
}

fn cut_power(shed: &Service) -> Card {
    shed.kill();
    // This file lasts only until the next boot.
    fs::remove_file(shed.path("data/devices.live")).unwrap();
    Card(shed.path("data"))
}

#[track_caller]
fn assert_all_stay_off(shed: &Service, relays: &Relays) {
    // The thermostat has read its sensor, and the board has reported each output since.
    relays.wait_until_on("radiator");
    wait_for_value(shed, "devices/shed/heater/limit", "while shed/mains off");
    wait_for_value(shed, "devices/shed/stove/limit", "while shed/mains off");
    for (name, ..) in OUTPUTS {
        wait_for_value(shed, &format!("devices/shed/{name}"), "off");
        wait::until(&format!("{name} is off"), || relays.history(name).contains("off"));
        assert!(!relays.history(name).contains("on"), "{name} was switched on");
    }

    // A new command works, and so does a rule that changes to on.
    switch(shed, &["lamp", "pump"], "on");
    switch(shed, &["mains"], "off");
    switch(shed, &["mains"], "on");
    relays.wait_until_on("fan");
}

#[track_caller]
fn assert_status_names_what_was_kept(shed: &Service) {
    wait_for_condition(shed, "outputs-kept");
    let details = status_condition_details(&shed.cli(), "outputs-kept").unwrap();
    assert_contains(&details, "kept sign off");
    assert_contains(&details, "kept target at 5");
    assert_contains(&details, "kept the limit of heater");
}

#[test]
fn a_restore() {
    let (shed, relays) = start_shed();
    let backup = save_backup(&shed, "backup");
    switch_all_off(&shed, &relays);

    restore_backup(&shed, &backup);

    assert_all_stay_off(&shed, &relays);
    assert_status_names_what_was_kept(&shed);
}

#[test]
#[ignore = "slow"]
fn a_restore_and_then_a_restart() {
    let (shed, relays) = start_shed();
    let backup = save_backup(&shed, "backup");
    switch_all_off(&shed, &relays);
    restore_backup(&shed, &backup);
    wait_for_value(&shed, "devices/shed/boiler/set", "off");

    shed.systemctl("restart");

    assert_all_stay_off(&shed, &relays);
}

#[test]
fn a_salvage_of_the_wal() {
    let (shed, relays) = start_shed();
    switch_all_off(&shed, &relays);
    cut_power(&shed).destroy_in_wal(FIRST_LOST);

    let lost = shed.cli().json("recover --yes")["losses"].to_string();

    assert_contains(&lost, r#""key":"devices/shed/pump/set""#);
    assert_all_stay_off(&shed, &relays);
    assert_status_names_what_was_kept(&shed);
}

#[test]
#[ignore = "slow"]
fn a_start_with_the_damaged_wal_and_then_a_salvage() {
    let (shed, relays) = start_shed();
    switch_all_off(&shed, &relays);
    cut_power(&shed).destroy_in_wal(FIRST_LOST);
    shed.systemctl("restart");
    wait_for_condition(&shed, "storage-damaged");
    relays.wait_until_on("radiator");

    shed.cli().ok("recover --yes");

    assert_all_stay_off(&shed, &relays);
}

#[test]
#[ignore = "slow"]
fn a_card_that_drops_its_last_writes() {
    let (shed, relays) = start_shed();
    switch_all_off(&shed, &relays);
    cut_power(&shed).drop_from_wal(FIRST_LOST);

    shed.systemctl("restart");

    assert_all_stay_off(&shed, &relays);
    assert_status_names_what_was_kept(&shed);
    wait_for_condition(&shed, "writes-lost");
}

#[test]
#[ignore = "slow"]
fn a_recovery() {
    let kitchen = start_board("kitchen");
    let (shed, relays) = start_shed_as_learner(&kitchen);
    switch_all_off(&shed, &relays);
    kitchen.systemctl("stop");
    wait_for_condition(&shed, "no-quorum");

    shed.cli().ok("recover --yes");

    assert_all_stay_off(&shed, &relays);
}

#[test]
#[ignore = "slow"]
fn a_join_to_a_restored_board() {
    let kitchen = start_board("kitchen");
    let (shed, relays) = start_shed_as_learner(&kitchen);
    let backup = save_backup(&kitchen, "backup");
    switch_all_off(&shed, &relays);

    restore_backup(&kitchen, &backup);
    discard_data_and_join(&shed, &kitchen);

    assert_all_stay_off(&shed, &relays);
    assert_status_names_what_was_kept(&shed);
}

#[test]
#[ignore = "slow"]
fn the_end_of_a_conflict() {
    let (shed, relays) = start_shed();
    let kitchen = start_joining_board(&shed, "kitchen", "");
    switch_all_off(&shed, &relays);
    wait_for_value(&kitchen, "devices/shed/floor", "off");
    kitchen.kill();
    cut_power(&shed).drop_from_wal(FIRST_LOST);
    shed.systemctl("restart");
    wait_for_value(&shed, "devices/shed/filter/set", "off");
    wait_for_value(&shed, "devices/shed/stove/limit", "while shed/mains off");

    // What the voter has written since is its own work, and so does not count.
    kitchen.systemctl("restart");
    wait::until("the status names the learner", || {
        let status = shed.cli().run("status").stdout;
        Vec::from_iter(status.split_whitespace()).join(" ").contains("recover` on kitchen")
    });
    shed.systemctl("stop");
    kitchen.cli().ok("recover --yes");
    discard_data_and_join(&shed, &kitchen);

    assert_all_stay_off(&shed, &relays);
    assert_eq!(value_of(&shed, "note"), FIRST_LOST);
}

/// Leaves a copy of the data in `card` that lacks the last commands, and returns their outputs.
fn switch_off_after_the_card_has_failed(shed: &Service) -> Vec<&'static str> {
    shed.systemctl("stop");
    copy_dir(&shed.path("data"), &shed.path("card"));
    shed.systemctl("restart");
    shed.wait_until_ready();

    // Rules and limits cannot change without the store.
    let mut names = Vec::new();
    for (name, _, _, off) in OUTPUTS.iter().filter(|(.., off)| off.starts_with("set ")) {
        gpio(shed, name, off);
        wait_for_value(shed, &format!("devices/shed/{name}"), "off");
        names.push(*name);
    }
    shed.systemctl("stop");
    names
}

/// Restores the file `salvaged` on a new card.
fn restore_salvage(shed: &Service, relays: &Relays) {
    stop_and_erase_data(shed);
    relays.clear_history();
    restore_backup(shed, &shed.path("salvaged").display().to_string());
}

#[track_caller]
fn assert_never_on(shed: &Service, relays: &Relays, names: &[&str]) {
    for name in names {
        wait_for_value(shed, &format!("devices/shed/{name}"), "off");
        assert!(!relays.history(name).contains("on"), "{name} was switched on");
    }
}

#[test]
#[ignore = "slow"]
fn a_salvage_of_a_card_that_has_rejected_the_last_writes() {
    let (shed, relays) = start_shed();
    let names = switch_off_after_the_card_has_failed(&shed);
    let runtime_dir = shed.path("run/solder");
    fs::create_dir_all(&runtime_dir).unwrap();
    fs::copy(shed.path("data/devices.live"), runtime_dir.join("devices.live")).unwrap();

    let cli = shed.cli().current_dir(shed.dir()).env("RUNTIME_DIRECTORY", &runtime_dir);
    cli.ok("recover --save salvaged --data-dir card");
    restore_salvage(&shed, &relays);

    relays.wait_until_on("radiator");
    assert_never_on(&shed, &relays, &names);
}

#[test]
#[ignore = "slow"]
fn a_salvage_without_a_record_of_the_last_commands() {
    let (shed, relays) = start_shed();
    let names = switch_off_after_the_card_has_failed(&shed);

    let output = shed.cli().current_dir(shed.dir()).run("recover --save salvaged --data-dir card");
    assert!(output.is_success(), "{output:?}");
    restore_salvage(&shed, &relays);

    // Once the thermostat runs again, the other rules have read their inputs too.
    wait_for_value(&shed, "devices/shed/temp", "15");
    assert_never_on(&shed, &relays, &["radiator"]);
    gpio(&shed, "radiator", "set $ auto");
    relays.wait_until_on("radiator");
    assert_never_on(&shed, &relays, &names);
    assert_contains(&output.stderr, "solder gpio set shed/NAME auto");
}
