//! Tests the MQTT bridge against a mock broker.
//!
//! One board of a cluster, the *publisher*, mirrors all devices as retained messages:
//!
//! | Topic | Content |
//! |---|---|
//! | `solder/bridge` | `online` while there is a publisher |
//! | `solder/BOARD/DEVICE` | The device's state |
//! | `solder/BOARD/DEVICE/set` | Commands from clients |
//! | `homeassistant/device/solder-BOARD/config` | The board's devices, for Home Assistant |
//!
//! If another cluster already uses the prefix `solder`, the publisher picks `solder_SUFFIX`.
//!
//! A *retained* message is one that the broker keeps for later subscribers. Every board with the
//! setting `mqtt` can become the publisher, and the others stand by. The boards are `m0`, `m1` and
//! so on. Their lines are simulated, and an unused line becomes a device with its first command.

mod mock_broker;
pub(super) mod packet;

use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::SystemTime;

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use solder_base::tls::{self, Clock};
use tempfile::TempDir;
use test_support::certificates::create_certificates;
use test_support::http::{Connection, RESPONSE_TIMEOUT};
use test_support::program::skip_on_etcd;
use test_support::{Cluster, golden, wait};

use self::mock_broker::MockBroker;
use self::packet::{CONNECT, Login, PUBLISH, Packet};
use super::fixture::server::{DeviceServer, MIDNIGHT};
use super::fixture::{
    cli_for, read_key, restart, restart_with_config, start_cluster, wait_for_lines, wait_for_state,
};
use super::full_store;

/// A board logs these when another board is the publisher, and when it becomes the publisher.
const STANDBY_MARKER: &str = "stands by";
const PUBLISHING_MARKER: &str = "publishing devices to";

fn publisher_config(broker: &MockBroker) -> String {
    format!("gpio = 'simulated'\nmqtt = '{}'\n", broker.url())
}

/// Starts a single board `m0` with these flags, and waits until its lines accept commands.
fn start_board(flags: &[&str]) -> Option<Cluster> {
    if skip_on_etcd() {
        return None;
    }
    let cluster = Cluster::single_member(&[&["--gpio=simulated"], flags].concat());
    wait_for_lines(&cluster, &["m0"]);
    Some(cluster)
}

/// Starts three boards without a publisher. `m1` has the output `GPIO6`, which is off.
fn start_cluster_with_output() -> Option<Cluster> {
    if skip_on_etcd() {
        return None;
    }
    let mut cluster = Cluster::with_voters(3);
    restart_with_config(&mut cluster, 1, "gpio = 'simulated'");
    wait_for_lines(&cluster, &["m1"]);
    cluster.cli(0).ok("gpio set m1/GPIO6 off");
    Some(cluster)
}

/// A full store still accepts a command that switches an output off. In this cluster, `m0` has the
/// pump, and `m1` has the sensor `temp`, whose readings can no longer be stored.
#[test]
fn applies_a_safe_command_while_the_store_is_full() {
    let broker = MockBroker::start();
    let Some(mut cluster) = full_store::start_cluster() else { return };
    cluster.cli(0).ok("gpio set m0/pump on");
    restart_with_config(&mut cluster, 2, &publisher_config(&broker));
    broker.wait_for_retained("solder/m0/pump", "on");

    full_store::fill_store(&cluster);
    broker.wait_for_retained("solder/m1/temp/availability", "offline");

    broker.publish("solder/m0/pump/set", "off");
    broker.wait_for_retained("solder/m0/pump", "off");
}

