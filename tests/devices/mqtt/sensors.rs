//! Tests devices that read MQTT topics. The payloads have the formats that Zigbee2MQTT, Tasmota and
//! ESPHome document.

use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use test_support::http::Connection;
use test_support::{Cluster, assert_contains, require, wait};

use super::mock_broker::MockBroker;
use super::{PUBLISHING_MARKER, STANDBY_MARKER};
use crate::devices::fixture::reload::ReloadFixture;
use crate::devices::fixture::{
    read_key, restart, restart_with_config, start_cluster, wait_for_state,
};
use crate::devices::views::mosquitto::{self, Mosquitto};

const ROOM: &str = "zigbee2mqtt/living room";
const DOOR: &str = "zigbee2mqtt/door";
const TASMOTA: &str = "tele/tasmota_C126AC/SENSOR";
const ESPHOME_LEVEL: &str = "cellar/sensor/tank_level/state";
const ESPHOME_MOTION: &str = "cellar/binary_sensor/motion/state";
const STATUS: &str = "cellar/status";

const OPEN: &str = r#"{"battery":100,"contact":false,"linkquality":128}"#;
const CLOSED: &str = r#"{"battery":100,"contact":true,"linkquality":128}"#;

fn number(name: &str, topic: &str, field: &str) -> String {
    switch(name, topic, field) + "min = -40\nmax = 100\nmax-age = '1h'\n"
}

fn switch(name: &str, topic: &str, field: &str) -> String {
    let field = if field.is_empty() { String::new() } else { format!("field = '{field}'\n") };
    format!("[devices.{name}]\nvirtual = true\ntopic = '{topic}'\n{field}")
}

fn availability(topic: &str) -> String {
    format!("availability = '{topic}'\n")
}

fn door(name: &str) -> String {
    switch(name, DOOR, "contact") + "active-low = true\nclass = 'door'\n"
}

/// Returns the config of a board with these devices, and the outputs `heater` and `lamp`.
fn config(broker: &str, devices: &[String]) -> String {
    let outputs = "[devices.heater]\nvirtual = true\n[devices.lamp]\nvirtual = true\n";
    format!("gpio = 'simulated'\nmqtt = '{broker}'\n{outputs}{}", devices.concat())
}

fn start_mosquitto() -> (Mosquitto, String) {
    if mosquitto::find_program().is_none() {
        require::missing_software("the program mosquitto");
    }
    let broker = Mosquitto::start();
    let url = format!("mqtt://{}", broker.address);
    (broker, url)
}

/// Returns a device as `m0` sees it, which needs no quorum.
fn device(cluster: &Cluster, name: &str) -> Value {
    let mut connection = Connection::open(cluster.address(0)).unwrap();
    let response = connection.send("GET", "/devices?local", &[], b"");
    let mut body: Value = serde_json::from_str(response.text()).unwrap_or_default();
    body["devices"][format!("m0/{name}")].take()
}

#[track_caller]
fn wait_for(cluster: &Cluster, name: &str, state: &str, reason: &str) {
    wait::until_ok(wait::TIMEOUT, || {
        let device = device(cluster, name);
        let has_reason = device["reason"].as_str().unwrap_or_default().contains(reason);
        if device["state"] == state && has_reason { Ok(()) } else { Err(device) }
    });
}

#[track_caller]
fn wait_for_value(cluster: &Cluster, name: &str, state: &str) {
    wait_for(cluster, name, state, "");
}

#[track_caller]
fn wait_for_error(cluster: &Cluster, name: &str, reason: &str) {
    wait_for(cluster, name, "unknown", reason);
}

#[track_caller]
fn wait_until_subscribed(cluster: &Cluster, name: &str) {
    wait_for_error(cluster, name, "waiting for a message on");
}

