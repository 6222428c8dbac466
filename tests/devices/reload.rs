//! A reload leaves unchanged devices alone, and makes changed outputs safe before it replaces them.

use std::fs;
use std::net::TcpStream;

use rustix::process::Signal;
use test_support::cluster::Cluster;
use test_support::program::{skip_on_etcd, write_script};
use test_support::server::free_address;
use test_support::wait::until;

use super::commands::{is, pigpio};
use crate::devices::legacy::{ok, run_at};

/// `relay NAME LEVEL` appends the level to the file `NAME`. It waits while `NAME.hold` exists, and
/// fails while `NAME.broken` exists.
const RELAY: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit
while [ -e "$1.hold" ]; do touch "$1.held"; sleep 0.05; done
[ ! -e "$1.broken" ] && echo "$2" >>"$1"
"#;

pub(crate) const PUMP: &str = "[devices.pump]\ncommand = 'HOME/relay pump'\n";
pub(crate) const LAMP: &str = "[devices.lamp]\ncommand = 'HOME/relay lamp'\n";

/// Simulated lines, with a cable between GPIO5 and GPIO6.
const SIMULATED: &str = "gpio = 'simulated:GPIO5=GPIO6'\n";

/// Starts a cluster whose board `m0` has this config. Returns `None` if the test must be skipped.
pub(crate) fn start(size: usize, config: &str) -> Option<Cluster> {
    if skip_on_etcd() {
        return None;
    }

    let mut cluster = Cluster::with_voters(size);
    write_script(&cluster.dir(0).join("relay"), RELAY);
    write_file(&cluster, "solder.toml", config);

    let path = cluster.dir(0).join("solder.toml");
    cluster.set_env(0, "SOLDER_CONFIG_FILE", &path.display().to_string());
    cluster.stop(0);
    cluster.spawn(0);
    cluster.wait_until_serving(0);
    Some(cluster)
}

/// Writes a file in the directory of `m0`. `HOME` in the text stands for that directory.
pub(crate) fn write_file(cluster: &Cluster, name: &str, text: &str) {
    let home = cluster.dir(0);
    let text = text.replace("HOME", &home.display().to_string());
    fs::write(home.join(name), text).expect("the directory is writable");
}

pub(crate) fn remove_file(cluster: &Cluster, name: &str) {
    fs::remove_file(cluster.dir(0).join(name)).expect("the file exists");
}

