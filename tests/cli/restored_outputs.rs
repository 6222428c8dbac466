//! A backup does not switch on outputs that have safety settings.

use std::fs;

use tempfile::TempDir;
use test_support::program::write_script;
use test_support::wait::until;

use super::recover::{board, invite};
use super::systemd::Service;

const SAFE_OUTPUTS: [&str; 3] = ["pump", "plug", "valve"];

/// Programs that record the levels of outputs.
struct Relays(TempDir);

impl Relays {
    fn new() -> Relays {
        let dir = TempDir::new().unwrap();
        write_script(
            &dir.path().join("relay"),
            &format!("#!/bin/sh\necho $2 >>{}/$1\n", dir.path().display()),
        );
        Relays(dir)
    }

    fn config(&self) -> String {
        let relay = self.0.path().join("relay");
        let outputs = [
            ("lamp", ""),
            ("pump", "failsafe = 'off'"),
            ("plug", "failsafe = 'off'\nrun-at-startup = false"),
            ("valve", "longest-on = '1h'"),
        ];
        let section = |(name, rules)| {
            format!("[devices.{name}]\ncommand = '{} {name}'\n{rules}\n", relay.display())
        };
        outputs.map(section).concat()
    }

    fn calls(&self, output: &str) -> String {
        fs::read_to_string(self.0.path().join(output)).unwrap_or_default()
    }

    fn forget_calls(&self) {
        for output in SAFE_OUTPUTS.iter().chain(&["lamp"]) {
            fs::write(self.0.path().join(output), "").unwrap();
        }
    }

    /// Waits until the board has replaced the commands in the backup, and checks what it has run.
    fn assert_only_the_lamp_resumes(&self, shed: &Service) {
        until("the lamp is on", || self.calls("lamp").ends_with("on\n"));
        for output in SAFE_OUTPUTS {
            until("the output is switched off", || {
                assert!(!self.calls(output).contains("on"), "{output} was switched on");
                self.calls(output).contains("off")
                    && key(shed, &format!("shed/{output}/set")) == "off"
            });
        }
    }
}

fn key(service: &Service, name: &str) -> String {
    service.run(&["get", &format!("devices/{name}"), "--print-value-only"]).1.trim().to_owned()
}

fn switch(shed: &Service, outputs: &[&str], level: &str) {
    for output in outputs {
        let name = format!("shed/{output}");
        until("the device is reported", || !key(shed, &name).is_empty());
        shed.ok(&["gpio", "set", &name, level]);
        until("the level is reported", || key(shed, &name) == level);
    }
}

fn save_backup(service: &Service) -> String {
    let backup = service.path("backup").display().to_string();
    service.ok(&["snapshot", "save", &backup]);
    backup
}

#[test]
fn a_restored_board_starts_safe_and_resumes_after_later_restarts() {
    let relays = Relays::new();
    let shed = board("shed", &relays.config());
    switch(&shed, &["lamp", "pump", "plug", "valve"], "on");
    let backup = save_backup(&shed);
    switch(&shed, &["lamp"], "off");
    shed.systemctl("stop");
    let live_file = fs::read(shed.path("data/devices.live")).unwrap();

    relays.forget_calls();
    shed.ok(&["restore", &backup]);
    relays.assert_only_the_lamp_resumes(&shed);

    // Under systemd, the newer levels in `devices.live` outlive the data directory.
    shed.systemctl("stop");
    fs::remove_dir_all(shed.path("data")).unwrap();
    let data = shed.path("data").display().to_string();
    let config = fs::read_to_string(shed.path("solder.toml")).unwrap();
    let peer_url =
        config.lines().find_map(|line| line.strip_prefix("listen-peer-urls = ")).unwrap();
    let advertise = format!("--initial-advertise-peer-urls={}", peer_url.trim_matches('\''));
    shed.ok(&["snapshot", "restore", &backup, "--name=shed", &advertise, "--data-dir", &data]);
    fs::write(shed.path("data/devices.live"), live_file).unwrap();
    relays.forget_calls();
    shed.systemctl("restart");
    relays.assert_only_the_lamp_resumes(&shed);

    switch(&shed, &["pump"], "on");
    shed.systemctl("stop");
    relays.forget_calls();
    shed.systemctl("restart");
    until("the pump resumes its level", || relays.calls("pump").ends_with("on\n"));
}

#[test]
fn a_board_that_rejoins_drops_levels_and_pending_commands() {
    let relays = Relays::new();
    let kitchen = board("kitchen", "");
    let shed = board("shed", &format!("discovery = '{}'\n{}", invite(&kitchen), relays.config()));
    switch(&shed, &["lamp", "plug"], "on");
    shed.systemctl("stop");
    kitchen.ok(&["put", "devices/shed/pump/set", "on"]);
    kitchen.ok(&["put", "devices/shed/valve/set", "on"]);

    kitchen.ok(&["restore", &save_backup(&kitchen)]);
    relays.forget_calls();
    shed.ok(&["join", "--fresh", &invite(&kitchen)]);
    relays.assert_only_the_lamp_resumes(&shed);
}

#[test]
fn a_reading_in_the_backup_does_not_switch_an_output() {
    let relays = Relays::new();
    let shed = board("shed", &relays.config());
    let sensor = "[devices.level]\nsensor-command = '/bin/echo 15'\n";
    let tank = board("tank", &format!("discovery = '{}'\n{sensor}", invite(&shed)));
    switch(&shed, &["lamp", "plug", "valve"], "on");
    until("the sensor is reported", || key(&shed, "tank/level") == "15");
    shed.ok(&["gpio", "wire", "tank/level", "shed/pump", "--below", "20", "--until", "30"]);
    until("the pump is on", || key(&shed, "shed/pump") == "on");
    let backup = save_backup(&shed);
    tank.systemctl("stop");
    shed.systemctl("stop");

    relays.forget_calls();
    shed.ok(&["restore", &backup]);
    relays.assert_only_the_lamp_resumes(&shed);

    tank.ok(&["join", "--fresh", &invite(&shed)]);
    until("a current reading starts the pump", || relays.calls("pump").ends_with("on\n"));
}