#[test]
fn rules_follow_a_number_and_a_switch_that_no_command_can_set() {
    let broker = MockBroker::start();
    broker.publish_retained(ROOM, r#"{"temperature":5}"#);
    let devices = [number("temp", ROOM, "temperature"), door("door")];
    let cluster = start_cluster(1, &config(&broker.url(), &devices));
    let cli = cluster.cli(0);

    wait_for_error(&cluster, "temp", "The retained message was ignored");
    wait::until("the status has a fix", || cli.run("status").stdout.contains("`topic`"));
    cli.retry("gpio rule m0/heater cold --while 'm0/temp below 20' --while 'm0/door off'");

    broker.publish(ROOM, r#"{"temperature":18.5,"humidity":44.72}"#);
    broker.publish(DOOR, CLOSED);
    wait_for_state(&cluster, "m0/heater", "on");
    broker.publish(DOOR, OPEN);
    wait_for_state(&cluster, "m0/door", "on");
    wait_for_value(&cluster, "heater", "off");

    assert_eq!(read_key(&cluster, "devices/m0/temp/set"), "");
    assert_contains(&cli.fails("gpio set m0/temp 30"), ROOM);
    assert_contains(&cli.fails("gpio set m0/door off"), DOOR);
    cli.fails("gpio rule m0/door never --while 'm0/lamp on'");

    cluster.put(0, "devices/m0/temp/set", "30");
    wait_for(&cluster, "temp", "18.5", ROOM);
}

#[test]
fn a_limit_that_cannot_notice_a_dead_sender_is_rejected_or_trips() {
    const PROBLEM: &str = "a limit cannot rely on m0/door";
    let broker = MockBroker::start();
    let board = ReloadFixture::start(&config(&broker.url(), &[door("door")]));
    let cli = &board.cli;
    wait_for_error(&board.cluster, "door", "the broker's ACL");
    broker.publish(DOOR, CLOSED);

    cli.retry("gpio rule m0/lamp closed --while 'm0/door off'");
    wait_for_state(&board.cluster, "m0/lamp", "on");
    for condition in ["m0/door off", "m0/lamp on"] {
        assert_contains(&cli.fails(format!("gpio limit m0/heater --while '{condition}'")), PROBLEM);
    }

    board.cluster.put(0, "devices/m0/heater/limit", "while m0/lamp on");
    let status = || cli.run("status").stdout;
    wait::until("the status has the fix", || status().contains("gpio edit door"));
    wait::until("the limit has tripped", || {
        cli.run("gpio why m0/heater").stdout.contains("`availability`")
    });
    assert_contains(&cli.fails("gpio set m0/heater on"), "`availability`");

    board.reload(&config(&broker.url(), &[door("door") + "max-age = '1h'\n"]));
    wait::until("the heater may be on", || {
        broker.publish(DOOR, CLOSED);
        cli.run("gpio set m0/heater on").stderr.is_empty()
    });
    wait::until("the problem has ended", || !status().contains(PROBLEM));
}

#[test]
#[ignore = "needs mosquitto"]
fn devices_have_values_only_while_their_sender_is_online() {
    let (mut broker, url) = start_mosquitto();
    let devices = [
        number("level", ESPHOME_LEVEL, "") + &availability(STATUS),
        switch("motion", ESPHOME_MOTION, "") + &availability(STATUS) + "active-low = true\n",
    ];
    broker.publish_retained(ESPHOME_LEVEL, "63").unwrap();
    broker.publish_retained(ESPHOME_MOTION, "OFF").unwrap();
    let mut cluster = start_cluster(1, &config(&url, &devices));
    wait_for_error(&cluster, "motion", "waiting for `online` on cellar/status");

    broker.publish_retained(STATUS, "online").unwrap();
    wait_for_value(&cluster, "motion", "on");
    restart(&mut cluster, 0);
    wait_for_value(&cluster, "motion", "on");
    wait_until_subscribed(&cluster, "level");
    assert!(!device(&cluster, "level").to_string().contains("ACL"));

    broker.publish_retained(ESPHOME_LEVEL, "64").unwrap();
    wait_for_value(&cluster, "level", "64");
    broker.publish_retained(STATUS, "offline").unwrap();
    broker.publish_retained(ESPHOME_LEVEL, "65").unwrap();
    wait_for_error(&cluster, "level", "the sender is offline");

    broker.restart();
    restart(&mut cluster, 0);
    for name in ["level", "motion"] {
        wait_for_error(&cluster, name, "the sender is offline");
    }
}

#[test]
#[ignore = "slow"]
fn a_sensor_of_zigbee2mqtt_is_offline_while_zigbee2mqtt_is() {
    let broker = MockBroker::start();
    let topic = format!("{DOOR}/availability");
    broker.publish_retained(&topic, r#"{"state":"online"}"#);
    broker.publish_retained(DOOR, OPEN);
    let cluster = start_cluster(1, &config(&broker.url(), &[door("door") + &availability(&topic)]));

    wait_for_value(&cluster, "door", "on");
    cluster.wait_for_log(0, "zigbee2mqtt/bridge/state has no message");

    broker.publish_retained("zigbee2mqtt/bridge/state", r#"{"state":"offline"}"#);
    wait_for_error(&cluster, "door", "offline, according to zigbee2mqtt/bridge/state");
}

#[test]
#[ignore = "slow"]
fn a_retained_state_neither_replaces_a_newer_one_nor_outlasts_max_age() {
    let broker = MockBroker::start();
    broker.publish_retained(STATUS, "online");
    broker.publish_retained(DOOR, CLOSED);
    broker.publish_retained(ESPHOME_MOTION, "ON");
    let mut devices = vec![
        door("door") + &availability(STATUS),
        switch("motion", ESPHOME_MOTION, "") + &availability(STATUS) + "max-age = '6s'\n",
    ];
    let board = ReloadFixture::start(&config(&broker.url(), &devices));
    wait_for_value(&board.cluster, "door", "off");
    broker.publish(DOOR, OPEN);
    wait_for_value(&board.cluster, "door", "on");
    wait_for_error(&board.cluster, "motion", "max-age");

    // The reload subscribes to all topics again.
    devices.push(door("copy") + &availability(STATUS) + "max-age = '1h'\n");
    board.reload(&config(&broker.url(), &devices));
    wait_for_value(&board.cluster, "copy", "off");

    assert_eq!(device(&board.cluster, "door")["state"], "on");
    assert_eq!(device(&board.cluster, "motion")["state"], "unknown");
}

#[test]
fn a_silent_sensor_fails_only_after_its_max_age() {
    let broker = MockBroker::start();
    let devices = [number("temp", ROOM, "temperature"), door("door") + "max-age = '1s'\n"];
    let cluster = start_cluster(1, &config(&broker.url(), &devices));
    let cli = cluster.cli(0);

    wait_until_subscribed(&cluster, "temp");
    let status = wait::until_ok(wait::TIMEOUT, || {
        let status = cli.run("status").stdout;
        let has_failed = status.contains("[device-failed] m0/door: no value for 1s");
        if has_failed { Ok(status) } else { Err(status) }
    });
    assert_contains(&status, "1 failed, 1 waiting for a value");
    assert!(!status.contains("m0/temp"), "{status}");

    broker.publish(ROOM, r#"{"temperature":18.5}"#);
    wait_for_value(&cluster, "temp", "18.5");
    assert_eq!(device(&cluster, "temp")["awaits_value"], Value::Null);
}

#[test]
#[ignore = "needs mosquitto"]
fn reads_the_payloads_of_zigbee2mqtt_tasmota_and_esphome() {
    let (broker, url) = start_mosquitto();
    let devices = [
        number("room", ROOM, "temperature"),
        door("door"),
        number("pool", TASMOTA, "DS18B20-2.Temperature"),
        number("power", TASMOTA, "ENERGY.Power.1"),
        number("dust", TASMOTA, "SDS0X1.PM2.5"),
        number("attic", TASMOTA, "ZbReceived.0xB2A2.Temperature"),
        switch("plug", "stat/tasmota_C126AC/POWER", ""),
        number("level", ESPHOME_LEVEL, ""),
        switch("motion", ESPHOME_MOTION, ""),
    ];
    let cluster = start_cluster(1, &config(&url, &devices));
    wait_until_subscribed(&cluster, "room");

    let telemetry = r#"{"Time":"2026-01-05T12:00:00","DS18B20-1":{"Id":"01144A0CB2AA",
        "Temperature":25.8},"DS18B20-2":{"Id":"01144A0CB2AB","Temperature":24.7},
        "ENERGY":{"Total":3.185,"Power":[0,42]},"SDS0X1":{"PM2.5":7.1,"PM10":9},"TempUnit":"C"}"#;
    broker.publish(TASMOTA, telemetry).unwrap();
    wait_for_error(&cluster, "attic", r#""DS18B20-1.Temperature""#);

    let zigbee = r#"{"ZbReceived":{"0xB2A2":{"Device":"0xB2A2","Temperature":-2.14}}}"#;
    broker.publish(TASMOTA, zigbee).unwrap();
    broker.publish("stat/tasmota_C126AC/POWER", "OFF").unwrap();
    broker.publish(ROOM, r#"{"humidity":44.72,"temperature":27.34}"#).unwrap();
    broker.publish(DOOR, CLOSED).unwrap();
    broker.publish_retained(ESPHOME_LEVEL, "63.0").unwrap();
    broker.publish_retained(ESPHOME_MOTION, "ON").unwrap();

    for (name, state) in [
        ("motion", "on"),
        ("level", "63"),
        ("door", "off"),
        ("room", "27.34"),
        ("plug", "off"),
        ("attic", "-2.14"),
        ("dust", "7.1"),
        ("power", "42"),
        ("pool", "24.7"),
    ] {
        wait_for_state(&cluster, &format!("m0/{name}"), state);
    }
}

#[test]
#[ignore = "needs mosquitto"]
fn a_bad_payload_makes_only_its_device_unknown() {
    let (broker, url) = start_mosquitto();
    let devices = [
        number("temp", ROOM, "temperature"),
        number("damp", ROOM, "humidity"),
        number("level", ESPHOME_LEVEL, ""),
        door("door"),
    ];
    let cluster = start_cluster(1, &config(&url, &devices));
    wait_until_subscribed(&cluster, "door");
    broker.publish(DOOR, OPEN).unwrap();

    for (value, cause) in [("null", "null"), ("127.9", "from -40 to 100"), ("true", "not a number")]
    {
        broker.publish(ROOM, r#"{"temperature":20,"humidity":50}"#).unwrap();
        wait_for_value(&cluster, "temp", "20");
        broker.publish(ROOM, &format!(r#"{{"temperature":{value},"humidity":51}}"#)).unwrap();
        wait_for_error(&cluster, "temp", cause);
        wait_for_value(&cluster, "damp", "51");
    }

    let huge = vec![b'1'; 3 << 20];
    let payloads =
        [(&b"nan"[..], "not a number"), (b"\xff", "not a number"), (&huge, "larger than")];
    for (payload, cause) in payloads {
        broker.publish(ESPHOME_LEVEL, "63").unwrap();
        wait_for_value(&cluster, "level", "63");
        broker.publish_bytes(ESPHOME_LEVEL, payload).unwrap();
        wait_for_error(&cluster, "level", cause);
    }

    // The switch would be unknown after a reconnection.
    broker.publish(ESPHOME_LEVEL, "64").unwrap();
    wait_for_value(&cluster, "level", "64");
    assert_eq!(device(&cluster, "door")["state"], "on");
}

#[test]
#[ignore = "needs mosquitto"]
fn retained_messages_do_not_count_after_a_restart_of_the_broker_or_the_board() {
    let (mut broker, url) = start_mosquitto();
    let devices = [number("level", ESPHOME_LEVEL, ""), switch("motion", ESPHOME_MOTION, "")];
    let mut cluster = start_cluster(1, &config(&url, &devices));
    wait_until_subscribed(&cluster, "motion");
    cluster.cli(0).retry("gpio wire m0/motion m0/lamp --if-unknown off");

    broker.publish_retained(ESPHOME_LEVEL, "63").unwrap();
    broker.publish_retained(ESPHOME_MOTION, "ON").unwrap();
    wait_for_value(&cluster, "lamp", "on");

    broker.restart();
    wait_for_error(&cluster, "motion", "The retained message was ignored");
    wait::until("the lamp is not on", || device(&cluster, "lamp")["state"] != "on");
    assert_eq!(device(&cluster, "level")["state"], "63", "a number lasts for its max-age");

    broker.publish_retained(ESPHOME_MOTION, "ON").unwrap();
    wait_for_value(&cluster, "lamp", "on");

    restart(&mut cluster, 0);
    wait_for_error(&cluster, "level", "The retained message was ignored");
    wait_for_error(&cluster, "motion", "The retained message was ignored");
}

#[test]
#[ignore = "needs mosquitto"]
fn a_switch_is_unknown_while_the_broker_hangs() {
    let (broker, url) = start_mosquitto();
    let cluster = start_cluster(1, &config(&url, &[door("door")]));
    wait_until_subscribed(&cluster, "door");
    broker.publish(DOOR, OPEN).unwrap();
    wait_for_value(&cluster, "door", "on");

    broker.signal(Signal::STOP);
    wait_for_error(&cluster, "door", "no connection to");

    broker.signal(Signal::CONT);
    wait_until_subscribed(&cluster, "door");
}

#[test]
#[ignore = "slow"]
fn neither_a_partial_nor_a_buffered_message_renews_a_value() {
    let broker = MockBroker::start();
    let devices = [
        number("temp", ROOM, "temperature").replace("1h", "2s"),
        door("door") + "max-age = '2s'\n",
    ];
    let cluster = start_cluster(1, &config(&broker.url(), &devices));
    wait_until_subscribed(&cluster, "door");

    broker.publish(DOOR, OPEN);
    broker.publish(ROOM, r#"{"temperature":20}"#);
    wait_for_value(&cluster, "door", "on");
    wait::until("the number expires", || {
        broker.publish(ROOM, r#"{"humidity":50}"#);
        device(&cluster, "temp")["reason"].as_str().is_some_and(|it| it.contains("max-age"))
    });
    wait_for_error(&cluster, "door", "max-age");

    // The message must wait for longer than `max-age` plus the time between two pings.
    cluster.pause(0);
    broker.publish(ROOM, r#"{"temperature":21}"#);
    thread::sleep(Duration::from_millis(4500));
    cluster.resume(0);
    wait_for_error(&cluster, "temp", "arrived too late");
}

#[test]
#[ignore = "slow"]
fn a_short_press_counts_during_a_flood_and_without_a_quorum() {
    let broker = MockBroker::start();
    let devices = [number("level", ESPHOME_LEVEL, ""), switch("motion", ESPHOME_MOTION, "")];
    let mut cluster = start_cluster(2, &config(&broker.url(), &devices));
    wait_until_subscribed(&cluster, "motion");
    broker.publish(ESPHOME_MOTION, "OFF");
    cluster.cli(0).retry("gpio rule m0/lamp seen --while 'm0/motion on within 1h'");
    wait::until("the board has the rule", || !device(&cluster, "lamp")["control"].is_null());
    cluster.kill(1);

    for count in 0..20_000 {
        broker.publish(ESPHOME_LEVEL, &(count % 50).to_string());
        if count == 10_000 {
            broker.publish(ESPHOME_MOTION, "ON");
            broker.publish(ESPHOME_MOTION, "OFF");
        }
    }
    broker.publish(ESPHOME_LEVEL, "99");

    wait_for_value(&cluster, "level", "99");
    wait_for_value(&cluster, "motion", "off");
    wait_for_value(&cluster, "lamp", "on");
}

#[test]
#[ignore = "slow"]
fn a_reload_changes_subscriptions_without_interrupting_other_devices() {
    let broker = MockBroker::start();
    let url = broker.url();
    let board = ReloadFixture::start(&config(&url, &[]));
    let cluster = &board.cluster;

    board.reload(&config(&url, &[door("door")]));
    wait_until_subscribed(cluster, "door");
    board.cli.retry("gpio wire m0/door m0/lamp --if-unknown off");
    broker.publish(DOOR, OPEN);
    wait_for_value(cluster, "lamp", "on");

    board.reload(&config(&url, &[door("door"), number("temp", ROOM, "temperature")]));
    wait_until_subscribed(cluster, "temp");
    assert_eq!(device(cluster, "door")["state"], "on");

    // The topic and the field identify a renamed device, so it keeps its wire.
    board.reload(&config(&url, &[door("entrance")]));
    wait_until_subscribed(cluster, "entrance");
    wait::until("the lamp is not on", || device(cluster, "lamp")["state"] != "on");
    wait::until("the board has unsubscribed", || broker.subscriber_count(ROOM) == 0);
    broker.publish(DOOR, OPEN);
    wait_for_value(cluster, "lamp", "on");

    let other = MockBroker::start();
    board.reload(&config(&other.url(), &[door("entrance")]));
    wait_until_subscribed(cluster, "entrance");
    other.publish(DOOR, CLOSED);
    wait_for_value(cluster, "entrance", "off");

    board.reload(&config(&other.url(), &[]));
    wait::until("the board has disconnected", || {
        broker.subscriber_count(DOOR) + other.subscriber_count(DOOR) == 0
    });
}

#[test]
#[ignore = "slow"]
fn a_board_that_does_not_publish_reads_its_topic_for_the_rules_of_another_board() {
    let broker = MockBroker::start();
    broker.require_password("s e");
    let url = format!("mqtt://home:s%20e@{}", broker.address);

    let mut cluster = start_cluster(3, "");
    restart_with_config(&mut cluster, 1, &config(&url, &[]));
    cluster.wait_for_log(1, PUBLISHING_MARKER);
    restart_with_config(&mut cluster, 0, &config(&url, &[door("door")]));
    cluster.wait_for_log(0, STANDBY_MARKER);
    wait_until_subscribed(&cluster, "door");

    let cli = cluster.cli(1);
    cli.retry("gpio rule m1/lamp open --while 'm0/door on'");
    broker.publish(DOOR, OPEN);
    wait_for_state(&cluster, "m1/lamp", "on");
    broker.wait_for_retained("solder/m0/door", "on");
    assert_contains(&cli.fails("gpio set m0/door off"), DOOR);

    broker.publish(DOOR, "unavailable");
    wait_for_state(&cluster, "m1/lamp", "unknown");
}
