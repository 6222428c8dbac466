//! Parses the settings through which other programs reach the devices: the listeners for the
//! protocol of pigpiod (a GPIO daemon), and the MQTT broker for Home Assistant.

use std::net::{IpAddr, SocketAddr};

use solder_base::input;
use solder_base::input::url::{UrlParts, split_port};
use solder_config::{ConfigError, SettingsReader, parse_listen_address};
use solder_device_runtime::mqtt::{Broker, Tls};
use solder_device_runtime::pigpio::PigpioSettings;

use super::error::DeviceValueError;

const PIGPIO_PORT: u16 = 8888;
const MQTT_PORT: u16 = 1883;
const MQTTS_PORT: u16 = 8883;

/// Parses the listen addresses and options for pigpiod's protocol.
pub(super) fn pigpio(reader: &mut SettingsReader<'_>) -> Result<PigpioSettings, ConfigError> {
    let mut listen = Vec::new();
    for item in reader.list("pigpio") {
        let Some(listener) = parse_pigpio_listener(&item) else {
            return Err(
                reader.error("pigpio", DeviceValueError::InvalidPigpioAddress { text: item })
            );
        };
        listen.push(listener);
    }

    let mut allow: Vec<IpAddr> = Vec::new();
    for item in reader.list("pigpio-allow") {
        let Ok(address) = item.parse() else {
            return Err(
                reader.error("pigpio-allow", DeviceValueError::InvalidIpAddress { text: item })
            );
        };
        allow.push(address);
    }

    // The protocol has no authentication, so a listener on the network needs a list of clients.
    for &(address, _) in &listen {
        if allow.is_empty() && !address.ip().is_loopback() {
            return Err(reader.error("pigpio", DeviceValueError::PigpioExposed { address }));
        }
    }

    // With `keep`, a connection's first write to a line cannot switch it off.
    let ignores_first_off =
        reader.choice("pigpio-first-write", &[("obey", false), ("keep", true)])?;
    Ok(PigpioSettings { listen, allow, ignores_first_off })
}

/// Parses `ADDRESS`, or `ADDRESS=BOARD` for a listener that serves another board's lines.
fn parse_pigpio_listener(text: &str) -> Option<(SocketAddr, Option<String>)> {
    let (address, board) = match text.split_once('=') {
        Some((address, board)) => (address, Some(input::unquote(board).to_owned())),
        None => (text, None),
    };

    let address = parse_listen_address(address, PIGPIO_PORT)?;
    Some((address, board))
}

/// `mqtt://user:password@host:1883`, or `mqtts://` for TLS.
pub(super) fn mqtt(reader: &mut SettingsReader<'_>) -> Result<Option<Broker>, ConfigError> {
    let text = reader.text("mqtt");
    let ca = reader.optional_path("mqtt-ca")?;
    if text.is_empty() {
        return Ok(None);
    }

    let url = UrlParts::split_without_path(&text);
    let tls = match (url.scheme.as_deref().unwrap_or("mqtt"), ca) {
        ("mqtt", None) => Tls::Off,
        ("mqtt", Some(_)) => {
            return Err(reader.error("mqtt-ca", DeviceValueError::MqttCaWithoutTls));
        }
        ("mqtts", None) => Tls::SystemCas,
        ("mqtts", Some(file)) => Tls::Ca(file),
        _ => return Err(reader.error("mqtt", DeviceValueError::InvalidMqttScheme)),
    };
    let broker = parse_broker(&url, tls).map_err(|error| reader.error("mqtt", error))?;

    reader.record("mqtt", broker.url().to_string());
    Ok(Some(broker))
}

/// Leaves it to the resolver to judge the host, because a wrong broker must not keep the board's
/// devices from running.
fn parse_broker(url: &UrlParts<'_>, tls: Tls) -> Result<Broker, DeviceValueError> {
    let user = url.login().map(|(name, password)| (name.to_owned(), password.into()));

    let (host, port) = split_port(url.address());
    let port = match port {
        Some(port) => port.parse().map_err(|_| DeviceValueError::InvalidMqttPort)?,
        None if tls == Tls::Off => MQTT_PORT,
        None => MQTTS_PORT,
    };

    let host = host.trim_matches(['[', ']']).to_owned();
    if host.is_empty() {
        return Err(DeviceValueError::NoMqttHost);
    }
    Ok(Broker { host, port, user, tls })
}
