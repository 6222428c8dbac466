//! Tests devices while the store rejects writes, because it is over its quota or corrupt.
//!
//! Boards cannot report readings then, so other boards must treat them as unknown. They can command
//! only an output's *safe level*: its `failsafe`, or else "off". Each board has a *reserve*, which is
//! space beyond the quota, for puts of that level and for the reports of outputs.
//!
//! `m0` has the outputs, `m1` has a sensor, and `m2` has no devices. A client commands an output by
//! writing the key `devices/BOARD/NAME/set`.

use std::fs;

use serde_json::json;
use test_support::http::Connection;
use test_support::{Cluster, assert_contains, golden, require, wait};

use super::fixture::{set_config, wait_for_state};

const M0_CONFIG: &str = "
gpio = 'simulated'
[devices.heater]
line = 'GPIO17'
failsafe = 'off'
[devices.pump]
line = 'GPIO18'
direction = 'output'
[devices.fan]
line = 'GPIO19'
failsafe = 'on'
";

const M1_CONFIG: &str = "
gpio = 'simulated'
[devices.temp]
sensor = '$DIR/temp'
interval = '1s'
";

/// The sensor reads 15, so this rule switches the heater on.
const THERMOSTAT: &str = "gpio rule m0/heater control --while 'm1/temp below 20 until 21'";

/// etcd's error for a write to a full store.
const NO_SPACE_ERROR: &str = "database space exceeded";
const TOO_MANY_REQUESTS: u16 = 429;

/// Starts the three boards with a quota of 1 MB.
pub(super) fn start_cluster() -> Cluster {
    require::solder();
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    cluster.flags.push("--quota-backend-bytes=1000000".to_owned());
    set_config(cluster.server_mut(0), M0_CONFIG);
    set_config(cluster.server_mut(1), M1_CONFIG);
    fs::write(cluster.dir(1).join("temp"), "15").unwrap();

    let cluster = cluster.bootstrap();
    wait_for_state(&cluster, "m0/pump", "off");
    wait_for_state(&cluster, "m1/temp", "15");
    cluster
}

/// Writes until the NOSPACE alarm is raised on every member.
pub(super) fn fill_store(cluster: &Cluster) {
    wait::until("the store is full", || {
        let is_rejected = cluster.client(0).put(b"filler", &vec![b'x'; 100_000]).is_err();
        is_rejected && cluster.cli(0).ok("alarm list").contains("NOSPACE")
    });
    for member in cluster.all() {
        wait_until_caught_up(cluster, member);
    }
}

/// Deletes the filler and its history, shrinks each member's database, and clears the alarm.
fn free_space(cluster: &Cluster) {
    let (revision, _) = cluster.client(0).delete(b"filler").unwrap();
    cluster.call(0, "/v3/kv/compaction", &json!({"revision": revision, "physical": true}));
    for member in cluster.all() {
        wait_until_caught_up(cluster, member);
        cluster.call(member, "/v3/maintenance/defragment", &json!({}));
    }
    cluster.disarm_alarms();
}

/// A linearizable read succeeds only after the member has applied all earlier writes.
fn wait_until_caught_up(cluster: &Cluster, member: usize) {
    wait::until("the member has caught up", || cluster.can_read(member));
}

#[test]
#[ignore = "slow"]
fn remote_readings_are_unknown_until_there_is_space() {
    let cluster = start_cluster();
    cluster.cli(0).ok(THERMOSTAT);
    wait_for_state(&cluster, "m0/heater", "on");

    fill_store(&cluster);
    // The sensor's reading is now unknown to m0, and a thermostat without a reading switches off.
    wait_for_state(&cluster, "m0/heater", "off");
    wait_for_state(&cluster, "m1/temp", "unknown");
    golden::assert_message("remote reading", &cluster.cli(2).fails("gpio get m1/temp"));
    assert_eq!(cluster.cli(1).ok("gpio get m1/temp"), "15\n", "the sensor's board still reads it");

    free_space(&cluster);
    wait_for_state(&cluster, "m1/temp", "15");
    wait_for_state(&cluster, "m0/heater", "on");
}

#[test]
#[ignore = "slow"]
fn remote_readings_are_unknown_during_a_corrupt_alarm() {
    let cluster = start_cluster();
    let cli = cluster.cli(0);
    cli.ok(THERMOSTAT);
    wait_for_state(&cluster, "m0/heater", "on");

    cluster.move_leader_to(0);
    // Raise the alarm by hand, for the board that has no devices and is not the leader.
    let member_id = cluster.id(2).to_string();
    let alarm = json!({"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": member_id});
    cluster.call(0, "/v3/maintenance/alarm", &alarm);
    cli.wait_for("gpio get m0/heater", |state| state == "off\n");
    assert_contains(&cli.fails("gpio get m1/temp"), "CORRUPT");

    cluster.disarm_alarms();
    cli.wait_for("gpio get m0/heater", |state| state == "on\n");
}

