//! Limits and `off --keep` hold through crashes and renames, and against pigpio clients.

use std::fs::{self, File};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use test_support::cluster::Cluster;
use test_support::program;
use test_support::program::{server_binary, skip_on_etcd, write_script};
use test_support::server::free_address;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::commands::{is, pigpio};
use crate::devices::legacy::{ok, run_at};

const PIGPIO_SET_MODE: u32 = 0;
const PIGPIO_SET_PULL: u32 = 2;
const PIGPIO_WRITE: u32 = 4;
const PIGPIO_SET_DUTY_CYCLE: u32 = 5;
const PIGPIO_SET_FREQUENCY: u32 = 7;
const PIGPIO_NOT_PERMITTED: i32 = -41;

/// Restarts a board with this config file. `HOME` in it stands for the board's directory.
fn restart_with(cluster: &mut Cluster, board: usize, config: &str) {
    let home = cluster.dir(board).display().to_string();
    let path = format!("{home}/solder.toml");
    fs::write(&path, config.replace("HOME", &home)).expect("the config file is writable");

    cluster.set_env(board, "SOLDER_CONFIG_FILE", &path);
    cluster.stop(board);
    cluster.spawn(board);
    cluster.wait_until_serving(board);
}

/// Runs `solder fail-safe` for the first board, and returns its output.
fn fail_safe(cluster: &Cluster, flags: &[&str]) -> String {
    let output = program::command(server_binary())
        .arg("fail-safe")
        .arg(format!("--config-file={}/solder.toml", cluster.dir(0).display()))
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
    let mut cluster = Cluster::with_voters(1);
    write_script(&cluster.dir(0).join("relay"), "#!/bin/sh\necho $2 >$0.$1\n");
    let config = "[devices.holiday]\nvirtual = true\n\
                  [devices.heater]\ncommand = 'HOME/relay heater'\nrun-at-startup = false\n\
                  [devices.pump]\ncommand = 'HOME/relay pump'\nfailsafe = 'on'\n\
                  [devices.vent]\ncommand = 'HOME/relay vent'\nfailsafe = 'on'\n";
    restart_with(&mut cluster, 0, config);
    is(&cluster, "devices/m0/holiday", "off");
    is(&cluster, "devices/m0/heater", "off");
    ok(&cluster, &["gpio", "limit", "m0/heater", "--while", "m0/holiday off"]);
    ok(&cluster, &["gpio", "set", "m0/heater", "on"]);
    ok(&cluster, &["gpio", "set", "m0/pump", "off", "--keep"]);

    cluster.kill(0);
    fs::remove_file(cluster.data_dir(0).join("devices.live")).expect("the file exists");

    assert_eq!(fail_safe(&cluster, &[]), "heater is off\npump is off\nvent is on\n");
    let heater = fs::read_to_string(cluster.dir(0).join("relay.heater")).expect("the relay ran");
    assert_eq!(heater, "off\n");
}

