//! Tests that SIGHUP reloads the config file of a server that runs without a service manager.
//!
//! The fixture starts the board `m0` with the given config. `PUMP` and `LAMP` each configure one
//! output in two lines. Solder switches such an output by running a relay script, and
//! `board.calls(NAME)` lists the levels that the script was called with. The first call is always
//! "off", at startup. `block_relay` makes the script hang. `$DIR` in a config is the board's
//! directory.
//!
//! `request_reload` replaces the whole config file and sends SIGHUP. `reload` also waits until the
//! reload has succeeded. A *condition* is a problem that `solder status` reports.
//! `tests/devices/reload.rs` tests changes to devices.

use std::fs;
use std::io::Read as _;
use std::net::{TcpListener, TcpStream};

use rustix::process::Signal;
use test_support::Server;
use test_support::program::write_script;
use test_support::wait::{self, TIMEOUT};

use crate::devices::fixture::reload::{LAMP, PUMP, ReloadFixture};

/// The server logs this when it begins to shut down.
const STOPPING_MARKER: &str = "stopping: finishing";

/// The server logs this when a reload restarts its MQTT client.
const MQTT_RESTARTED_MARKER: &str = "updated MQTT";

#[test]
#[ignore = "slow"]
fn an_invalid_file_changes_nothing_and_every_board_reports_it() {
    // Start two boards. Only `m0` has the config file, and `cli(1)` talks to the other board.
    let board = ReloadFixture::start_cluster(2, PUMP);
    board.switch_on("pump");

    // Line 3 has a typo.
    board.request_reload(&format!("{LAMP}failsave = 'off'\n"));
    wait::until("the other board names the file and line", || {
        let stdout = board.cluster.cli(1).run("status").stdout;
        stdout.contains("solder.toml") && stdout.contains("line 3")
    });
    assert!(board.calls("lamp").is_empty());

    board.reload(PUMP);
    assert!(board.server().conditions("config-invalid").is_empty());
    assert_eq!(board.calls("pump"), ["off", "on"]);
}

#[test]
#[ignore = "slow"]
fn errors_do_not_reveal_the_mqtt_password() {
    let board = ReloadFixture::start("");

    // Each config is invalid in a different way, and has the password in the invalid line.
    for config in [
        "mqtt = 'mqtt://home:hunter2@127.0.0.1:port'",
        "mqtt = \"mqtt://home:hunter2@127.0.0.1",
        "mqtt mqtt://home:hunter2@127.0.0.1",
        "location = 'mqtt://home:hunter2@127.0.0.1'",
    ] {
        board.request_reload(config);
        let condition = board.server().wait_for_condition("config-invalid").to_string();
        assert!(!condition.contains("hunter2"), "{condition}");
        board.reload("");
    }
}

#[test]
fn a_deleted_config_file_removes_no_device() {
    let board = ReloadFixture::start(PUMP);
    board.switch_on("pump");

    fs::remove_file(board.server().path("solder.toml")).unwrap();
    board.server().signal(Signal::HUP);

    board.server().wait_for_condition("config-invalid");
    assert_eq!(board.calls("pump"), ["off", "on"]);
}

#[test]
fn the_log_level_changes_without_a_restart() {
    let server = Server::new().config("log-level = 'warn'").started();
    assert!(!server.log().contains(" info "), "{}", server.log());

    server.write_config("");
    server.signal(Signal::HUP);
    server.wait_for_log("reloaded the configuration: updated log-level");
    assert!(server.conditions("restart-needed").is_empty());
}

#[test]
fn settings_that_need_a_restart_are_named_and_the_others_apply() {
    let board = ReloadFixture::start("");

    // The condition names the setting, but not its value.
    board.reload(&format!("command-socket = '$DIR/missing'\n{PUMP}"));
    board.switch_on("pump");
    let condition = board.server().wait_for_condition("restart-needed").to_string();
    assert!(condition.contains("command-socket") && !condition.contains("missing"), "{condition}");

    board.reload(PUMP);
    assert!(board.server().conditions("restart-needed").is_empty());

    // A setting that needs a restart is validated anyway.
    board.request_reload(&format!("max-txn-ops = 'many'\n{PUMP}"));
    board.server().wait_for_condition("config-invalid");
}

#[test]
#[ignore = "slow"]
fn signals_during_a_reload_cause_one_more_reload() {
    let mut board = ReloadFixture::start(PUMP);
    board.switch_on("pump");

    // The reload removes the pump, and blocks while it switches the pump off.
    board.block_relay("pump");
    board.request_reload("");
    board.wait_until_relay_blocks("pump");

    for _ in 0..50 {
        board.request_reload(LAMP);
    }
    board.unblock_relay("pump");

    board.switch_on("lamp");
    board.cluster.stop_and_assert_success(0);
    // The blocked reload counts as one, and the 50 signals together cause the other.
    assert_eq!(board.reload_count(), 2);
}

