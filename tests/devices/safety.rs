//! Timed commands, pulses and shutdown on real processes. Programs record what the hardware is
//! told.

use std::fs;
use std::path::PathBuf;

use test_support::cluster::Cluster;
use test_support::program::{skip_on_etcd, write_script};
use test_support::wait::until;

use super::commands::{assert_sets, is};
use crate::devices::legacy::{ok, run_at};

/// Three boards. The first has outputs that programs switch.
struct Shed {
    cluster: Cluster,
    folder: PathBuf,
}

impl Shed {
    fn start() -> Shed {
        let mut cluster = Cluster::with_voters(3);
        let folder = cluster.dir(0);
        let relay = folder.join("relay");
        write_script(&relay, &format!("#!/bin/sh\necho $2 >> {}/$1\n", folder.display()));
        let outputs = [
            ("lamp", ""),
            ("pump", ""),
            ("valve", "longest-on = \"1h\""),
            ("door", "pulse = \"50ms\"\nrun-at-startup = false"),
        ];
        let config = outputs.map(|(name, rules)| {
            format!("[devices.{name}]\ncommand = \"{} {name}\"\n{rules}\n", relay.display())
        });
        let file = folder.join("solder.toml");
        fs::write(&file, config.concat()).expect("free space");
        cluster.set_env(0, "SOLDER_CONFIG_FILE", file.to_str().expect("UTF-8"));
        cluster.stop(0);
        cluster.spawn(0);
        outputs.iter().for_each(|(name, _)| is(&cluster, &format!("devices/m0/{name}"), "off"));
        // Member 1 also receives commands, and resolves their devices from its own store.
        cluster.wait_until_serving(1);
        Shed { cluster, folder }
    }

    fn calls(&self, output: &str) -> String {
        fs::read_to_string(self.folder.join(output))
            .unwrap_or_default()
            .trim_end()
            .replace('\n', " ")
    }

    fn switch_all_on(&self) {
        ok(&self.cluster, &["gpio", "set", "m0/lamp", "on"]);
        ok(&self.cluster, &["gpio", "set", "m0/valve", "on"]);
        assert_sets(&self.cluster, &["m0/pump", "on", "--for", "1h"], "m0/pump is on for 1h\n");
    }

    fn assert_safe_and_restart(&mut self) {
        assert_eq!(
            ["lamp", "pump", "valve"].map(|output| self.calls(output)),
            ["off on", "off on off", "off on off"]
        );
        self.cluster.spawn(0);
        until("the programs have run at startup", || {
            self.calls("lamp") != "off on" && self.calls("pump") != "off on off"
        });
        assert_eq!(
            ["lamp", "pump"].map(|output| self.calls(output)),
            ["off on on", "off on off off"]
        );
    }

    fn fail_safe(&self) {
        let [config, data] = [self.folder.join("solder.toml"), self.cluster.data_dir(0)]
            .map(|path| path.display().to_string());
        let mut command = std::process::Command::new(test_support::program::server_binary());
        let ran = command
            .args(["fail-safe", "--config-file", &config, "--data-dir", &data])
            .output()
            .expect("it runs");
        assert!(ran.status.success(), "{ran:?}");
    }
}

#[test]
fn timed_commands_and_pulses_work_from_any_board() {
    if skip_on_etcd() {
        return;
    }
    let shed = Shed::start();
    for from in [0, 1] {
        let run = |arguments: &[&str]| run_at(&shed.cluster, from..from + 1, arguments);
        assert!(run(&["gpio", "pulse", "m0/door"]).1.starts_with("m0/door was pulsed"));
        assert!(
            run(&["gpio", "set", "m0/pump", "on", "--for", "100ms"])
                .1
                .starts_with("m0/pump is on for 100ms")
        );
        until("the pump is off again", || {
            shed.calls("pump") == format!("off{}", " on off".repeat(from + 1))
        });
        assert!(
            run(&["gpio", "set", "m0/lamp", "off", "--for", "1s"])
                .1
                .starts_with("m0/lamp is off for 1s")
        );
        assert!(run(&["gpio", "pulse", "m0/lamp"]).2.contains("--for"));
        assert!(
            run(&["gpio", "set", "m0/pump", "toggle", "--for", "1s"]).2.contains("--for needs")
        );
    }
    assert!(
        !ok(&shed.cluster, &["gpio", "set", "m0/door", "off", "--for", "1s"]).contains("pulsed")
    );
    assert_eq!(shed.calls("door"), "on off on off");
}

#[test]
fn a_clean_stop_switches_off_only_what_needs_it() {
    if skip_on_etcd() {
        return;
    }
    let mut shed = Shed::start();
    shed.switch_all_on();
    shed.cluster.stop(0);
    shed.fail_safe();
    shed.assert_safe_and_restart();
    assert_eq!(shed.calls("door"), "", "its program runs only for pulses");
}

#[test]
fn a_running_program_dies_with_the_server() {
    if skip_on_etcd() {
        return;
    }
    let mut shed = Shed::start();
    let pid = shed.folder.join("pid");
    write_script(
        &shed.folder.join("relay"),
        &format!("#!/bin/sh\nsleep 600 &\necho $! > {}\nwait\n", pid.display()),
    );
    ok(&shed.cluster, &["put", "devices/m0/lamp/set", "on"]);
    until("the program runs", || shed.calls("pid").parse::<u32>().is_ok());
    shed.cluster.kill(0);
    let stat = format!("/proc/{}/stat", shed.calls("pid"));
    until("its child is gone", || {
        fs::read_to_string(&stat).map_or(true, |stat| stat.contains(") Z "))
    });
}

#[test]
fn fail_safe_does_the_same_after_a_crash() {
    if skip_on_etcd() {
        return;
    }
    let mut shed = Shed::start();
    shed.switch_all_on();
    let live = shed.cluster.data_dir(0).join("devices.live");
    until("the pump's deadline is recorded", || {
        let text = fs::read_to_string(&live).unwrap_or_default();
        let first_line = text.lines().next().unwrap_or_default();
        serde_json::from_str::<serde_json::Value>(first_line)
            .is_ok_and(|state| state["outputs"]["pump"]["timed"] == true)
    });
    shed.cluster.kill(0);
    shed.fail_safe();
    shed.assert_safe_and_restart();
    assert_eq!(shed.calls("door"), "", "its program runs only for pulses");
}