#[test]
#[ignore = "slow"]
fn other_boards_can_command_only_the_safe_level() {
    let mut cluster = start_cluster();
    let local = cluster.cli(0);
    let remote = cluster.cli(2);
    local.ok("gpio set m0/pump on");
    local.ok("gpio set m0/fan off");
    fill_store(&cluster);

    assert_eq!(remote.ok("gpio set m0/pump off"), "m0/pump is off\n");
    assert_eq!(cluster.cli(1).ok("gpio set m0/fan on"), "m0/fan is on\n");
    assert_eq!(
        remote.ok("gpio set m0/pump off --for 1h"),
        "m0/pump is off for 1h, then stays off\n"
    );
    // The last command is unsafe because the fan would be off after the hour.
    for unsafe_command in ["m0/pump on", "m0/fan off", "m0/fan on --for 1h"] {
        assert_contains(&remote.fails(format!("gpio set {unsafe_command}")), NO_SPACE_ERROR);
    }

    // Stop the outputs' board without causing an election.
    cluster.move_leader_to(1);
    cluster.stop(0);
    assert_eq!(remote.error_code("gpio set m0/heater off"), "board-offline");

    // A full store grants no leases, so after a restart m0 has no lease for its reports. Safe
    // commands need no lease, and still reach it.
    cluster.spawn(0);
    wait_until_caught_up(&cluster, 0);
    wait_for_state(&cluster, "m0/pump", "unknown");
    // A board applies any command for its own devices, because that needs no write to the store.
    local.ok("gpio set m0/pump on");
    assert_contains(&remote.ok("gpio set m0/pump off"), "m0/pump is off");
    assert_eq!(local.ok("gpio get m0/pump"), "off\n");
    // All members must have accepted and rejected the same writes.
    cluster.assert_same_data_at(cluster.wait_for_status(2).revision);

    free_space(&cluster);
    wait_for_state(&cluster, "m0/pump", "off");
    wait_until_caught_up(&cluster, 2);
    assert_eq!(remote.ok("gpio set m0/pump on"), "m0/pump is on\n");
}

#[test]
#[ignore = "slow"]
fn a_put_can_command_only_the_safe_level() {
    let cluster = start_cluster();
    cluster.cli(0).ok("gpio set m0/pump on");
    cluster.cli(0).ok("gpio set m0/fan off");
    wait_for_state(&cluster, "m0/pump", "on");
    wait_for_state(&cluster, "m0/fan", "off");
    fill_store(&cluster);

    // Through etcd's API.
    cluster.client(2).put(b"devices/m0/pump/set", b"off").unwrap();
    wait_for_state(&cluster, "m0/pump", "off");

    // Through the REST API.
    let mut connection = Connection::open(cluster.address(2)).unwrap();
    let mut put = |path: &str, value: &[u8]| connection.send("PUT", path, &[], value).status;
    assert_eq!(put("/kv/devices/m0/fan/set", b"on"), 200);
    wait_for_state(&cluster, "m0/fan", "on");

    // An unsafe level, an unknown device and any other key get the status for a full store.
    assert_eq!(put("/kv/devices/m0/pump/set", b"on"), TOO_MANY_REQUESTS);
    assert_eq!(put("/kv/devices/m0/missing/set", b"off"), TOO_MANY_REQUESTS);
    assert_eq!(put("/kv/devices/m0/pump/label", b"off"), TOO_MANY_REQUESTS);
}

#[test]
#[ignore = "slow"]
fn redundant_commands_cannot_keep_an_output_on() {
    let cluster = start_cluster();
    cluster.cli(0).ok("gpio set m0/pump on");
    wait_for_state(&cluster, "m0/pump", "on");
    fill_store(&cluster);

    // The heater is off already. A long client name makes each of its reports use much space.
    let path = format!("/devices/m0/heater?as={}", "x".repeat(2000));
    let mut connection = Connection::open(cluster.address(2)).unwrap();
    let mut is_published =
        || connection.send("PUT", &path, &[], b"off").ok_json()["shared"] == true;
    assert!((0..2000).any(|_| !is_published()), "m0 still has space for its reports");

    assert_contains(&cluster.cli(2).ok("gpio set m0/pump off"), "m0/pump is off");
}

#[test]
#[ignore = "slow"]
fn redundant_puts_cannot_use_up_the_reserve() {
    let cluster = start_cluster();
    cluster.cli(0).ok("gpio set m0/pump on");
    wait_for_state(&cluster, "m0/pump", "on");
    fill_store(&cluster);

    // The heater is off already. Puts that change nothing have a separate reserve of 64 KiB.
    let mut client = cluster.client(2);
    let padded = format!("off{}", " ".repeat(2000));
    let mut switch_heater_off = || client.put(b"devices/m0/heater/set", padded.as_bytes());
    switch_heater_off().unwrap();
    assert!((1..100).any(|_| switch_heater_off().is_err()));

    // The pump is on, so this put is needed.
    client.put(b"devices/m0/pump/set", b"off").unwrap();
    cluster.cli(0).wait_for("gpio get m0/pump", |state| state == "off\n");
}
