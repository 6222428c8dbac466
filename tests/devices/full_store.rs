//! Devices while the store is over its quota. `m0` has the outputs, `m1` has a sensor, and `m2` has
//! no devices.

use std::fs;

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::http::Connection;
use test_support::program::skip_on_etcd;
use test_support::wait::until;

use super::commands::is;
use crate::devices::legacy::{ok, run_at};

const OUTPUTS: &str = r#"
[devices.heater]
line = "GPIO17"
failsafe = "off"
[devices.pump]
line = "GPIO18"
direction = "output"
[devices.fan]
line = "GPIO19"
failsafe = "on"
"#;

pub(super) fn start_cluster() -> Cluster {
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    cluster.flags.push("--quota-backend-bytes=1000000".to_owned());

    let temp = cluster.scratch.path().join("temp");
    fs::write(&temp, "15").expect("free space");
    let sensor = format!("[devices.temp]\nsensor = {temp:?}\ninterval = \"1s\"\n");
    for (member, devices) in [OUTPUTS, &sensor].into_iter().enumerate() {
        let file = cluster.scratch.path().join(format!("m{member}.toml"));
        fs::write(&file, format!("gpio = \"simulated\"\n{devices}")).expect("free space");
        cluster.set_env(member, "SOLDER_CONFIG_FILE", file.to_str().expect("UTF-8"));
    }

    let cluster = cluster.bootstrap();
    is(&cluster, "devices/m0/pump", "off");
    is(&cluster, "devices/m1/temp", "15");
    cluster
}

pub(super) fn fill(cluster: &Cluster) {
    until("the store is full", || {
        let is_rejected = cluster.client(0).put(b"filler", &vec![b'x'; 100_000]).is_err();
        is_rejected && ok(cluster, &["alarm", "list"]).contains("NOSPACE")
    });
    for member in cluster.all() {
        until("the member has applied the alarm", || cluster.can_read(member));
    }
}

fn free_space(cluster: &Cluster) {
    let (revision, _) = cluster.client(0).delete(b"filler").expect("deletes are allowed");
    cluster.call(0, "/v3/kv/compaction", &json!({"revision": revision, "physical": true}));
    for member in cluster.all() {
        until("the member has applied the compaction", || cluster.can_read(member));
        cluster.call(member, "/v3/maintenance/defragment", &json!({}));
    }
    cluster.disarm_alarms();
}

/// Runs `solder gpio` on one member. Returns its output, or its error.
fn gpio(cluster: &Cluster, member: usize, arguments: &str) -> Result<String, String> {
    let arguments: Vec<&str> = ["gpio"].into_iter().chain(arguments.split(' ')).collect();
    let (status, stdout, stderr) = run_at(cluster, member..member + 1, &arguments);
    if status == 0 { Ok(stdout.trim().to_owned()) } else { Err(stderr) }
}

#[test]
fn remote_readings_are_unknown_until_there_is_space() {
    if skip_on_etcd() {
        return;
    }
    let cluster = start_cluster();
    gpio(&cluster, 0, "wire m1/temp m0/heater --below 20 --until 21").expect("a threshold");
    is(&cluster, "devices/m0/heater", "on");

    fill(&cluster);
    is(&cluster, "devices/m0/heater", "off");
    is(&cluster, "devices/m1/temp", "unknown");
    assert!(gpio(&cluster, 2, "get m1/temp").is_err_and(|error| error.contains("store is full")));
    assert_eq!(gpio(&cluster, 1, "get m1/temp").as_deref(), Ok("15"));

    free_space(&cluster);
    is(&cluster, "devices/m1/temp", "15");
    is(&cluster, "devices/m0/heater", "on");
}

#[test]
fn remote_readings_are_unknown_during_a_corrupt_alarm() {
    if skip_on_etcd() {
        return;
    }
    let cluster = start_cluster();
    gpio(&cluster, 0, "wire m1/temp m0/heater --below 20 --until 21").expect("a threshold");
    is(&cluster, "devices/m0/heater", "on");

    cluster.move_leader_to(0);
    let alarm =
        json!({"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": cluster.id(2).to_string()});
    cluster.call(0, "/v3/maintenance/alarm", &alarm);
    until("the heater is off", || gpio(&cluster, 0, "get m0/heater").as_deref() == Ok("off"));
    assert!(gpio(&cluster, 0, "get m1/temp").is_err_and(|error| error.contains("CORRUPT")));

    cluster.disarm_alarms();
    until("the heater is on", || gpio(&cluster, 0, "get m0/heater").as_deref() == Ok("on"));
}

