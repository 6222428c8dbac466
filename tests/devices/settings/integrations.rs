//! The addresses of the pigpio server and of the MQTT broker. They are only parsed, never used.
//!
//! pigpio is a network protocol for remote control of GPIO pins. It has no authentication, so an
//! address that other machines can reach needs `--pigpio-allow`. `ADDRESS=BOARD` serves the pins of
//! another board.

use solder_device_runtime::mqtt::Tls;
use solder_devices::settings::{DeviceExtras, HasDevices as _};
use test_support::{assert_contains, golden};

use crate::config::{check_config_report, error_for_flags, settings_for_flags};

#[test]
fn parses_pigpio_addresses() {
    for (args, expected) in [
        ("--pigpio 127.0.0.1:8888,127.0.0.1:8889=kitchen", "127.0.0.1:8888 127.0.0.1:8889=kitchen"),
        ("--pigpio localhost", "127.0.0.1:8888"),
        ("--pigpio 8890", "127.0.0.1:8890"),
        ("--pigpio 0.0.0.0:8888 --pigpio-allow 10.0.0.7", "0.0.0.0:8888"),
    ] {
        let settings = settings_for_flags(args);
        assert!(settings.devices().is_some(), "{args} should turn on GPIO");

        let mut listeners = Vec::new();
        for (address, board) in &DeviceExtras::of(&settings).pigpio.listen {
            listeners.push(match board {
                Some(board) => format!("{address}={board}"),
                None => address.to_string(),
            });
        }
        assert_eq!(listeners.join(" "), expected, "{args}");
    }
}

#[test]
fn rejects_invalid_and_unprotected_pigpio_addresses() {
    for args in ["--pigpio here", "--pigpio 0.0.0.0:8888"] {
        golden::assert_message(args, &error_for_flags(args));
    }
}

#[test]
fn parses_the_host_port_and_tls_of_an_mqtt_url() {
    for (args, host, port, tls) in [
        ("--mqtt mqtt://10.0.0.5", "10.0.0.5", 1883, Tls::Off),
        ("--mqtt mqtt://house:se:cr@et@broker.local:1884/", "broker.local", 1884, Tls::Off),
        ("--mqtt mqtt://[fe80::1]", "fe80::1", 1883, Tls::Off),
        ("--mqtt mqtt://house:a/b?c#d@[fe80::1%eth0]:1884", "fe80::1%eth0", 1884, Tls::Off),
        ("--mqtt mqtt://fd00::5:1884", "fd00::5", 1884, Tls::Off),
        ("--mqtt küche.local:1884", "küche.local", 1884, Tls::Off),
        ("--mqtt MQTTS://house:secret@broker.local", "broker.local", 8883, Tls::SystemCas),
        (
            "--mqtt mqtts://[fe80::1]:8884 --mqtt-ca /etc/solder/broker-ca.crt",
            "fe80::1",
            8884,
            Tls::Ca("/etc/solder/broker-ca.crt".into()),
        ),
    ] {
        let broker = DeviceExtras::of(&settings_for_flags(args)).mqtt.clone().unwrap();
        assert_eq!(broker.host, host, "{args}");
        assert_eq!(broker.port, port, "{args}");
        assert_eq!(broker.tls, tls, "{args}");
    }
}

#[test]
fn parses_the_credentials_of_an_mqtt_url() {
    let anonymous =
        DeviceExtras::of(&settings_for_flags("--mqtt mqtt://10.0.0.5")).mqtt.clone().unwrap();
    assert_eq!(anonymous.user, None);

    let settings = settings_for_flags("--mqtt mqtt://house:se:cr@et@broker.local:1884/");
    assert_eq!(
        DeviceExtras::of(&settings).mqtt.clone().unwrap().user,
        Some(("house".into(), "se:cr@et".into()))
    );
}

#[test]
fn the_report_hides_the_mqtt_password() {
    let report = check_config_report("--mqtt mqtt://house:secret@broker");

    assert_contains(&report, "mqtt = \"mqtt://broker:1883\"");
    assert!(!report.contains("secret"), "{report}");
}

#[test]
fn rejects_an_invalid_mqtt_port_without_showing_the_password() {
    for address in ["broker:", "broker:65536", "[fd00::5]1883"] {
        let error = error_for_flags(&format!("--mqtt mqtt://house:secret@{address}"));

        assert_contains(&error, "the port is invalid");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn rejects_invalid_mqtt_urls() {
    // A CA suggests that the user expects TLS, but `mqtt://` would send the password unencrypted.
    for args in ["--mqtt mqtt://broker --mqtt-ca ca.crt", "--mqtt http://broker"] {
        golden::assert_message(args, &error_for_flags(args));
    }
}