pub(crate) fn lines_of(cluster: &Cluster, name: &str) -> Vec<String> {
    let text = fs::read_to_string(cluster.dir(0).join(name)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

pub(crate) fn reload_count(cluster: &Cluster) -> usize {
    cluster.log(0).matches("reloaded the configuration").count()
}

pub(crate) fn request_reload(cluster: &Cluster, config: &str) {
    write_file(cluster, "solder.toml", config);
    cluster.signal(0, Signal::HUP);
}

#[track_caller]
pub(crate) fn reload(cluster: &Cluster, config: &str) {
    let count = reload_count(cluster);
    request_reload(cluster, config);
    until("the reload has finished", || reload_count(cluster) > count);
}

/// Waits until an output has started, and switches it on.
pub(crate) fn switch_on(cluster: &Cluster, name: &str, flags: &[&str]) {
    wait_for_state(cluster, name, "off");
    ok(cluster, &[&["gpio", "set", &format!("m0/{name}"), "on"], flags].concat());
}

pub(crate) fn wait_for_state(cluster: &Cluster, name: &str, state: &str) {
    is(cluster, &format!("devices/m0/{name}"), state);
}

pub(crate) fn wait_until_held(cluster: &Cluster, name: &str) {
    until("the program is running", || cluster.dir(0).join(format!("{name}.held")).exists());
}

fn output(name: &str, line: u32) -> String {
    format!("[devices.{name}]\nline = 'GPIO{line}'\ndirection = 'output'\n")
}

fn input(name: &str, line: u32) -> String {
    format!("[devices.{name}]\nline = 'GPIO{line}'\ndirection = 'input'\n")
}

#[test]
fn reloads_neither_drive_an_unchanged_output_nor_restart_its_timer() {
    let Some(cluster) = start(1, PUMP) else { return };
    switch_on(&cluster, "pump", &["--for", "1h"]);
    reload(&cluster, &format!("{PUMP}class = 'outlet'\n{LAMP}"));
    wait_for_state(&cluster, "lamp", "off");
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on"]);

    ok(&cluster, &["gpio", "set", "m0/pump", "on", "--for", "3s"]);
    until("the timer has ended despite constant reloads", || {
        reload(&cluster, PUMP);
        reload(&cluster, &format!("{PUMP}{LAMP}"));
        lines_of(&cluster, "pump").last().is_some_and(|level| level == "off")
    });
}

#[test]
fn a_longer_interlock_pause_does_not_interrupt_the_running_output() {
    let config = format!("{PUMP}interlock = 'power'\n{LAMP}interlock = 'power'\n");
    let Some(cluster) = start(1, &config) else { return };
    switch_on(&cluster, "pump", &[]);

    let fan = LAMP.replace("lamp", "fan") + "interlock = 'power'\ninterlock-pause = '30s'\n";
    reload(&cluster, &(config + &fan));

    wait_for_state(&cluster, "fan", "off");
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on"]);
}

#[test]
fn a_redefined_output_is_switched_off_by_its_old_program() {
    let Some(cluster) = start(1, PUMP) else { return };
    switch_on(&cluster, "pump", &[]);

    reload(&cluster, &PUMP.replace("relay pump", "relay other"));

    assert_eq!(lines_of(&cluster, "pump"), ["off", "on", "off"]);
    until("the new program has run", || lines_of(&cluster, "other") == ["off"]);
}

#[test]
fn a_slow_program_finishes_before_its_output_is_removed() {
    let Some(cluster) = start(1, &format!("{PUMP}{LAMP}")) else { return };
    wait_for_state(&cluster, "pump", "off");
    switch_on(&cluster, "lamp", &[]);
    write_file(&cluster, "pump.hold", "");
    cluster.put(0, "devices/m0/pump/set", "on");
    wait_until_held(&cluster, "pump");

    request_reload(&cluster, "");
    until("the reload has begun", || lines_of(&cluster, "lamp") == ["off", "on", "off"]);
    let (_, _, stderr) = run_at(&cluster, 0..1, &["gpio", "set", "m0/lamp", "on"]);
    assert!(stderr.contains("reload"), "{stderr}");
    assert_eq!(reload_count(&cluster), 0);

    remove_file(&cluster, "pump.hold");
    cluster.wait_for_log(0, "removed lamp, pump");
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on", "off"]);
}

#[test]
fn an_output_that_cannot_be_switched_off_keeps_its_definition() {
    let Some(cluster) = start(1, PUMP) else { return };
    switch_on(&cluster, "pump", &[]);
    write_file(&cluster, "pump.broken", "");

    request_reload(&cluster, LAMP);
    let condition = cluster.server(0).wait_for_condition("reload-failed").to_string();
    assert!(condition.contains("cannot drive pump"), "{condition}");
    assert!(lines_of(&cluster, "lamp").is_empty());

    remove_file(&cluster, "pump.broken");
    reload(&cluster, LAMP);
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on", "off"]);
    assert!(cluster.server(0).conditions("reload-failed").is_empty());
}

#[test]
fn a_mistyped_program_can_be_corrected_after_a_failed_command() {
    let Some(cluster) = start(1, &PUMP.replace("relay", "rely")) else { return };
    until("a command has tried to start the program", || {
        let (_, _, stderr) = run_at(&cluster, 0..1, &["gpio", "set", "m0/pump", "on"]);
        stderr.contains("cannot start")
    });

    reload(&cluster, PUMP);
    wait_for_state(&cluster, "pump", "off");
    assert_eq!(lines_of(&cluster, "pump"), ["off"]);
}

#[test]
fn lines_can_change_their_direction_and_polarity() {
    let config = [SIMULATED, &input("b", 6), &output("a", 5)].concat();
    let Some(cluster) = start(1, &config) else { return };
    wait_for_state(&cluster, "b", "off");

    reload(&cluster, &(config + "active-low = true\n"));
    wait_for_state(&cluster, "b", "on");
    wait_for_state(&cluster, "a", "off");

    reload(&cluster, &[SIMULATED, &output("b", 6), &input("a", 5)].concat());
    switch_on(&cluster, "b", &[]);
    wait_for_state(&cluster, "a", "on");
}

#[test]
fn a_limit_stays_with_its_line_when_outputs_swap_lines() {
    let config = |a, b| [SIMULATED, &output("a", a), &output("b", b), &input("door", 7)].concat();
    let Some(cluster) = start(1, &config(10, 11)) else { return };
    wait_for_state(&cluster, "door", "off");
    ok(&cluster, &["gpio", "limit", "m0/a", "--while", "m0/door on"]);

    reload(&cluster, &config(11, 10));
    reload(&cluster, &config(10, 11));
    reload(&cluster, &config(11, 10));

    is(&cluster, "devices/m0/b/limit", "while m0/door on");
    switch_on(&cluster, "a", &[]);
    let (_, _, stderr) = run_at(&cluster, 0..1, &["gpio", "set", "m0/b", "on"]);
    assert!(stderr.contains("m0/door"), "{stderr}");
}

#[test]
fn a_limit_follows_two_renames_without_a_quorum() {
    let config = |name| [SIMULATED, &output(name, 10), &input("door", 7)].concat();
    let Some(mut cluster) = start(2, &config("first")) else { return };
    wait_for_state(&cluster, "door", "off");
    ok(&cluster, &["gpio", "limit", "m0/first", "--while", "m0/door on"]);
    cluster.kill(1);

    reload(&cluster, &config("second"));
    reload(&cluster, &config("third"));
    let (_, _, stderr) = run_at(&cluster, 0..1, &["gpio", "set", "m0/third", "on"]);
    assert!(stderr.contains("m0/door"), "{stderr}");

    cluster.start_all();
    is(&cluster, "devices/m0/third/limit", "while m0/door on");
    assert_eq!(cluster.value(0, "devices/m0/first/limit"), None);
}

#[test]
fn removing_the_sensor_of_a_limit_switches_its_output_off() {
    let config = format!("{PUMP}[devices.tank]\nsensor-command = '/bin/echo 50'\n");
    let Some(cluster) = start(1, &config) else { return };
    wait_for_state(&cluster, "tank", "50");
    ok(&cluster, &["gpio", "limit", "m0/pump", "--while", "m0/tank above 20 until 10"]);
    switch_on(&cluster, "pump", &[]);
    wait_for_state(&cluster, "pump", "on");

    reload(&cluster, PUMP);

    wait_for_state(&cluster, "pump", "off");
}

#[test]
fn a_late_read_of_a_redefined_sensor_is_discarded() {
    let sensor =
        |command| format!("[devices.tank]\nsensor-command = '{command}'\ninterval = '1h'\n");
    let Some(cluster) = start(1, "") else { return };
    let script = "#!/bin/sh\n\"$(dirname \"$0\")/relay\" tank $$\necho 1\n";
    write_script(&cluster.dir(0).join("slow"), script);
    write_file(&cluster, "tank.hold", "");
    reload(&cluster, &sensor("HOME/slow"));
    wait_until_held(&cluster, "tank");

    reload(&cluster, &sensor("/bin/echo 2"));
    wait_for_state(&cluster, "tank", "2");
    remove_file(&cluster, "tank.hold");
    let has_exited = |pid: &String| fs::metadata(format!("/proc/{pid}")).is_err();
    until("the old read has ended", || lines_of(&cluster, "tank").iter().any(has_exited));

    assert_eq!(ok(&cluster, &["gpio", "get", "m0/tank"]).trim(), "2");
}

#[test]
fn a_pigpio_client_keeps_its_lines_unless_a_new_device_takes_them() {
    const READ: u32 = 3;
    const WRITE: u32 = 4;
    let address = free_address();
    let config = format!("{SIMULATED}pigpio = '{address}'\n");
    let Some(cluster) = start(1, &config) else { return };
    let mut client = TcpStream::connect(address).expect("the board listens");
    assert_eq!(pigpio(&mut client, WRITE, 10, 1), 0);
    assert_eq!(pigpio(&mut client, WRITE, 11, 1), 0);

    reload(&cluster, &(config + &output("lamp", 11)));

    assert_eq!(pigpio(&mut client, READ, 10, 0), 1);
    assert_eq!(pigpio(&mut client, READ, 11, 0), 0);
    assert_eq!(pigpio(&mut client, WRITE, 11, 1), 0);
    wait_for_state(&cluster, "lamp", "on");
}

#[test]
fn an_old_command_does_not_switch_on_the_first_output_of_a_board() {
    let Some(cluster) = start(1, "") else { return };
    cluster.put(0, "devices/m0/pump/set", "on");

    reload(&cluster, PUMP);

    wait_for_state(&cluster, "pump", "off");
    assert_eq!(lines_of(&cluster, "pump"), ["off"]);
}
