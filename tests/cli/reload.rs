//! SIGHUP reloads a server that runs without a service manager.

use std::fs;
use std::io::Read as _;
use std::net::{TcpListener, TcpStream};

use rustix::process::Signal;
use test_support::program::write_script;
use test_support::wait::{TIMEOUT, until, until_ok};

use crate::devices::legacy::{ok, run_at};
use crate::devices::reload::{
    LAMP, PUMP, lines_of, reload, reload_count, remove_file, request_reload, start, switch_on,
    wait_for_state, wait_until_held, write_file,
};

#[test]
fn an_invalid_file_changes_nothing_and_every_board_reports_it() {
    let Some(cluster) = start(2, PUMP) else { return };
    switch_on(&cluster, "pump", &[]);

    request_reload(&cluster, &format!("{LAMP}failsave = 'off'\n"));
    until("the other board names the file and line", || {
        let (_, stdout, _) = run_at(&cluster, 1..2, &["status"]);
        stdout.contains("solder.toml") && stdout.contains("line 3")
    });
    assert!(lines_of(&cluster, "lamp").is_empty());

    reload(&cluster, PUMP);
    assert!(cluster.server(0).conditions("config-invalid").is_empty());
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on"]);
}

#[test]
fn errors_do_not_reveal_the_mqtt_password() {
    let Some(cluster) = start(1, "") else { return };

    for config in [
        "mqtt = 'mqtt://home:hunter2@127.0.0.1:port'",
        "mqtt = \"mqtt://home:hunter2@127.0.0.1",
        "mqtt mqtt://home:hunter2@127.0.0.1",
        "location = 'mqtt://home:hunter2@127.0.0.1'",
    ] {
        request_reload(&cluster, config);
        let condition = cluster.server(0).wait_for_condition("config-invalid").to_string();
        assert!(!condition.contains("hunter2"), "{condition}");
        reload(&cluster, "");
    }
}

#[test]
fn a_deleted_config_file_removes_no_device() {
    let Some(cluster) = start(1, PUMP) else { return };
    switch_on(&cluster, "pump", &[]);

    remove_file(&cluster, "solder.toml");
    cluster.signal(0, Signal::HUP);

    cluster.server(0).wait_for_condition("config-invalid");
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on"]);
}

#[test]
fn settings_that_need_a_restart_are_named_and_the_others_apply() {
    let Some(cluster) = start(1, "") else { return };

    reload(&cluster, &format!("command-socket = 'HOME/missing'\n{PUMP}"));
    switch_on(&cluster, "pump", &[]);
    let condition = cluster.server(0).wait_for_condition("restart-needed").to_string();
    assert!(condition.contains("command-socket") && !condition.contains("missing"), "{condition}");

    reload(&cluster, PUMP);
    assert!(cluster.server(0).conditions("restart-needed").is_empty());

    request_reload(&cluster, &format!("max-txn-ops = 'many'\n{PUMP}"));
    cluster.server(0).wait_for_condition("config-invalid");
}

#[test]
fn signals_during_a_reload_cause_one_more_reload() {
    let Some(mut cluster) = start(1, PUMP) else { return };
    switch_on(&cluster, "pump", &[]);
    write_file(&cluster, "pump.hold", "");
    request_reload(&cluster, "");
    wait_until_held(&cluster, "pump");

    for _ in 0..50 {
        request_reload(&cluster, LAMP);
    }
    remove_file(&cluster, "pump.hold");

    switch_on(&cluster, "lamp", &[]);
    cluster.terminate(0);
    assert_eq!(reload_count(&cluster), 2);
}

#[test]
fn a_stop_during_a_reload_starts_no_new_output() {
    let Some(mut cluster) = start(1, PUMP) else { return };
    switch_on(&cluster, "pump", &["--for", "1h"]);
    write_file(&cluster, "pump.hold", "");
    request_reload(&cluster, LAMP);
    wait_until_held(&cluster, "pump");

    let stop_count = || cluster.log(0).matches("stopping: finishing").count();
    let earlier_stops = stop_count();
    cluster.signal(0, Signal::TERM);
    until("the server is stopping", || stop_count() > earlier_stops);
    remove_file(&cluster, "pump.hold");

    assert!(cluster.server_mut(0).wait_for_exit().success());
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on", "off"]);
    assert!(lines_of(&cluster, "lamp").is_empty());
}