/// The rule is a wire that makes GPIO6 follow GPIO5. `off keep` overrides it until the next
/// command, and `auto` ends the override.
#[test]
fn the_auto_button_returns_an_output_to_its_rules() {
    let broker = MockBroker::start();
    let Some(mut cluster) = start_cluster(1, &publisher_config(&broker)) else { return };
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

/// Leaves messages about a board `old` and a device `m1/removed` that no longer exist, a wrong
/// state and an old command for `m1/GPIO6`, and the config of another program.
fn publish_stale_messages(broker: &MockBroker) {
    let config = json!({
        "availability": [{"topic": "solder/old/availability"}],
        "components": {"a": {"platform": "switch"}},
    });
    broker.publish_retained("homeassistant/device/solder-old/config", &config.to_string());
    broker.publish_retained("homeassistant/device/other/config", &config.to_string());
    broker.publish_retained("solder/old/a", "on");
    broker.publish_retained("solder/old/a/availability", "online");
    broker.publish_retained("solder/old/availability", "online");
    broker.publish_retained("solder/m1/GPIO6", "on");
    broker.publish_retained("solder/m1/GPIO6/set", "on");
    broker.publish_retained("solder/m1/removed/availability", "online");
}

#[test]
fn corrects_stale_messages_and_publishes_only_real_devices() {
    const M1_CONFIG_TOPIC: &str = "homeassistant/device/solder-m1/config";
    let broker = MockBroker::start();
    publish_stale_messages(&broker);
    let Some(mut cluster) = start_cluster_with_output() else { return };

    restart_with_config(&mut cluster, 0, &publisher_config(&broker));

    broker.wait_for_retained("solder/bridge", "online");
    broker.wait_for_retained("solder/m1/GPIO6", "off");
    broker.wait_for_retained("solder/m1/availability", "online");
    wait::until("the old board is removed", || {
        broker.topics("solder/old").is_empty()
            && broker.topics("homeassistant/device/solder-old").is_empty()
    });
    assert!(broker.topics("solder/m1/removed").is_empty());
    // The config of another program is left alone.
    assert_eq!(broker.topics("homeassistant/device/other").len(), 1);
    let config = broker.retained_json(M1_CONFIG_TOPIC);
    assert_eq!(config["components"]["GPIO6"]["unique_id"], "solder-m1-GPIO6");
    assert_eq!(read_key(&cluster, "devices/m1/GPIO6"), "off", "a retained command is ignored");

    // A client writes keys for devices that no board has.
    let report = r#"{"state":"on","direction":"output","line":"GPIO9","set":0}"#;
    for device in ["m1/ghost", "ghost/lamp"] {
        cluster.put(0, &format!("devices/{device}/info"), report);
        cluster.put(0, &format!("devices/{device}/set"), "on");
    }

    // Once the result of a later command is published, the publisher has seen those keys.
    broker.publish("solder/m1/GPIO6/set", "on");
    wait_for_state(&cluster, "m1/GPIO6", "on");
    broker.wait_for_retained("solder/m1/GPIO6", "on");
    assert!(broker.topics("solder/m1/ghost").is_empty());
    assert!(broker.topics("solder/ghost").is_empty());
    assert!(!broker.retained(M1_CONFIG_TOPIC).contains("ghost"));
}

#[test]
fn a_standby_board_takes_over_when_the_publisher_crashes() {
    let broker = MockBroker::start();
    let Some(mut cluster) = start_cluster_with_output() else { return };
    restart_with_config(&mut cluster, 0, &publisher_config(&broker));
    cluster.cli(0).retry("gpio set m1/GPIO6 on");
    broker.wait_for_retained("solder/m1/GPIO6", "on");

    // Only the publisher may receive commands, or each would be applied twice.
    restart_with_config(&mut cluster, 2, &publisher_config(&broker));
    cluster.wait_for_log(2, STANDBY_MARKER);
    assert_eq!(broker.command_subscriber_count(), 1);

    cluster.kill(0);
    cluster.wait_for_log(2, PUBLISHING_MARKER);
    broker.wait_for_retained("solder/bridge", "online");
    cli_for(&cluster, &[1, 2]).ok("gpio set m1/GPIO6 off");
    broker.wait_for_retained("solder/m1/GPIO6", "off");
}

#[test]
fn a_clone_of_a_running_board_publishes_under_another_prefix() {
    let broker = MockBroker::start();
    let Some(original) = start_board(&["--mqtt", &broker.url()]) else { return };
    original.cli(0).ok("gpio set m0/GPIO6 on");
    broker.wait_for_retained("solder/m0/GPIO6", "on");

    // A cluster claims a prefix by publishing its ID in `solder/cluster`, and stores the ID and the
    // prefix in the key `mqtt/cluster`. Give the clone the original's claim, as a copied SD card
    // would.
    let Some(mut clone) = start_board(&[]) else { return };
    clone.put(0, "mqtt/cluster", &format!("{} solder", broker.retained("solder/cluster")));
    clone.cli(0).ok("gpio set m0/GPIO7 on");
    restart_with_config(&mut clone, 0, &publisher_config(&broker));

    wait::until("the clone publishes", || broker.topics("homeassistant/device/solder_").len() == 1);
    // The original's topics are untouched, although both boards are called `m0`.
    assert_eq!(broker.retained("solder/m0/GPIO6"), "on");
    assert!(broker.topics("solder/m0/GPIO7").is_empty());
}

/// Without a quorum, a board cannot know whether a remote client may still open the door. With
/// `when-cut-off = 'wires-only'`, it then rejects commands from other machines and from MQTT.
#[test]
fn a_wires_only_output_rejects_mqtt_commands_without_a_quorum() {
    let broker = MockBroker::start();
    let lock = "[devices.lock]\nline = 'GPIO6'\nwhen-cut-off = 'Wires-only'\n";
    let Some(mut cluster) = start_cluster(3, &(publisher_config(&broker) + lock)) else { return };
    broker.wait_for_retained("solder/m0/lock", "off");
    broker.publish("solder/m0/lock/set", "on");
    broker.wait_for_retained("solder/m0/lock", "on");

    // A client on the board itself can still send commands.
    cluster.kill(1);
    cluster.kill(2);
    wait::until("the board has no quorum", || {
        let mut connection = Connection::open(cluster.address(0)).unwrap();
        let response = connection.send("PUT", "/devices/m0/lock", &[], b"off");
        let result: Value = serde_json::from_str(response.text()).unwrap_or_default();
        // `shared` is false if the board has applied the command, but the cluster lacks it.
        result["shared"] == false && result["quorum"] == false
    });
    broker.wait_for_retained("solder/m0/lock", "off");

    // MQTT has no responses, so the board logs the rejection, with the setting's name.
    broker.publish("solder/m0/lock/set", "on");
    cluster.wait_for_log(0, "`when-cut-off`");
    assert_eq!(broker.retained("solder/m0/lock"), "off");

    golden::assert_message("local command", &cluster.cli(0).ok("gpio set m0/lock on"));
    broker.wait_for_retained("solder/m0/lock", "on");
}

/// Returns the `PREFIX/bridge` topic of each publisher that is online.
fn online_bridges(broker: &MockBroker) -> Vec<String> {
    let mut topics = broker.topics("");
    topics.retain(|topic| topic.ends_with("/bridge") && broker.retained(topic) == "online");
    topics
}

#[test]
fn clusters_that_share_a_broker_use_different_topics() {
    // The password needs percent-encoding in the URL.
    let broker = MockBroker::start();
    broker.require_password("50% off");
    let flag = format!("--mqtt=mqtt://house:50%25%20off@{}", broker.address);

    let Some(first) = start_board(&[&flag]) else { return };
    let Some(second) = start_board(&[&flag]) else { return };
    wait::until("both clusters publish", || online_bridges(&broker).len() == 2);
    first.cli(0).ok("gpio set m0/GPIO6 on");
    second.cli(0).ok("gpio set m0/GPIO6 on");

    let bridges = online_bridges(&broker);
    assert!(bridges.contains(&"solder/bridge".to_owned()), "{bridges:?}");
    wait::until("each cluster has its own Home Assistant config", || {
        broker.topics("homeassistant/device/solder-").len() == 1
            && broker.topics("homeassistant/device/solder_").len() == 1
    });
    let client_ids = broker.publisher_ids();
    // The clusters need different client IDs, or the broker would disconnect one for the other.
    assert!(client_ids.len() >= 2, "{client_ids:?}");
}

/// Creates a new CA and a certificate in `dir`, and returns a TLS config with that certificate.
fn create_tls_config(dir: &Path) -> Arc<ServerConfig> {
    create_certificates(dir, vec!["127.0.0.1".to_owned()]);
    let settings = tls::ServerTlsSettings {
        chain: tls::read_certificates(&dir.join("cert.pem")).unwrap(),
        key: tls::read_private_key(&dir.join("key.pem")).unwrap(),
        client_authorities: Vec::new(),
        policy: Default::default(),
    };
    settings.config(Clock(SystemTime::now)).unwrap()
}

/// Acts as a TLS broker, and returns when a board has logged in and announced that it is online.
fn serve_tls_until_online(listener: &TcpListener, config: &Arc<ServerConfig>) {
    // The board connects once to look for another publisher, and then again to publish.
    for socket in listener.incoming().take(2).flatten() {
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), socket);

        while let Ok(packet) = Packet::read(&mut stream) {
            if let Some(response) = packet.acknowledgement() {
                stream.write_all(&response.encode()).unwrap();
            }
            if packet.kind == CONNECT {
                let login = Login::parse(&packet);
                assert_eq!(login.user.as_deref(), Some("house"));
                assert_eq!(login.password.as_deref(), Some("secret"));
            } else if packet.kind == PUBLISH {
                let message = packet.message();
                if message.topic == "solder/bridge" && message.payload == "online" {
                    return;
                }
            }
        }
    }
    panic!("the board has not published");
}

#[test]
fn publishes_over_tls_with_a_custom_ca() {
    let dir = TempDir::new().unwrap();
    let config = create_tls_config(dir.path());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url_flag = format!("--mqtt=mqtts://house:secret@{}", listener.local_addr().unwrap());
    let ca_flag = format!("--mqtt-ca={}", dir.path().join("trusted-ca.pem").display());
    let broker = thread::spawn(move || serve_tls_until_online(&listener, &config));

    let Some(_cluster) = start_board(&[&url_flag, &ca_flag]) else { return };

    broker.join().unwrap();
}

#[test]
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
    let Some(board) = DeviceServer::start("hall", &config, MIDNIGHT) else { return };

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
}
