//! A backup may record that a pump was on. Restoring it weeks later must not start that pump.
//!
//! After a restore, an output with a safety setting (`failsafe` or `longest-on`) is switched off.
//! Any other output resumes its level from the backup only if the board's SD card confirms it.
//!
//! The key `devices/BOARD/NAME` has a device's current value, and `devices/BOARD/NAME/set` has the
//! last command for it. Each board is a real server under a simulated systemd.

use std::fs;

use serde_json::json;
use tempfile::TempDir;
use test_support::files::file_names;
use test_support::program::write_script;
use test_support::{Service, assert_contains, wait};

use super::{
    discard_data_and_join, invite, restore_backup, save_backup, start_board,
    start_board_with_config, start_joining_board, stop_and_erase_data, value_of,
    wait_for_condition,
};
use crate::cli::inspect::line_containing;
use crate::cli::mock_server::{MockServer, Reply};

/// The outputs of the board `shed` that have a safety setting. Only `lamp` has none.
const SAFE_OUTPUTS: [&str; 3] = ["pump", "plug", "valve"];

/// Fake outputs. Each runs a script that appends its level to a file with the output's name.
pub(super) struct Relays {
    dir: TempDir,
}

impl Relays {
    pub(super) fn new() -> Relays {
        let dir = TempDir::new().unwrap();
        let script = format!("#!/bin/sh\necho $2 >>{}/$1\n", dir.path().display());
        write_script(&dir.path().join("relay"), &script);
        Relays { dir }
    }

    /// Returns the config file's sections for all outputs.
    pub(super) fn config(&self) -> String {
        let mut config = String::new();
        for (name, settings) in [
            ("lamp", ""),
            ("pump", "failsafe = 'off'"),
            // Solder normally does not run this output's script at startup. After a restore, it
            // must.
            ("plug", "failsafe = 'off'\nrun-at-startup = false"),
            ("valve", "longest-on = '1h'"),
        ] {
            config += &self.section(name, settings);
        }
        config
    }

    pub(super) fn section(&self, name: &str, settings: &str) -> String {
        let relay = self.dir.path().join("relay");
        format!("[devices.{name}]\ncommand = '{} {name}'\n{settings}\n", relay.display())
    }

    /// Returns each level that the output was switched to, one per line.
    pub(super) fn history(&self, output: &str) -> String {
        fs::read_to_string(self.dir.path().join(output)).unwrap_or_default()
    }

    pub(super) fn clear_history(&self) {
        for output in file_names(self.dir.path()).iter().filter(|name| *name != "relay") {
            fs::write(self.dir.path().join(output), "").unwrap();
        }
    }

    #[track_caller]
    pub(super) fn wait_until_on(&self, output: &str) {
        wait::until(&format!("{output} is on"), || self.history(output).ends_with("on\n"));
    }
}

/// Checks that the lamp is switched on, and that the safe outputs are switched off and never on.
#[track_caller]
fn assert_only_the_lamp_resumes(shed: &Service, relays: &Relays) {
    relays.wait_until_on("lamp");
    assert_stay_off(shed, relays, &SAFE_OUTPUTS);
}

#[track_caller]
fn assert_stay_off(shed: &Service, relays: &Relays, outputs: &[&str]) {
    for output in outputs {
        // The board also overwrites the backup's command, so that it cannot take effect later.
        wait_for_value(shed, &format!("devices/shed/{output}/set"), "off");
        wait::until(&format!("{output} is off"), || relays.history(output).contains("off"));
        assert!(!relays.history(output).contains("on"), "{output} was switched on");
    }
}

#[track_caller]
pub(super) fn wait_for_value(board: &Service, key: &str, value: &str) {
    wait::until(&format!("{key} is {value}"), || value_of(board, key) == value);
}

/// Switches outputs, and waits until the board reports their new level.
#[track_caller]
pub(super) fn switch(shed: &Service, outputs: &[&str], level: &str) {
    for output in outputs {
        let key = format!("devices/shed/{output}");
        wait::until(&format!("{key} exists"), || !value_of(shed, &key).is_empty());

        shed.cli().ok(format!("gpio set shed/{output} {level}"));
        wait_for_value(shed, &key, level);
    }
}

/// Replaces the data of `shed` with `solder snapshot restore`, and leaves the service stopped.
fn restore_offline(shed: &Service, backup: &str) {
    let config = shed.read("solder.toml");
    let (_, peer_url) = line_containing(&config, "listen-peer-urls").split_once(" = ").unwrap();

    stop_and_erase_data(shed);
    shed.cli().current_dir(shed.dir()).ok(format!(
        "snapshot restore {backup} --data-dir=data --name=shed \
         --initial-advertise-peer-urls={peer_url}"
    ));
}

