//! Tests that guards hold through crashes and renames, and against pigpio clients.
//!
//! A *guard* keeps an output off. It is either a limit (`gpio limit --while CONDITION`) or the
//! command `off --keep`. Boards also record their guards on disk, so that `solder fail-safe` can
//! respect them after the server has exited.
//!
//! A *failsafe* is the level that an output takes when its board stops. systemd applies it with
//! `solder fail-safe`, which `run_fail_safe` runs here. `cut_power` kills the server and deletes
//! its unsynced device state. pigpio is a network protocol with which clients drive GPIO lines
//! directly.
//!
//! The outputs are on the board `m0`. A `virtual` output has no hardware, and a `command` output is
//! switched by a program, which also runs at startup unless `run-at-startup` is false. An output's
//! limit, schedule and other settings are keys below `devices/BOARD/NAME/`, so a rename has to move
//! them.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use test_support::program::{skip_on_etcd, write_script};
use test_support::server::free_address;
use test_support::{Cluster, Process, wait};

use super::fixture::pigpio::{Command, INPUT, NOT_PERMITTED, OUTPUT, PULL_UP, PigpioClient};
use super::fixture::{
    cut_power, output, read_key, read_lines, restart_with_config, run_fail_safe, set_config,
    start_cluster, wait_for_key, wait_for_state,
};

/// Returns a config with simulated outputs on GPIO10, GPIO11 and so on. The line identifies an
/// output, so another name at the same position is a rename.
fn outputs(names: &[&str]) -> String {
    let mut config = "gpio = 'simulated'\n".to_owned();
    for (line, name) in (10..).zip(names) {
        config += &output(name, line);
    }
    config
}

/// Starts a board with the program `$DIR/relay NAME LEVEL`, which appends to the file `relay.NAME`.
fn start_with_relay(config: &str) -> Option<Cluster> {
    if skip_on_etcd() {
        return None;
    }
    let mut cluster = Cluster::with_voters(1);
    write_script(&cluster.dir(0).join("relay"), "#!/bin/sh\necho $2 >>$0.$1\n");
    restart_with_config(&mut cluster, 0, config);
    Some(cluster)
}

/// Starts a board with these outputs, and connects a pigpio client.
fn start_with_pigpio(names: &[&str]) -> Option<(Cluster, PigpioClient)> {
    let address = free_address();
    let cluster = start_cluster(1, &format!("pigpio = '{address}'\n{}", outputs(names)))?;
    Some((cluster, PigpioClient::connect(address)))
}

fn wait_until_off(cluster: &Cluster, names: &[&str]) {
    for name in names {
        wait_for_state(cluster, &format!("m0/{name}"), "off");
    }
}

/// Returns the guards that `m0` has recorded on disk, one per line: `limit NAME` or `off NAME`.
fn recorded_guards(cluster: &Cluster) -> String {
    run_fail_safe(cluster.server(0), "--list-guards")
}

