//! Conditions for devices and the MQTT bridge.
//!
//! A *condition* is a problem that a board reports in `solder status`, identified by a code.
//! `ConditionFixture::start(code, subject)` starts the members `m0` to `m2`, with `m1` as the
//! leader, and names the condition that the test is about. `expect_reported` waits until the status
//! and the metrics of `m0` show that condition, and `expect_cleared` waits until they do not.
//!
//! A *device* is a GPIO line or a sensor of a board, controlled through keys under `devices/`. The
//! bridge connects a board to an MQTT broker.

use std::fs;

use test_support::server::free_address;
use test_support::{Cli, skip};

use super::ConditionFixture;

#[test]
fn reports_an_unreachable_mqtt_broker() {
    if !skip::require_programs(&["mosquitto"]) {
        return;
    }
    let Some(mut fixture) = ConditionFixture::start("mqtt-not-running", "m2") else { return };
    let broker_address = free_address();

    fixture.restart_with_config(2, &format!("mqtt = 'mqtt://{broker_address}'"));
    fixture.expect_reported();

    let dir = fixture.cluster.dir(2);
    let listener = format!("listener {} {}", broker_address.port(), broker_address.ip());
    fs::write(dir.join("broker.conf"), format!("{listener}\nallow_anonymous true\n")).unwrap();
    let _broker = Cli::new().program("mosquitto").current_dir(dir).spawn("-c broker.conf");
    fixture.expect_cleared();
}

#[test]
fn reports_device_keys_that_are_too_large_to_load() {
    let Some(mut fixture) = ConditionFixture::start("devices-not-running", "m2") else { return };

    // Together, these 9 MB exceed what a board reads when it starts its devices.
    for number in 0..7 {
        fixture.cluster.put(0, &format!("devices/x/d{number}/set"), &"v".repeat(1_300_000));
    }
    fixture.restart_with_config(2, "gpio = 'simulated'");
    fixture.expect_reported();

    fixture.cluster.cli(0).retry("del --prefix devices/x/");
    fixture.expect_cleared();
}

#[test]
fn reports_a_missing_sensor() {
    let Some(mut fixture) = ConditionFixture::start("device-failed", "m2/temp") else { return };
    // The sensor reads its value from this file, which does not exist yet.
    let sensor_file = fixture.cluster.dir(2).join("temp");

    let device = format!("[devices.temp]\nsensor = '{}'\ninterval = '1s'", sensor_file.display());
    fixture.restart_with_config(2, &format!("gpio = 'simulated'\n{device}"));
    fixture.expect_reported();

    fs::write(sensor_file, "21").unwrap();
    fixture.expect_cleared();
}
