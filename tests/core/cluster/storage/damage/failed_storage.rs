//! A board that cannot use its WAL or its disk keeps its devices and its status.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixDatagram;

use test_support::fault::SmallDisk;
use test_support::{Cluster, Server, assert_contains, require, wait};

use super::card::Card;
use super::devices::{
    AS_ROOT, COLD, WARM, cycle_thermostat, set_temperature, switches, wait_for_heater,
};
use super::fixture::{DAMAGED, wait_for_saved_access};
use crate::devices::fixture::{cut_power, install_recording_relay, recorded_levels, set_config};

const CONFIG: &str = "
    bcrypt-cost = 4
    wal-segment-bytes = '2MiB'
    devices.temp = { sensor = '$DIR/temp', interval = '1s' }
    devices.heater = { command = '$DIR/relay heater' }
    devices.lamp = { command = '$DIR/relay lamp' }
    devices.pump = { command = '$DIR/relay pump', run-at-startup = false }
";

fn new_board() -> Server {
    require::solder();
    let mut server = Server::new().args("--name=m0");
    configure(&mut server);
    server
}

fn configure(server: &mut Server) {
    install_recording_relay(server);
    set_temperature(server, WARM);
    set_config(server, CONFIG);
}

/// Mounts the data directory, and gives the board a runtime directory as systemd does.
fn insert_card(server: &mut Server) -> SmallDisk {
    let disk = SmallDisk::mount(128 << 20);
    symlink(disk.path(), server.data_dir()).unwrap();

    let runtime_dir = server.path("run/solder");
    fs::create_dir_all(&runtime_dir).unwrap();
    server.set_env("RUNTIME_DIRECTORY", runtime_dir.to_str().unwrap());
    disk
}

/// Adds a thermostat, and switches the lamp on.
fn set_up_devices(server: &Server) {
    server.cli().retry("gpio rule m0/heater control --while 'm0/temp below 20 until 21'");
    server.cli().retry("gpio set m0/lamp on");
    wait::until("the rules are saved", || server.data_dir().join("past/rules.json").exists());
    // Without the WAL and `member.toml`, only this file identifies the member.
    wait_for_saved_access(server);
}

/// Open files keep working, so the WAL fails only when it needs a new file.
fn break_running_wal(server: &Server) {
    fs::rename(server.data_dir().join("wal"), server.path("unplugged")).unwrap();
    let value = "x".repeat(120_000);
    wait::until("the WAL fails", || {
        server.cli().run(["put", "filler", &value]);
        !server.conditions(DAMAGED).is_empty()
    });
}

fn advice(server: &Server) -> String {
    server.wait_for_condition(DAMAGED)["fix"].as_str().unwrap().to_owned()
}

#[track_caller]
fn assert_only_devices_work(server: &Server, cause: &str) {
    let condition = server.wait_for_condition(DAMAGED);
    assert_contains(condition["details"].as_str().unwrap(), cause);
    let cli = server.cli();
    assert_contains(&cli.run("status").stdout, "storage has failed");
    assert!(server.client().put(b"key", b"value").is_err());

    cycle_thermostat(server);
    for level in ["on", "off"] {
        // The command reports an error if it cannot save the level.
        cli.run(["gpio", "set", "m0/lamp", level]);
        assert_eq!(recorded_levels(server, "lamp").pop().unwrap(), level);
    }
}

#[test]
#[ignore = "slow"]
fn a_single_board_runs_its_devices_without_its_wal() {
    let mut server = new_board().started();
    set_up_devices(&server);
    server.cli().ok("put alarm only-in-the-wal");
    server.cli().ok("put later 1");
    cut_power(&mut server);
    let card = Card(server.data_dir());
    card.destroy_in_wal("only-in-the-wal");

    server.spawn();
    assert_only_devices_work(&server, "the WAL is damaged");
    assert!(server.terminate().success());
    wait_for_heater(&server, "off");

    fs::remove_dir_all(card.wal_dir()).unwrap();
    server.spawn();
    assert_only_devices_work(&server, "there is no WAL");
    server.kill();

    fs::write(server.data_dir().join("member.toml"), "").unwrap();
    server.spawn();
    assert_only_devices_work(&server, "member.toml is damaged");
}