#[test]
fn a_stop_during_a_reload_starts_no_new_output() {
    let mut board = ReloadFixture::start(PUMP);
    board.wait_for_state("pump", "off");
    board.cli.ok("gpio set m0/pump on --for 1h");

    // The reload removes the pump, and blocks while it switches the pump off.
    board.block_relay("pump");
    board.request_reload(LAMP);
    board.wait_until_relay_blocks("pump");

    let stop_count = || board.server().log().matches(STOPPING_MARKER).count();
    let earlier_stops = stop_count();
    board.server().signal(Signal::TERM);
    wait::until("the server is stopping", || stop_count() > earlier_stops);
    board.unblock_relay("pump");

    assert!(board.cluster.server_mut(0).wait_for_exit().success());
    assert_eq!(board.calls("pump"), ["off", "on", "off"]);
    assert!(board.calls("lamp").is_empty());
}

/// Counts the in-memory copies of the config, which the server keeps open for its crash handler.
fn count_config_copies(server: &Server) -> usize {
    let descriptors = fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap();
    let targets = descriptors.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.filter(|target| target.to_string_lossy().contains("memfd:solder-config")).count()
}

#[test]
#[ignore = "slow"]
fn a_crash_switches_off_an_output_that_a_reload_has_added() {
    let mut board = ReloadFixture::start("");
    board.reload(LAMP);
    // If the server crashes, its crash handler sets each output that has a failsafe to that level.
    board.reload(&format!("{PUMP}failsafe = 'off'\n"));
    board.switch_on("pump");

    assert_eq!(count_config_copies(board.server()), 1, "each reload closes the previous copy");

    board.server().signal(Signal::ABORT);
    board.cluster.server_mut(0).wait_for_exit();
    assert_eq!(board.calls("pump"), ["off", "on", "off"]);
}

#[test]
#[ignore = "slow"]
fn services_from_the_config_change_and_services_added_by_command_stay() {
    let config = |name| {
        format!("dns = 'off'\nno-mdns = true\n[service.{name}]\nport = 8001\ncheck = 'off'\n")
    };
    let board = ReloadFixture::start(&config("web"));
    let has_port = |name: &str, port: &str| {
        board
            .cluster
            .value(0, &format!("services/{name}/m0"))
            .is_some_and(|value| value.contains(port))
    };

    board.cli.ok("service add db --port 8002 --check off");
    board.cli.ok("service add cache --port 8003 --check off");
    wait::until("both are published", || has_port("web", "8001") && has_port("db", "8002"));

    board.reload(&config("db"));
    wait::until("the config file takes precedence", || {
        has_port("db", "8001") && !has_port("web", "8001")
    });

    board.reload(&config("web"));
    wait::until("the replaced service is gone with its table", || {
        has_port("web", "8001") && board.cluster.value(0, "services/db/m0").is_none()
    });
    assert!(has_port("cache", "8003"));
}

#[test]
#[ignore = "slow"]
fn a_new_alert_program_continues_where_the_old_program_stopped() {
    let board = ReloadFixture::start("");

    // The script appends the state of each `config-invalid` alert to the file in its argument.
    let script =
        "#!/bin/sh\n[ $SOLDER_ALERT_CODE != config-invalid ] || echo $SOLDER_ALERT_STATE >>$1\n";
    // `board.calls(NAME)` returns the lines of the file `$DIR/NAME`, so it can read these files
    // too.
    write_script(&board.server().path("notify"), script);

    // Solder runs the `on-alert` program when a condition begins or ends. The invalid file that
    // follows begins a condition, and the next valid file ends it.
    board.reload("on-alert = '$DIR/notify $DIR/old'");
    board.request_reload("[devices");
    wait::until("the alert is sent", || board.calls("old") == ["firing"]);

    board.reload("on-alert = '$DIR/notify $DIR/new'");
    wait::until("the new program gets only the resolution", || board.calls("new") == ["resolved"]);

    board.reload("");
    wait::until("the board no longer sends alerts", || {
        // The board that sends the cluster's alerts holds this key.
        board.cluster.value(0, "solder/alerts/sender").is_none()
    });
}

/// Returns a listener that acts as a broker that never responds, and the setting that selects it.
fn silent_broker() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let setting = format!("mqtt = 'mqtt://{}'\n", listener.local_addr().unwrap());
    (listener, setting)
}

fn accept(broker: &TcpListener) -> TcpStream {
    let (stream, _) = wait::until_ok(TIMEOUT, || broker.accept());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

#[test]
#[ignore = "slow"]
fn mqtt_reconnects_only_if_its_settings_change() {
    let (old_broker, old_setting) = silent_broker();
    let (new_broker, new_setting) = silent_broker();
    let board = ReloadFixture::start(&old_setting);
    let mut old_connection = accept(&old_broker);

    board.reload(&(old_setting + LAMP));
    board.wait_for_state("lamp", "off");
    assert!(!board.server().log().contains(MQTT_RESTARTED_MARKER));

    board.reload(&new_setting);
    // This returns when the board closes the connection.
    old_connection.read_to_end(&mut Vec::new()).unwrap();
    drop(accept(&new_broker));
    // Dropping the connection makes the MQTT client fail, which the board reports.
    board.server().wait_for_condition("mqtt-not-running");

    board.reload("");
    assert!(board.server().conditions("mqtt-not-running").is_empty());
}
