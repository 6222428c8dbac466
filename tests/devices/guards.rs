//! Limits and `off --keep` hold through crashes and renames, and against pigpio clients.

use std::fs::{self, File};
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use super::commands::{is, pigpio};
use crate::cluster::members::commands::ok;
use crate::support::cluster::Cluster;
use crate::support::runner::{self, write_script};
use crate::support::server::{binary, free_address, skip_on_etcd};
use crate::support::wait::until;

const PIGPIO_WRITE: u32 = 4;
const PIGPIO_NOT_PERMITTED: i32 = -41;

/// Restarts a board with this config file. `HOME` in it stands for the board's directory.
fn restart_with(cluster: &mut Cluster, board: usize, config: &str) {
    let home = cluster.home(board).display().to_string();
    let path = format!("{home}/solder.toml");
    fs::write(&path, config.replace("HOME", &home)).expect("the config file is writable");

    cluster.set_environment(board, "SOLDER_CONFIG_FILE", &path);
    cluster.stop(board);
    cluster.start(board);
    cluster.wait_until_serving(board);
}

/// Runs `solder fail-safe` for the first board, and returns its output.
fn fail_safe(cluster: &Cluster, flags: &[&str]) -> String {
    let output = runner::command(binary())
        .arg("fail-safe")
        .arg(format!("--config-file={}/solder.toml", cluster.home(0).display()))
        .arg(format!("--data-dir={}", cluster.data_dir(0).display()))
        .args(flags)
        .output()
        .expect("solder runs");

    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns a config with simulated outputs on GPIO10, GPIO11 and so on.
fn outputs(names: &[&str]) -> String {
    let mut config = "gpio = 'simulated'\n".to_owned();
    for (index, name) in names.iter().enumerate() {
        config += &format!("[devices.{name}]\nline = 'GPIO1{index}'\ndirection = 'output'\n");
    }
    config
}

#[test]
fn fail_safe_switches_guarded_outputs_off_after_a_power_cut() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::of(1);
    write_script(&cluster.home(0).join("relay"), "#!/bin/sh\necho $2 >$0.$1\n");
    let config = "[devices.holiday]\nvirtual = true\n\
                  [devices.heater]\ncommand = 'HOME/relay heater'\nrun-at-startup = false\n\
                  [devices.pump]\ncommand = 'HOME/relay pump'\nfailsafe = 'on'\n\
                  [devices.vent]\ncommand = 'HOME/relay vent'\nfailsafe = 'on'\n";
    restart_with(&mut cluster, 0, config);
    is(&cluster, "devices/m0/holiday", "off");
    ok(&cluster, &["gpio", "limit", "m0/heater", "--while", "m0/holiday off"]);
    ok(&cluster, &["gpio", "set", "m0/heater", "on"]);
    ok(&cluster, &["gpio", "set", "m0/pump", "off", "--keep"]);

    cluster.kill(0);
    fs::remove_file(cluster.data_dir(0).join("devices.live")).expect("the file exists");

    assert_eq!(fail_safe(&cluster, &[]), "heater is off\npump is off\nvent is on\n");
    let heater = fs::read_to_string(cluster.home(0).join("relay.heater")).expect("the relay ran");
    assert_eq!(heater, "off\n");
}

#[test]
fn guards_and_conditions_follow_swapped_names() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::of(1);
    restart_with(&mut cluster, 0, &outputs(&["a", "b", "valve"]));
    is(&cluster, "devices/m0/valve", "off");
    ok(&cluster, &["gpio", "limit", "m0/a", "--while", "m0/valve on"]);
    ok(&cluster, &["gpio", "set", "m0/b", "off", "--keep"]);
    cluster.put(0, "devices/m0/a/combine", "any");
    cluster.put(0, "devices/shed/fan/schedule", "06:00 to 07:00 while m0/valve on");

    // The second start must not swap anything back.
    for _ in 0..2 {
        restart_with(&mut cluster, 0, &outputs(&["b", "a", "tap"]));
        ok(&cluster, &["gpio", "set", "m0/tap", "off"]);

        is(&cluster, "devices/m0/b/limit", "while m0/tap on");
        is(&cluster, "devices/m0/b/combine", "any");
        is(&cluster, "devices/shed/fan/schedule", "06:00 to 07:00 while m0/tap on");
        assert_eq!(cluster.value(0, "devices/m0/a/limit"), None);
        assert_eq!(fail_safe(&cluster, &["--list-guards"]), "off a\nlimit b\n");
    }
}

#[test]
fn pigpio_clients_on_any_board_cannot_override_a_limit() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::of(2);
    let local = free_address();
    let remote = free_address();
    restart_with(&mut cluster, 0, &format!("pigpio = '{local}'\n{}", outputs(&["pump", "valve"])));
    restart_with(&mut cluster, 1, &format!("pigpio = '{remote}=m0'\n{}", outputs(&[])));
    is(&cluster, "devices/m0/valve", "off");
    ok(&cluster, &["gpio", "limit", "m0/pump", "--while", "m0/valve on"]);

    for address in [local, remote] {
        let mut client = TcpStream::connect(address).expect("the board listens");
        let mut write = |level| pigpio(&mut client, PIGPIO_WRITE, 10, level);

        until("the write is rejected", || write(1) == PIGPIO_NOT_PERMITTED);
        assert_eq!(write(0), 0);
        assert_eq!(write(1), PIGPIO_NOT_PERMITTED);

        ok(&cluster, &["gpio", "set", "m0/valve", "on"]);
        until("the write is accepted", || write(1) == 0);
        is(&cluster, "devices/m0/pump", "on");

        ok(&cluster, &["gpio", "set", "m0/valve", "off"]);
        is(&cluster, "devices/m0/pump", "off");
    }
}

#[test]
fn a_sensor_file_expires_even_if_the_clock_is_behind() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::of(1);
    let home = cluster.home(0);
    let write = |name: &str, modified| {
        fs::write(home.join(name), "15").expect("the directory is writable");
        File::open(home.join(name)).and_then(|file| file.set_modified(modified)).expect("a file");
    };
    let day = Duration::from_hours(24);
    write("past", SystemTime::now() - day);
    write("future", SystemTime::now() + day);

    let config = "[devices.past]\nsensor = 'HOME/past'\ninterval = 1\nretries = 0\nmax-age = '1h'\n\
                  [devices.future]\nsensor = 'HOME/future'\ninterval = 1\nretries = 0\nmax-age = 1\n";
    restart_with(&mut cluster, 0, config);
    for key in ["devices/m0/past/info", "devices/m0/future/info"] {
        until(key, || cluster.value(0, key).is_some_and(|report| report.contains("max-age")));
    }

    write("past", SystemTime::now());
    is(&cluster, "devices/m0/past", "15");
}