#[test]
#[ignore = "slow"]
fn a_restored_board_starts_safe_and_resumes_after_later_restarts() {
    let relays = Relays::new();
    let shed = start_board_with_config("shed", &relays.config());
    switch(&shed, &["lamp", "pump", "plug", "valve"], "on");
    let backup = save_backup(&shed, "backup");

    relays.clear_history();
    restore_backup(&shed, &backup);
    assert_only_the_lamp_resumes(&shed, &relays);

    switch(&shed, &["pump", "plug"], "on");
    switch(&shed, &["lamp"], "off");
    shed.systemctl("stop");
    let latest_levels = fs::read(shed.path("data/devices.live")).unwrap();

    // Under systemd, `devices.live` is outside the data directory and survives a restore. The
    // board must ignore the levels in it. Here the file is in the data directory, which
    // `restore_offline` erases, so the test writes the file back.
    restore_offline(&shed, &backup);
    fs::write(shed.path("data/devices.live"), latest_levels).unwrap();
    relays.clear_history();
    shed.systemctl("restart");
    assert_stay_off(&shed, &relays, &["lamp", "pump", "plug", "valve"]);
    wait_for_condition(&shed, "outputs-kept");

    // An ordinary restart resumes safe outputs again.
    switch(&shed, &["pump"], "on");
    shed.systemctl("stop");
    relays.clear_history();
    shed.systemctl("restart");
    relays.wait_until_on("pump");
}

#[test]
#[ignore = "slow"]
fn a_board_that_rejoins_drops_levels_and_pending_commands() {
    let relays = Relays::new();
    let kitchen = start_board("kitchen");
    let shed = start_joining_board(&kitchen, "shed", &relays.config());

    // In the backup, two outputs are on, and the other two have commands that shed has not seen.
    switch(&shed, &["lamp", "plug"], "on");
    shed.systemctl("stop");
    kitchen.cli().ok("put devices/shed/pump/set on");
    kitchen.cli().ok("put devices/shed/valve/set on");
    let backup = save_backup(&kitchen, "backup");

    restore_backup(&kitchen, &backup);
    relays.clear_history();
    discard_data_and_join(&shed, &kitchen);

    assert_only_the_lamp_resumes(&shed, &relays);
}

#[test]
#[ignore = "slow"]
fn a_sensor_reading_in_the_backup_does_not_switch_an_output() {
    let relays = Relays::new();
    let shed = start_board_with_config("shed", &relays.config());
    let tank =
        start_joining_board(&shed, "tank", "[devices.level]\nsensor-command = '/bin/echo 15'\n");
    switch(&shed, &["lamp", "plug", "valve"], "on");

    // In the backup, the tank's low level keeps the pump on.
    wait_for_value(&shed, "devices/tank/level", "15");
    shed.cli().ok("gpio rule shed/pump control --while 'tank/level below 20 until 30'");
    wait_for_value(&shed, "devices/shed/pump", "on");
    let backup = save_backup(&shed, "backup");
    tank.systemctl("stop");
    shed.systemctl("stop");

    relays.clear_history();
    restore_backup(&shed, &backup);
    assert_only_the_lamp_resumes(&shed, &relays);

    // A current reading does start the pump.
    discard_data_and_join(&tank, &shed);
    relays.wait_until_on("pump");
}

#[test]
fn a_recovered_board_starts_safe_and_resumes_after_later_restarts() {
    let relays = Relays::new();
    let kitchen = start_board("kitchen");
    let shed = start_joining_board(&kitchen, "shed", &relays.config());
    switch(&shed, &["lamp", "pump", "plug", "valve"], "on");
    kitchen.systemctl("stop");
    wait_for_condition(&shed, "no-quorum");

    relays.clear_history();
    shed.cli().ok("recover --yes");
    assert_only_the_lamp_resumes(&shed, &relays);

    switch(&shed, &["pump"], "on");
    relays.clear_history();
    shed.systemctl("restart");
    relays.wait_until_on("pump");
}

#[test]
fn removing_a_board_names_a_plain_output_and_switches_it_off() {
    let relays = Relays::new();
    let kitchen = start_board("kitchen");
    let shed = start_joining_board(&kitchen, "shed", &relays.config());
    switch(&shed, &["lamp"], "on");

    let removal = kitchen.cli().run("member remove shed");

    assert_contains(&removal.stderr, "these outputs were on: shed/lamp\n");
    wait::until("the lamp is off", || relays.history("lamp").ends_with("off\n"));
}

#[test]
fn removing_a_board_warns_if_its_outputs_are_unknown() {
    // With 404, the server has no devices.
    for (status, should_warn) in [(500, true), (404, false)] {
        let members = Reply::ok(json!({"members": [{"ID": "7", "name": "shed"}]}));
        let devices = Reply::Response { status, body: String::new() };
        let removed = Reply::ok(json!({}));
        let server = MockServer::with_replies(vec![members.clone(), members, devices, removed]);

        let removal = server.cli().run("member remove shed");

        assert!(removal.is_success(), "{removal:?}");
        let has_warning = removal.stderr.contains("cannot tell whether any outputs were on");
        assert_eq!(has_warning, should_warn, "{removal:?}");
    }
}

#[test]
fn a_rejected_invitation_does_not_interrupt_outputs() {
    let relays = Relays::new();
    let kitchen = start_board("kitchen");
    let shed = start_board_with_config("shed", &relays.config());
    switch(&shed, &["valve"], "on");

    let revoked = invite(&kitchen);
    kitchen.cli().ok(["invite", "remove", &revoked]);
    let single_use = kitchen.cli().ok("invite --uses 1");
    let (address, fragment) = single_use.trim().split_once('#').unwrap();
    let mistyped = format!("{address}#{}{}", "0".repeat(32), &fragment[32..]);

    assert_contains(&shed.cli().fails(["join", &revoked]), "no valid token");
    assert_contains(&shed.cli().fails(["join", &mistyped]), "secret does not match");
    assert!(relays.history("valve").ends_with("on\n"));

    // The check does not use up a valid invitation.
    shed.cli().ok(["join", "--fresh", single_use.trim()]);
}