#[test]
#[ignore = "slow, needs root"]
fn a_board_runs_its_devices_on_a_read_only_card_and_restarts_once_it_is_writable() {
    let mut server = new_board();
    let disk = insert_card(&mut server);
    server.start();
    set_up_devices(&server);
    server.cli().ok("put alarm armed");
    server.kill();
    disk.make_read_only();

    let socket_path = server.path("notify");
    let systemd = UnixDatagram::bind(&socket_path).unwrap();
    systemd.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    server.set_env("NOTIFY_SOCKET", socket_path.to_str().unwrap());
    server.spawn();
    wait::until("the boot continues, but a rolling upgrade would stop", || {
        let mut message = [0; 1024];
        systemd.recv(&mut message).unwrap();
        message.starts_with(b"READY=1\nSTATUS=does not serve: ")
    });
    assert_only_devices_work(&server, "Read-only file system");

    // Nothing would end this timer after a power cut.
    assert_contains(&server.cli().fails("gpio set m0/pump on --for 1h"), "cannot record");
    assert!(switches(&server, "pump").is_empty());

    disk.make_writable();
    assert!(!server.wait_for_exit().success());
    fs::remove_file(socket_path).unwrap();
    server.start();
    assert_eq!(server.cli().ok("get alarm --print-value-only"), "armed\n");
    cycle_thermostat(&server);
    assert_eq!(recorded_levels(&server, "lamp").pop().unwrap(), "off");
}

#[test]
#[ignore = "slow, needs root"]
fn off_commands_on_a_read_only_card_survive_a_restart_under_systemd() {
    let mut server = new_board();
    let disk = insert_card(&mut server);
    server.start();
    set_up_devices(&server);

    // After a reboot, the board does not know the versions that the first round has stored.
    for has_rebooted in [false, true] {
        server.cli().ok("gpio set m0/lamp on");
        // The card gets the record of an override that has ended.
        server.cli().ok("gpio set m0/heater off --keep");
        server.cli().ok("gpio set m0/heater auto");
        server.kill();
        disk.make_read_only();
        if has_rebooted {
            fs::remove_file(server.path("run/solder/devices.live")).unwrap();
        }

        set_temperature(&server, COLD);
        server.spawn();
        server.wait_for_condition(DAMAGED);
        server.cli().wait_for("gpio get m0/heater", |stdout| stdout.trim() == "on");
        for command in ["gpio set m0/lamp off", "gpio set m0/heater off --keep"] {
            assert_contains(&server.cli().fails(command), "a restart without systemd may undo it");
        }
        server.terminate();
        let before = ["lamp", "heater"].map(|output| switches(&server, output));

        disk.make_writable();
        server.start();
        server.cli().wait_for("gpio set m0/pump off", |stdout| stdout == "m0/pump is off\n");
        server.cli().wait_for("gpio get m0/temp", |stdout| stdout.contains(COLD));
        let after = ["lamp", "heater"].map(|output| switches(&server, output));
        assert_eq!(after, before, "rebooted: {has_rebooted}");
    }
}

#[test]
#[ignore = "slow, needs root"]
fn a_read_only_card_does_not_hide_a_restart_loop() {
    let mut server = new_board();
    let disk = insert_card(&mut server);
    server.start();
    set_up_devices(&server);
    server.terminate();
    disk.make_read_only();
    set_temperature(&server, COLD);

    for _ in 0..3 {
        server.spawn();
        wait_for_heater(&server, "on");
        server.terminate();
        wait_for_heater(&server, "off");
    }

    server.spawn();
    server.wait_for_log("3 restarts in a row have switched it");
}