#[test]
fn fail_safe_switches_guarded_outputs_off_after_a_power_cut() {
    let config = "
        [devices.holiday]
        virtual = true
        [devices.heater]
        command = '$DIR/relay heater'
        run-at-startup = false
        [devices.pump]
        command = '$DIR/relay pump'
        failsafe = 'on'
        [devices.vent]
        command = '$DIR/relay vent'
        failsafe = 'on'
    ";
    let Some(mut cluster) = start_with_relay(config) else { return };
    wait_until_off(&cluster, &["holiday", "heater"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/heater --while 'm0/holiday off'");
    cli.ok("gpio set m0/heater on");
    cli.ok("gpio set m0/pump off --keep");

    cut_power(cluster.server_mut(0));

    // The pump's guard takes precedence over its failsafe. The vent has no guard.
    // The heater has no failsafe, but nothing enforces its limit now, so it goes off too. The empty
    // argument means no extra flags.
    assert_eq!(run_fail_safe(cluster.server(0), ""), "heater is off\npump is off\nvent is on\n");
    assert_eq!(read_lines(&cluster.dir(0).join("relay.heater")).last().unwrap(), "off");
}

#[test]
fn fail_safe_keeps_a_renamed_output_off() {
    let config = |name| outputs(&[name]) + "failsafe = 'on'\n";
    let Some(mut cluster) = start_cluster(1, &config("pump")) else { return };
    wait::until("the pump is reported", || cluster.value(0, "devices/m0/pump").is_some());
    cluster.cli(0).ok("gpio set m0/pump off --keep");

    cut_power(cluster.server_mut(0));
    set_config(cluster.server_mut(0), &config("sump"));

    // The sump has the pump's line, so it inherits the guard, which beats the failsafe "on".
    assert_eq!(run_fail_safe(cluster.server(0), ""), "sump is off\n");
}

/// A momentary output only sends pulses, like a door opener. Any call of its program could open the
/// door.
#[test]
fn fail_safe_does_not_trigger_a_limited_momentary_output() {
    let config = "
        [devices.holiday]
        virtual = true
        [devices.door]
        command = '$DIR/relay door'
        pulse = '50ms'
        run-at-startup = false
    ";
    let Some(mut cluster) = start_with_relay(config) else { return };
    wait_until_off(&cluster, &["holiday", "door"]);
    cluster.cli(0).ok("gpio limit m0/door --while 'm0/holiday off'");

    cluster.kill(0);

    assert_eq!(run_fail_safe(cluster.server(0), ""), "");
    assert!(!cluster.dir(0).join("relay.door").exists());
}

#[test]
fn guards_and_conditions_follow_swapped_names() {
    let Some(mut cluster) = start_cluster(1, &outputs(&["a", "b", "valve"])) else { return };
    wait_until_off(&cluster, &["valve"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/a --while 'm0/valve on'");
    cli.ok("gpio set m0/b off --keep");
    // `combine` stands for any other setting of an output. The schedule belongs to another board,
    // and a rename must also update the valve's name in its condition.
    cluster.put(0, "devices/m0/a/combine", "any");
    cluster.put(0, "devices/shed/fan/schedule", "06:00 to 07:00 while m0/valve on");

    // Swap `a` and `b`, and rename the valve. The second start must not swap anything back.
    for _ in 0..2 {
        restart_with_config(&mut cluster, 0, &outputs(&["b", "a", "tap"]));
        cli.ok("gpio set m0/tap off");

        wait_for_key(&cluster, "devices/m0/b/limit", "while m0/tap on");
        wait_for_key(&cluster, "devices/m0/b/combine", "any");
        wait_for_key(&cluster, "devices/shed/fan/schedule", "06:00 to 07:00 while m0/tap on");
        assert_eq!(cluster.value(0, "devices/m0/a/limit"), None);
        assert_eq!(recorded_guards(&cluster), "off a\nlimit b\n");
    }
}

#[test]
fn guards_follow_renamed_outputs_that_share_a_program() {
    let relay = |name, channel| format!("[devices.{name}]\ncommand = '$DIR/relay {channel}'\n");
    let holiday = "[devices.holiday]\nvirtual = true\n";
    let config = [relay("boiler", 1), relay("fan", 2), relay("pump", 3)].concat() + holiday;
    let Some(mut cluster) = start_with_relay(&config) else { return };
    wait_until_off(&cluster, &["boiler", "fan", "pump", "holiday"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/boiler --while 'm0/holiday on'");
    cli.ok("gpio set m0/fan off --keep");
    cli.ok("gpio combine m0/pump any");

    // Channels 1 and 2 are renamed. The lamp has another channel, so it is a new output.
    let config = [relay("burner", 1), relay("vent", 2), relay("lamp", 4)].concat() + holiday;
    restart_with_config(&mut cluster, 0, &config);

    wait_for_key(&cluster, "devices/m0/burner/limit", "while m0/holiday on");
    assert_eq!(recorded_guards(&cluster), "limit burner\noff vent\n");
    assert_eq!(cluster.value(0, "devices/m0/lamp/combine"), None);
}

#[test]
fn a_rename_that_cannot_move_a_limit_is_reported_and_can_be_undone() {
    /// Part of the fix that `solder status` suggests.
    const UNDO_RENAME_MARKER: &str = "the rename";
    let Some(mut cluster) = start_cluster(1, &outputs(&["a", "valve"])) else { return };
    wait_until_off(&cluster, &["valve"]);
    cluster.cli(0).ok("gpio limit m0/a --while 'm0/valve on'");

    // This key has the maximum length, so the output's keys cannot move to a longer name.
    let longest_key = format!("{:x<1024}", "devices/m0/a/wire/shed/");
    cluster.put(0, &longest_key, "toggle");
    restart_with_config(&mut cluster, 0, &outputs(&["pump", "valve"]));

    wait::until("the status suggests a fix", || {
        cluster.cli(0).run("status").stdout.contains(UNDO_RENAME_MARKER)
    });
    // The limit's key has not moved, but the record on disk protects the output under its new name.
    assert_eq!(recorded_guards(&cluster), "limit pump\n");

    restart_with_config(&mut cluster, 0, &outputs(&["a", "valve"]));
    wait::until("the limit is back", || recorded_guards(&cluster) == "limit a\n");
}

#[test]
fn concurrent_clients_all_add_their_conditions_to_a_limit() {
    let names = ["pump", "a", "b", "c", "d", "e", "f"];
    let Some(cluster) = start_cluster(1, &outputs(&names)) else { return };
    wait_until_off(&cluster, &names);

    let add_condition =
        |name| cluster.cli(0).spawn(format!("gpio limit m0/pump --while 'm0/{name} off'"));
    let clients: Vec<Process> = names[1..].iter().map(add_condition).collect();
    for client in clients {
        let output = client.wait();
        assert!(output.is_success(), "{output:?}");
    }

    let limit = cluster.value(0, "devices/m0/pump/limit").unwrap();
    assert_eq!(limit.matches("while").count(), 6, "{limit}");
}

#[test]
fn pigpio_clients_on_any_board_cannot_override_a_limit() {
    const PUMP: u32 = 10;
    let local = free_address();
    let remote = free_address();
    let config = format!("pigpio = '{local}'\n{}", outputs(&["pump", "valve"]));
    let Some(mut cluster) = start_cluster(2, &config) else { return };
    // With `=m0`, the pigpio clients of m1 control the lines of m0.
    restart_with_config(&mut cluster, 1, &format!("pigpio = '{remote}=m0'\n{}", outputs(&[])));
    wait_until_off(&cluster, &["valve"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/pump --while 'm0/valve on'");

    for address in [local, remote] {
        // m1 reads the limit from its own store, so it must have caught up.
        cluster.wait_until_serving(1);
        let mut client = PigpioClient::connect(address);

        // While the valve is off, the pump can only be switched off.
        wait::until("the write is rejected", || {
            client.call(Command::Write, PUMP, 1) == NOT_PERMITTED
        });
        client.ok(Command::Write, PUMP, 0);
        assert_eq!(client.call(Command::Write, PUMP, 1), NOT_PERMITTED);

        cli.ok("gpio set m0/valve on");
        client.retry_write(PUMP, 1);
        wait_for_state(&cluster, "m0/pump", "on");

        cli.ok("gpio set m0/valve off");
        wait_for_state(&cluster, "m0/pump", "off");
    }
}

/// The override is the command `off --keep`. GPIO17 is not in the config, so the client's first
/// call makes it an output.
#[test]
fn pigpio_line_settings_do_not_end_an_override() {
    let Some((mut cluster, mut client)) = start_with_pigpio(&[]) else { return };
    // 255 is pigpio's full duty cycle, which switches the line on.
    wait::until("PWM starts", || client.call(Command::SetDutyCycle, 17, 255) == 0);
    wait_for_state(&cluster, "m0/GPIO17", "on");
    cluster.cli(0).ok("gpio set m0/GPIO17 off --keep");

    for (command, value) in [
        (Command::SetFrequency, 100),
        (Command::SetPull, PULL_UP),
        (Command::SetMode, INPUT),
        (Command::SetMode, OUTPUT),
    ] {
        // pigpio's errors are negative.
        assert!(client.call(command, 17, value) >= 0, "{command:?}");
    }

    cluster.stop(0);
    assert_eq!(recorded_guards(&cluster), "off GPIO17\n");
}

#[test]
fn a_limited_line_goes_off_when_its_pigpio_client_releases_it() {
    let Some((mut cluster, mut client)) = start_with_pigpio(&["valve"]) else { return };
    client.retry_write(17, 1);
    wait_for_state(&cluster, "m0/GPIO17", "on");
    cluster.cli(0).ok("gpio limit m0/GPIO17 --while 'm0/valve off'");

    // A script that exits makes its line an input. The pull-up must not switch the line on.
    client.ok(Command::SetMode, 17, INPUT);
    client.ok(Command::SetPull, 17, PULL_UP);

    wait_for_state(&cluster, "m0/GPIO17", "off");
    cluster.stop(0);
    assert_eq!(recorded_guards(&cluster), "limit GPIO17\n");
}

/// Writes the reading 15 to a sensor's file, with this modification time.
fn write_reading(cluster: &Cluster, sensor: &str, modified: SystemTime) {
    let path = cluster.dir(0).join(sensor);
    fs::write(&path, "15").unwrap();
    File::open(path).unwrap().set_modified(modified).unwrap();
}

/// Waits until the sensor reports that its file is older than its setting `max-age` allows.
fn wait_until_expired(cluster: &Cluster, sensor: &str) {
    let key = format!("devices/m0/{sensor}/info");
    wait::until(&format!("{sensor} has expired"), || read_key(cluster, &key).contains("max-age"));
}

/// A limit must not rely on a stale reading. A board without a battery-backed clock can be behind,
/// and then sees modification times in the future.
#[test]
fn a_sensor_file_expires_even_if_the_clock_is_behind() {
    const DAY: Duration = Duration::from_hours(24);
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(1);
    write_reading(&cluster, "past", SystemTime::now() - DAY);
    write_reading(&cluster, "future", SystemTime::now() + DAY);
    write_reading(&cluster, "aging", SystemTime::now());

    let sensor = |name, max_age| {
        format!(
            "[devices.{name}]\nsensor = '$DIR/{name}'\ninterval = 1\nretries = 0\nmax-age = {max_age}\n"
        )
    };
    let config = [sensor("past", "'1h'"), sensor("future", "'1h'"), sensor("aging", "3")].concat();
    restart_with_config(&mut cluster, 0, &config);
    // `past` is older than its `max-age`, and `aging` is after 3 seconds. The age of `future` is
    // unknown, so it does not count as fresh either.
    for name in ["past", "future", "aging"] {
        wait_until_expired(&cluster, name);
    }

    // A change that the server observes is fresh, whatever its timestamp.
    write_reading(&cluster, "future", SystemTime::now() + DAY);
    wait_for_state(&cluster, "m0/future", "15");

    // Such a reading expires too. A single update could expire before a busy machine reports it.
    wait::until("the sensor recovers", || {
        write_reading(&cluster, "aging", SystemTime::now() + DAY);
        read_key(&cluster, "devices/m0/aging") == "15"
    });
    wait_until_expired(&cluster, "aging");

    write_reading(&cluster, "past", SystemTime::now());
    wait_for_state(&cluster, "m0/past", "15");
}
