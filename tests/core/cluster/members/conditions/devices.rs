//! Conditions for devices (GPIO lines and sensors), and for the connection to an MQTT broker.
//!
//! A *condition* is a problem that `solder status` reports. Each test starts the members `m0` to
//! `m2`, with `m1` as the leader. It causes a fault, waits until `m0` reports the expected
//! condition, and then repairs the fault.

use std::fs;

use test_support::server::free_address;
use test_support::{Cli, require};

use super::{ConditionFixture, Expected};

#[test]
#[ignore = "needs mosquitto"]
fn reports_an_unreachable_mqtt_broker() {
    require::programs(&["mosquitto"]);
    let expected = Expected { code: "mqtt-not-running", subject: "m2" };
    let mut fixture = ConditionFixture::start(expected);
    let broker_address = free_address();

    fixture.restart_with_config("m2", &format!("mqtt = 'mqtt://{broker_address}'"));
    fixture.wait_until_in_status_and_metrics();

    let dir = fixture.cluster.dir("m2");
    let listener = format!("listener {} {}", broker_address.port(), broker_address.ip());
    fs::write(dir.join("broker.conf"), format!("{listener}\nallow_anonymous true\n")).unwrap();
    let _broker = Cli::new().program("mosquitto").current_dir(dir).spawn("-c broker.conf");
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn reports_an_oversized_key_of_a_device() {
    let expected = Expected { code: "key-invalid", subject: "m2/lamp" };
    let mut fixture = ConditionFixture::start(expected);

    fixture.cluster.put("m0", "devices/m2/lamp/label", &"v".repeat(100_000));
    let lamp = "[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'";
    fixture.restart_with_config("m2", &format!("gpio = 'simulated'\n{lamp}"));
    fixture.wait_until_in_status_and_metrics();

    fixture.cluster.cli("m0").retry("del devices/m2/lamp/label");
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "slow"]
fn reports_a_missing_sensor() {
    let expected = Expected { code: "device-failed", subject: "m2/temp" };
    let mut fixture = ConditionFixture::start(expected);
    // The sensor reads its value from this file, which does not exist yet.
    let sensor_file = fixture.cluster.dir("m2").join("temp");

    let device = format!("[devices.temp]\nsensor = '{}'\ninterval = '1s'", sensor_file.display());
    fixture.restart_with_config("m2", &format!("gpio = 'simulated'\n{device}"));
    fixture.wait_until_in_status_and_metrics();

    fs::write(sensor_file, "21").unwrap();
    fixture.wait_until_cleared();
}