#[test]
fn a_crash_switches_off_an_output_that_a_reload_has_added() {
    let Some(mut cluster) = start(1, "") else { return };
    reload(&cluster, LAMP);
    reload(&cluster, &format!("{PUMP}failsafe = 'off'\n"));
    switch_on(&cluster, "pump", &[]);

    let descriptors =
        fs::read_dir(format!("/proc/{}/fd", cluster.server(0).pid())).expect("it runs");
    let targets = descriptors.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
    let copies = targets.filter(|target| target.to_string_lossy().contains("memfd:solder-config"));
    assert_eq!(copies.count(), 1);

    cluster.signal(0, Signal::ABORT);
    cluster.server_mut(0).wait_for_exit();
    assert_eq!(lines_of(&cluster, "pump"), ["off", "on", "off"]);
}

#[test]
fn configured_services_change_and_requested_services_stay() {
    let config = |name| {
        format!("dns = 'off'\nno-mdns = true\n[service.{name}]\nport = 8001\ncheck = 'off'\n")
    };
    let Some(cluster) = start(1, &config("web")) else { return };
    let has_port = |name: &str, port: &str| {
        cluster.value(0, &format!("services/{name}/m0")).is_some_and(|value| value.contains(port))
    };
    ok(&cluster, &["service", "add", "db", "--port", "8002", "--check", "off"]);
    until("both are published", || has_port("web", "8001") && has_port("db", "8002"));

    reload(&cluster, &config("db"));
    until("the config file takes precedence", || {
        has_port("db", "8001") && !has_port("web", "8001")
    });

    reload(&cluster, &config("web"));
    until("both are published again", || has_port("web", "8001") && has_port("db", "8002"));
}

#[test]
fn a_new_alert_program_continues_where_the_old_program_stopped() {
    let Some(cluster) = start(1, "") else { return };
    let script =
        "#!/bin/sh\n[ $SOLDER_ALERT_CODE != config-invalid ] || echo $SOLDER_ALERT_STATE >>$1\n";
    write_script(&cluster.dir(0).join("notify"), script);

    reload(&cluster, "on-alert = 'HOME/notify HOME/old'");
    request_reload(&cluster, "[devices");
    until("the alert is sent", || lines_of(&cluster, "old") == ["firing"]);

    reload(&cluster, "on-alert = 'HOME/notify HOME/new'");
    until("only its end is sent", || lines_of(&cluster, "new") == ["resolved"]);

    reload(&cluster, "");
    until("the board has resigned", || cluster.value(0, "solder/alerts/sender").is_none());
}

/// Returns a socket in place of a broker, and the setting that selects it.
fn broker() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let setting = format!("mqtt = 'mqtt://{}'\n", listener.local_addr().expect("an address"));
    (listener, setting)
}

fn accept(broker: &TcpListener) -> TcpStream {
    let (stream, _) = until_ok(TIMEOUT, || broker.accept());
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    stream
}

#[test]
fn mqtt_reconnects_only_if_its_settings_change() {
    let (old_broker, old_setting) = broker();
    let (new_broker, new_setting) = broker();
    let Some(cluster) = start(1, &old_setting) else { return };
    let mut old_connection = accept(&old_broker);

    reload(&cluster, &(old_setting + LAMP));
    wait_for_state(&cluster, "lamp", "off");
    assert!(!cluster.log(0).contains("updated MQTT"));

    reload(&cluster, &new_setting);
    old_connection.read_to_end(&mut Vec::new()).expect("the board closes the connection");
    drop(accept(&new_broker));
    cluster.server(0).wait_for_condition("mqtt-not-running");

    reload(&cluster, "");
    assert!(cluster.server(0).conditions("mqtt-not-running").is_empty());
}
