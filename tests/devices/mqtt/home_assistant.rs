//! Tests the config that describes a board's devices to Home Assistant. A board publishes it to the
//! MQTT broker as retained JSON, with one *component* for each control or sensor that Home
//! Assistant shows.
//!
//! A device's state is in the topic `solder/BOARD/DEVICE`, and clients send commands to
//! `solder/BOARD/DEVICE/set`.

use serde_json::json;
use test_support::wait;

use super::mock_broker::MockBroker;
use super::publisher_config;
use crate::devices::fixture::server::{DeviceServer, MIDNIGHT};
use crate::devices::fixture::{restart, start_cluster, wait_for_lines};

/// The rule is a wire that makes GPIO6 follow GPIO5. `off keep` overrides it until the next
/// command, and `auto` ends the override.
#[test]
fn the_auto_button_returns_an_output_to_its_rules() {
    let broker = MockBroker::start();
    let mut cluster = start_cluster(1, &publisher_config(&broker));
    wait_for_lines(&cluster, &["m0"]);
    cluster.cli(0).ok("gpio set m0/GPIO5 m0/GPIO6 on");
    cluster.cli(0).ok("gpio wire m0/GPIO5 m0/GPIO6");

    // Only the output that has a rule gets a button in Home Assistant.
    let components =
        || broker.retained_json("homeassistant/device/solder-m0/config")["components"].clone();
    wait::until("the button appears", || components()["GPIO6-auto"]["payload_press"] == "auto");
    assert_eq!(components()["GPIO6-auto"]["command_topic"], "solder/m0/GPIO6/set");
    assert!(components()["GPIO5-auto"].is_null());

    broker.publish("solder/m0/GPIO6/set", "off keep");
    broker.wait_for_retained("solder/m0/GPIO6", "off");
    let attributes = broker.retained_json("solder/m0/GPIO6/attributes");
    assert_eq!(attributes["decided_by"], "override");
    assert_eq!(attributes["until"], "the next command");

    broker.publish("solder/m0/GPIO6/set", "auto");
    broker.wait_for_retained("solder/m0/GPIO6", "on");

    // A new publisher must not confuse the identifiers of the button and the switch.
    let components_before = components();
    restart(&mut cluster, 0);
    broker.wait_for_retained("solder/bridge", "online");
    assert_eq!(components(), components_before);
}

#[test]
#[ignore = "slow"]
fn home_assistant_gets_device_classes_and_an_area() {
    const DEVICES: &str = "
        [devices]
        lamp = { pwm = 'pwmchip0:0', class = 'Light' }
        fan = { line = 'GPIO2', direction = 'output', class = 'fan' }
        plain = { line = 'GPIO3', direction = 'output' }
        gate = { line = 'GPIO4', class = 'garage door' }
        air = { sensor = 'bme280/temperature' }
        damp = { sensor = 'bme280/humidity' }
        tank = { sensor = '/none', unit = 'L' }
        water = { line = 'GPIO5', counter = true, unit = 'L' }
        gas = { line = 'GPIO6', counter = true, unit = 'm³', class = 'gas' }
    ";
    const TOPIC: &str = "homeassistant/device/solder-hall/config";
    let broker = MockBroker::start();
    let config = format!("mqtt = '{}'\n{DEVICES}", broker.url());
    let board = DeviceServer::start("hall", &config, MIDNIGHT);

    for (name, room) in [("lamp", "Hall"), ("fan", "Attic"), ("gate", "Hall")] {
        let label = json!({"name": format!("{name}!"), "room": room});
        board.cli.ok(["put", &format!("devices/hall/{name}/label"), &label.to_string()]);
    }
    wait::until("the config has the last label", || broker.retained(TOPIC).contains("gate!"));

    // The board's area is the most common room of its devices.
    let config = broker.retained_json(TOPIC);
    assert_eq!(config["device"]["suggested_area"], "Hall");
    // Home Assistant's platform and device class follow from `class`, or else from what a sensor
    // measures. A counter in liters is taken for water, but a plain sensor in liters is not.
    for (name, platform, device_class, state_class) in [
        ("lamp", "light", None, None),
        ("fan", "fan", None, None),
        ("plain", "switch", None, None),
        ("gate", "binary_sensor", Some("garage_door"), None),
        ("air", "sensor", Some("temperature"), Some("measurement")),
        ("damp", "sensor", Some("humidity"), Some("measurement")),
        ("tank", "sensor", None, Some("measurement")),
        ("water", "sensor", Some("water"), Some("total_increasing")),
        ("gas", "sensor", Some("gas"), Some("total_increasing")),
    ] {
        let component = &config["components"][name];
        assert_eq!(component["unique_id"], format!("solder-hall-{name}"));
        assert_eq!(component["platform"], platform, "{name}");
        assert_eq!(component["device_class"].as_str(), device_class, "{name}");
        assert_eq!(component["state_class"].as_str(), state_class, "{name}");
    }

    // Home Assistant converts a brightness to a number unless it is empty. Its templates are Jinja,
    // like those of `solder render`.
    let template = config["components"]["lamp"]["brightness_value_template"].as_str().unwrap();
    let path = board.server.path("brightness.j2");
    for (payload, expected) in [("39.6", "[40]"), ("unknown", "[]"), ("", "[]")] {
        std::fs::write(&path, format!("{{% set value = '{payload}' %}}[{template}]")).unwrap();
        assert_eq!(board.cli.ok(["render", path.to_str().unwrap(), "-"]), expected);
    }
}
