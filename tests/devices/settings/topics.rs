//! The settings of virtual devices that read an MQTT topic.

use std::time::Duration;

use solder_device_runtime::DeviceConfig;
use solder_device_runtime::mqtt::MqttInputKind;
use solder_devices::settings::{DeviceExtras, HasDevices as _};
use test_support::golden;

use crate::config::ConfigFile;

fn device_file(settings: &str) -> ConfigFile {
    ConfigFile::new(format!(
        "mqtt = 'mqtt://broker'\n[devices.x]\n{}",
        settings.replace("; ", "\n")
    ))
}

fn device(settings: &str) -> DeviceConfig {
    let file = device_file(&format!("virtual = true; {settings}"));
    file.settings().devices().cloned().unwrap().devices.remove("x").unwrap()
}

#[test]
fn parses_a_switch_and_a_number() {
    let door = device("topic = 'z/front door'; field = contact; active-low = true; class = door");
    assert_eq!(door.line, "mqtt z/front door contact");
    assert_eq!(door.mqtt_input().unwrap().kind, MqttInputKind::Switch { max_age: None });
    assert!(door.is_active_low && !door.is_output());

    let motion = device("topic = 'solder-station/motion'; max-age = '1h'; direction = input");
    let max_age = Some(Duration::from_secs(3600));
    assert_eq!(motion.mqtt_input().unwrap().kind, MqttInputKind::Switch { max_age });

    let damp = device("topic = t; min = 0; max = 100; max-age = 1h; unit = '%'; class = humidity");
    assert_eq!(damp.unit(), "%");
    assert_eq!(damp.spec().topic.unwrap().max_age, max_age);
}

#[test]
fn a_topic_needs_a_broker_and_a_virtual_device() {
    let file = ConfigFile::new("[devices.x]\nvirtual = true\ntopic = 't'\n");
    golden::assert_message("no broker", &file.error());

    for settings in ["topic = t", "line = GPIO1; field = f"] {
        golden::assert_message(settings, &device_file(settings).error());
    }
}

#[test]
fn rejects_invalid_settings_of_a_topic() {
    for settings in [
        "field = f",
        "active-low = true",
        "topic = ''",
        "topic = 'tele/+/SENSOR'",
        "topic = 'zigbee2mqtt/#'",
        r#"topic = "a\u0000b""#,
        "topic = 'solder/hall/x'",
        "topic = 'solder-1a2b/hall/x/set'",
        "topic = t; field = ''",
        "availability = t",
        "topic = t; availability = 'tele/+/LWT'",
        "topic = t; where = id",
        "topic = t; where = 'id!=5'",
        "topic = t; scale = 2",
        "topic = t; max-age = 0",
        "topic = t; direction = output",
        "topic = t; alert = true",
        "topic = t; initial = on",
        "topic = t; unit = '%'; max-age = 1h",
        "topic = t; min = 0; max = 9",
        "topic = t; min = 0; max = 9; max-age = 1h; active-low = true",
    ] {
        let file = device_file(&format!("virtual = true; {settings}"));
        golden::assert_message(settings, &file.error());
    }

    let file = device_file(&format!("virtual = true; topic = {}", "t".repeat(257)));
    golden::assert_message("long topic", &file.error());
}

#[test]
fn a_topic_is_used_as_it_is_written() {
    let file =
        device_file(r#"virtual = true; topic = "z/door "; availability = "'a'"; where = 'id = 7'"#);
    let settings = file.settings();
    let door = &settings.devices().cloned().unwrap().devices["x"];

    assert_eq!(door.line, "mqtt z/door  where id=7");
    assert_eq!(door.mqtt_input().unwrap().availability.as_deref(), Some("'a'"));
    assert_eq!(settings.warnings.len(), 2, "{:?}", settings.warnings);
}

/// Version 0.5 has accepted such a field, so it must not keep the server from starting.
#[test]
fn a_field_of_another_tool_is_a_mistake_with_the_right_spelling() {
    for (setting, fix) in [
        ("field = '$.ENERGY.Power[1]'", r#"write field = "ENERGY.Power.1""#),
        ("where = 'DS18B20#Id=0A'", r#"write where = "DS18B20.Id=0A""#),
    ] {
        let settings = device_file(&format!("virtual = true; topic = t; {setting}")).settings();
        assert_eq!(DeviceExtras::of(&settings).mistakes[0].fix, fix);
    }
}