#[test]
fn other_boards_can_command_only_the_safe_level() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = start_cluster();
    gpio(&cluster, 0, "set m0/pump on").expect("a local command");
    gpio(&cluster, 0, "set m0/fan off").expect("a local command");
    fill(&cluster);

    assert_eq!(gpio(&cluster, 2, "set m0/pump off").as_deref(), Ok("m0/pump is off"));
    assert_eq!(gpio(&cluster, 1, "set m0/fan on").as_deref(), Ok("m0/fan is on"));
    assert_eq!(
        gpio(&cluster, 2, "set m0/pump off --for 1h").as_deref(),
        Ok("m0/pump is off for 1h")
    );
    for command in ["set m0/pump on", "set m0/fan off", "set m0/fan on --for 1h"] {
        assert!(
            gpio(&cluster, 2, command).is_err_and(|error| error.contains("space exceeded")),
            "{command}"
        );
    }

    // After a restart, the board has no lease for its reports.
    cluster.move_leader_to(1);
    cluster.stop(0);
    assert!(
        gpio(&cluster, 2, "set m0/heater off")
            .is_err_and(|error| error.contains("outcome is unknown"))
    );
    cluster.spawn(0);
    until("the board serves", || cluster.can_read(0));
    is(&cluster, "devices/m0/pump", "unknown");
    gpio(&cluster, 0, "set m0/pump on").expect("a local command");
    assert_eq!(gpio(&cluster, 2, "set m0/pump off").as_deref(), Ok("m0/pump is off"));
    assert_eq!(gpio(&cluster, 0, "get m0/pump").as_deref(), Ok("off"));
    cluster.assert_equal_at(cluster.wait_for_status(2).revision);

    free_space(&cluster);
    is(&cluster, "devices/m0/pump", "off");
    until("m2 has applied the report", || cluster.can_read(2));
    assert_eq!(gpio(&cluster, 2, "set m0/pump on").as_deref(), Ok("m0/pump is on"));
}

#[test]
fn a_put_can_command_only_the_safe_level() {
    if skip_on_etcd() {
        return;
    }
    let cluster = start_cluster();
    gpio(&cluster, 0, "set m0/pump on").expect("a local command");
    gpio(&cluster, 0, "set m0/fan off").expect("a local command");
    is(&cluster, "devices/m0/pump", "on");
    is(&cluster, "devices/m0/fan", "off");
    fill(&cluster);

    assert!(cluster.client(2).put(b"devices/m0/pump/set", b"off").is_ok());
    is(&cluster, "devices/m0/pump", "off");

    let mut connection = Connection::open(cluster.address(2)).expect("a connection");
    let mut put = |path: &str, value: &[u8]| connection.send("PUT", path, &[], value).status;
    assert_eq!(put("/kv/devices/m0/fan/set", b"on"), 200);
    is(&cluster, "devices/m0/fan", "on");

    assert_eq!(put("/kv/devices/m0/pump/set", b"on"), 429);
    assert_eq!(put("/kv/devices/m0/missing/set", b"off"), 429);
    assert_eq!(put("/kv/devices/m0/pump/label", b"off"), 429);
}

#[test]
fn repeated_commands_are_bounded_and_leave_space_for_a_needed_command() {
    if skip_on_etcd() {
        return;
    }
    let cluster = start_cluster();
    gpio(&cluster, 0, "set m0/pump on").expect("a local command");
    is(&cluster, "devices/m0/pump", "on");
    fill(&cluster);

    // A long client name uses up the reserve in few commands.
    let path = format!("/devices/m0/heater?as={}", "x".repeat(2000));
    let mut connection = Connection::open(cluster.address(2)).expect("a connection");
    let mut statuses = (0..100).map(|_| connection.send("PUT", &path, &[], b"off").status);
    assert_eq!(statuses.next(), Some(200));
    assert_eq!(statuses.find(|status| *status != 200), Some(429));

    assert_eq!(gpio(&cluster, 2, "set m0/pump off").as_deref(), Ok("m0/pump is off"));
}