#[test]
fn guards_and_conditions_follow_swapped_names() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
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
    let mut cluster = Cluster::with_voters(2);
    let local = free_address();
    let remote = free_address();
    restart_with(&mut cluster, 0, &format!("pigpio = '{local}'\n{}", outputs(&["pump", "valve"])));
    restart_with(&mut cluster, 1, &format!("pigpio = '{remote}=m0'\n{}", outputs(&[])));
    is(&cluster, "devices/m0/valve", "off");
    ok(&cluster, &["gpio", "limit", "m0/pump", "--while", "m0/valve on"]);

    for address in [local, remote] {
        // The second board learns of the limit from its own store.
        cluster.wait_until_serving(1);

        let mut client = until_ok(TIMEOUT, || TcpStream::connect(address));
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
    let mut cluster = Cluster::with_voters(1);
    let home = cluster.dir(0);
    let write = |name: &str, modified| {
        fs::write(home.join(name), "15").expect("the directory is writable");
        File::open(home.join(name)).and_then(|file| file.set_modified(modified)).expect("a file");
    };
    let day = Duration::from_hours(24);
    write("past", SystemTime::now() - day);
    write("future", SystemTime::now() + day);
    write("ageing", SystemTime::now());

    let config = "[devices.past]\nsensor = 'HOME/past'\ninterval = 1\nretries = 0\nmax-age = '1h'\n\
                  [devices.future]\nsensor = 'HOME/future'\ninterval = 1\nretries = 0\nmax-age = '1h'\n\
                  [devices.ageing]\nsensor = 'HOME/ageing'\ninterval = 1\nretries = 0\nmax-age = 3\n";
    restart_with(&mut cluster, 0, config);
    let wait_for_failure = |name: &str| {
        let key = format!("devices/m0/{name}/info");
        until(&key, || cluster.value(0, &key).is_some_and(|report| report.contains("max-age")));
    };
    for name in ["past", "future", "ageing"] {
        wait_for_failure(name);
    }

    write("future", SystemTime::now() + day);
    is(&cluster, "devices/m0/future", "15");

    // A single update could expire again before a busy machine sees the reading.
    until("the sensor recovers", || {
        write("ageing", SystemTime::now() + day);
        cluster.value(0, "devices/m0/ageing").as_deref() == Some("15")
    });
    wait_for_failure("ageing");

    write("past", SystemTime::now());
    is(&cluster, "devices/m0/past", "15");
}

#[test]
fn fail_safe_keeps_a_renamed_output_off() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    let config = |name| outputs(&[name]) + "failsafe = 'on'\n";
    restart_with(&mut cluster, 0, &config("pump"));
    until("the pump is reported", || cluster.value(0, "devices/m0/pump").is_some());
    ok(&cluster, &["gpio", "set", "m0/pump", "off", "--keep"]);

    cluster.kill(0);
    fs::remove_file(cluster.data_dir(0).join("devices.live")).expect("the file exists");
    fs::write(cluster.dir(0).join("solder.toml"), config("sump")).expect("the file is writable");

    assert_eq!(fail_safe(&cluster, &[]), "sump is off\n");
}

#[test]
fn fail_safe_does_not_trigger_a_limited_momentary_output() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    write_script(&cluster.dir(0).join("door"), "#!/bin/sh\necho $1 >>$0.calls\n");
    let config = "[devices.holiday]\nvirtual = true\n\
                  [devices.door]\ncommand = 'HOME/door'\npulse = '50ms'\nrun-at-startup = false\n";
    restart_with(&mut cluster, 0, config);
    is(&cluster, "devices/m0/holiday", "off");
    is(&cluster, "devices/m0/door", "off");
    ok(&cluster, &["gpio", "limit", "m0/door", "--while", "m0/holiday off"]);

    cluster.kill(0);

    assert_eq!(fail_safe(&cluster, &[]), "");
    assert!(!cluster.dir(0).join("door.calls").exists());
}

#[test]
fn pigpio_line_settings_do_not_end_an_override() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    let address = free_address();
    restart_with(&mut cluster, 0, &format!("pigpio = '{address}'\n{}", outputs(&[])));
    let mut client = until_ok(TIMEOUT, || TcpStream::connect(address));
    until("PWM starts", || pigpio(&mut client, PIGPIO_SET_DUTY_CYCLE, 17, 255) == 0);
    is(&cluster, "devices/m0/GPIO17", "on");
    ok(&cluster, &["gpio", "set", "m0/GPIO17", "off", "--keep"]);

    for (call, argument) in [
        (PIGPIO_SET_FREQUENCY, 100),
        (PIGPIO_SET_PULL, 2),
        (PIGPIO_SET_MODE, 0),
        (PIGPIO_SET_MODE, 1),
    ] {
        assert!(pigpio(&mut client, call, 17, argument) >= 0, "call {call}");
    }

    cluster.stop(0);
    assert_eq!(fail_safe(&cluster, &["--list-guards"]), "off GPIO17\n");
}