#[test]
#[ignore = "slow"]
fn access_rules_apply_without_the_wal() {
    let mut server = new_board().started();
    let cli = server.cli();
    cli.ok("user add root:secret");
    cli.ok("user grant-role root root");
    cli.ok("auth enable");
    server.kill();
    fs::remove_dir_all(server.data_dir().join("wal")).unwrap();

    server.spawn();
    cli.retry(["gpio", "set", "m0/lamp", "off", AS_ROOT]);
    assert_contains(&cli.fails("gpio set m0/lamp on"), "user name is empty");
    assert_contains(&cli.run(["status", AS_ROOT]).stdout, "storage has failed");
    assert!(switches(&server, "lamp").is_empty());
}

#[test]
#[ignore = "slow"]
fn an_output_stays_off_if_its_limit_is_unreadable() {
    let mut server = new_board().started();
    set_up_devices(&server);
    server.cli().ok("gpio limit m0/heater --while 'm0/temp above 18 until 17'");
    server.terminate();
    fs::remove_file(server.data_dir().join("devices.live")).unwrap();
    fs::write(server.data_dir().join("past/guards.json"), "?").unwrap();
    let wal_dir = server.data_dir().join("wal");
    fs::rename(&wal_dir, server.path("unplugged")).unwrap();
    set_temperature(&server, COLD);

    server.spawn();
    server.cli().wait_for("gpio get m0/temp", |stdout| stdout.contains(COLD));
    assert_contains(&server.cli().fails("gpio set m0/heater on"), "limit");
    assert!(switches(&server, "heater").is_empty());

    // The store knows that the lamp has no limit.
    server.terminate();
    fs::rename(server.path("unplugged"), wal_dir).unwrap();
    server.start();
    server.cli().retry("gpio set m0/lamp on");
    assert!(switches(&server, "heater").is_empty());
}

#[test]
#[ignore = "slow"]
fn a_leader_whose_wal_fails_runs_its_devices_but_does_not_count_for_a_quorum() {
    require::solder();
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    configure(cluster.server_mut(0));
    let mut cluster = cluster.bootstrap();
    set_up_devices(cluster.server(0));
    cluster.move_leader_to(0);

    break_running_wal(cluster.server(0));
    cluster.put(1, "alarm", "armed");
    assert_only_devices_work(cluster.server(0), "wal");
    let status = cluster.cli(0).run("status").stdout;
    assert_contains(&status, "the state of the others is unknown");
    assert!(!status.contains("offline"), "{status}");
    assert_contains(&advice(cluster.server(0)), "solder member add");
    assert!(!advice(cluster.server(0)).contains("recover"));

    cluster.kill(2);
    cluster.cli(1).fails("put key value --command-timeout=1s");

    cluster.stop_and_assert_success(0);
    fs::rename(cluster.server(0).path("unplugged"), cluster.data_dir(0).join("wal")).unwrap();
    cluster.spawn(0);
    cluster.put(0, "key", "value");
    assert_eq!(cluster.value(0, "alarm").unwrap(), "armed");
}

#[test]
#[ignore = "slow"]
fn a_learner_keeps_the_data_when_the_disk_of_the_only_voter_fails() {
    require::solder();
    let mut cluster = Cluster::named(&["m0"]);
    configure(cluster.server_mut(0));
    let mut cluster = cluster.bootstrap();
    set_up_devices(cluster.server(0));
    cluster.put(0, "alarm", "armed");
    let (learner, _) = cluster.join_learner();

    break_running_wal(cluster.server(0));

    assert_only_devices_work(cluster.server(0), "wal");
    assert_contains(
        &advice(cluster.server(0)),
        "recover --data-dir DIR` (with the server stopped) on another board",
    );
    let status = cluster.cli(0).run("status").stdout;
    assert_contains(&status, "the only voter cannot store changes");
    assert!(!status.contains("not a member") && !status.contains("no response"), "{status}");
    assert_contains(&cluster.cli(learner).ok("get alarm --consistency=s"), "armed");
}