#[test]
fn a_rename_that_cannot_move_a_limit_says_what_to_do() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    restart_with(&mut cluster, 0, &outputs(&["a", "valve"]));
    is(&cluster, "devices/m0/valve", "off");
    ok(&cluster, &["gpio", "limit", "m0/a", "--while", "m0/valve on"]);
    let longest_key = format!("{:x<1024}", "devices/m0/a/wire/shed/");
    cluster.put(0, &longest_key, "toggle");

    restart_with(&mut cluster, 0, &outputs(&["pump", "valve"]));

    until("the status has the fix", || {
        let (_, stdout, _) = run_at(&cluster, 0..1, &["status"]);
        stdout.contains("the rename")
    });
    assert_eq!(fail_safe(&cluster, &["--list-guards"]), "limit pump\n");

    restart_with(&mut cluster, 0, &outputs(&["a", "valve"]));
    until("the limit is back", || fail_safe(&cluster, &["--list-guards"]) == "limit a\n");
}

#[test]
fn concurrent_clients_all_add_their_conditions() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    let names = ["pump", "a", "b", "c", "d", "e", "f"];
    restart_with(&mut cluster, 0, &outputs(&names));
    for name in names {
        is(&cluster, &format!("devices/m0/{name}"), "off");
    }

    let mut clients = Vec::new();
    for name in &names[1..] {
        let client = program::command(server_binary())
            .arg(format!("--endpoints=http://{}", cluster.address(0)))
            .args(["gpio", "limit", "m0/pump", "--while", &format!("m0/{name} off")])
            .stdout(Stdio::null())
            .spawn();
        clients.push(client.expect("solder runs"));
    }
    for mut client in clients {
        assert!(client.wait().expect("the client exits").success());
    }

    let limit = cluster.value(0, "devices/m0/pump/limit").expect("the limit is stored");
    assert_eq!(limit.matches("while").count(), 6, "{limit}");
}

#[test]
fn a_limited_free_line_goes_off_when_its_script_exits() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    let address = free_address();
    restart_with(&mut cluster, 0, &format!("pigpio = '{address}'\n{}", outputs(&["valve"])));
    let mut client = until_ok(TIMEOUT, || TcpStream::connect(address));
    until("the write is accepted", || pigpio(&mut client, PIGPIO_WRITE, 17, 1) == 0);
    is(&cluster, "devices/m0/GPIO17", "on");
    ok(&cluster, &["gpio", "limit", "m0/GPIO17", "--while", "m0/valve off"]);

    assert_eq!(pigpio(&mut client, PIGPIO_SET_MODE, 17, 0), 0);
    assert_eq!(pigpio(&mut client, PIGPIO_SET_PULL, 17, 2), 0);

    is(&cluster, "devices/m0/GPIO17", "off");
    cluster.stop(0);
    assert_eq!(fail_safe(&cluster, &["--list-guards"]), "limit GPIO17\n");
}

#[test]
fn guards_follow_renamed_outputs_that_share_a_program() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    write_script(&cluster.dir(0).join("relay"), "#!/bin/sh\n");
    let config = |outputs: [(&str, u32); 3]| {
        let tables = outputs
            .map(|(name, channel)| format!("[devices.{name}]\ncommand = 'HOME/relay {channel}'\n"));
        tables.concat() + "[devices.holiday]\nvirtual = true\n"
    };
    restart_with(&mut cluster, 0, &config([("boiler", 1), ("fan", 2), ("pump", 3)]));
    for name in ["boiler", "fan", "pump", "holiday"] {
        is(&cluster, &format!("devices/m0/{name}"), "off");
    }
    ok(&cluster, &["gpio", "limit", "m0/boiler", "--while", "m0/holiday on"]);
    ok(&cluster, &["gpio", "set", "m0/fan", "off", "--keep"]);
    ok(&cluster, &["gpio", "combine", "m0/pump", "any"]);

    restart_with(&mut cluster, 0, &config([("burner", 1), ("vent", 2), ("lamp", 4)]));

    is(&cluster, "devices/m0/burner/limit", "while m0/holiday on");
    assert_eq!(fail_safe(&cluster, &["--list-guards"]), "limit burner\noff vent\n");
    assert_eq!(cluster.value(0, "devices/m0/lamp/combine"), None);
}
