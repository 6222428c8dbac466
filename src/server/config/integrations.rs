//! Parses the pigpio and MQTT settings.

use std::net::IpAddr;

use solder_base::input;
use solder_edge::mqtt::{Broker, Tls};
use solder_edge::pigpio;

use super::error::{ConfigError, ValueError};
use super::reader::SettingsReader;
use super::services::parse_listen_address;

const PIGPIO_PORT: u16 = 8888;
const MQTT_PORT: u16 = 1883;
const MQTTS_PORT: u16 = 8883;

/// Parses the listen addresses and options for pigpiod's protocol.
pub(super) fn pigpio(
    reader: &mut SettingsReader<'_>,
) -> Result<pigpio::PigpioSettings, ConfigError> {
    let mut listen = Vec::new();
    for item in reader.list("pigpio") {
        let (address, board) =
            item.split_once('=').map_or((&*item, None), |(address, board)| (address, Some(board)));
        let invalid =
            || reader.error("pigpio", ValueError::InvalidPigpioAddress { text: item.clone() });
        let address = parse_listen_address(address, PIGPIO_PORT).ok_or_else(invalid)?;
        let board = board.map(|board| input::unquote(board).to_owned());
        listen.push((address, board));
    }
    let mut allow: Vec<IpAddr> = Vec::new();
    for item in reader.list("pigpio-allow") {
        let Ok(address) = item.parse() else {
            return Err(reader.error("pigpio-allow", ValueError::InvalidIpAddress { text: item }));
        };
        allow.push(address);
    }
    let exposed =
        listen.iter().map(|(address, _)| address).find(|address| !address.ip().is_loopback());
    if let Some(address) = exposed.filter(|_| allow.is_empty()) {
        return Err(reader.error("pigpio", ValueError::PigpioExposed { address: *address }));
    }
    // With `keep`, a connection's first write to a line cannot switch it off.
    let ignores_first_off =
        reader.choice("pigpio-first-write", &[("obey", false), ("keep", true)])?;
    Ok(pigpio::PigpioSettings { listen, allow, ignores_first_off })
}

/// `mqtt://user:password@host:1883`, or `mqtts://` for TLS.
pub(super) fn mqtt(reader: &mut SettingsReader<'_>) -> Result<Option<Broker>, ConfigError> {
    let text = reader.text("mqtt");
    let ca = reader.optional_path("mqtt-ca")?;
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = |error: ValueError| reader.error("mqtt", error);
    let (scheme, rest) = text.split_once("://").unwrap_or(("mqtt", &text));
    let tls = match (&*scheme.to_ascii_lowercase(), ca) {
        ("mqtt", None) => Tls::Off,
        ("mqtt", Some(_)) => return Err(reader.error("mqtt-ca", ValueError::MqttCaWithoutTls)),
        ("mqtts", None) => Tls::SystemCas,
        ("mqtts", Some(file)) => Tls::Ca(file),
        _ => return Err(invalid(ValueError::InvalidMqttScheme)),
    };
    let (user, address) =
        rest.rsplit_once('@').map_or((None, rest), |(user, address)| (Some(user), address));
    let user = user.map(|user| user.split_once(':').unwrap_or((user, "")));
    let address = address.trim_end_matches('/');
    let (host, port) = match address.rsplit_once(':') {
        // A colon inside an IPv6 address does not start the port.
        Some((host, port)) if !port.ends_with(']') => {
            (host, port.parse().map_err(|_| invalid(ValueError::InvalidMqttPort))?)
        }
        _ => (address, if tls == Tls::Off { MQTT_PORT } else { MQTTS_PORT }),
    };
    let host = host.trim_matches(['[', ']']).to_owned();
    if host.is_empty() {
        return Err(invalid(ValueError::NoMqttHost));
    }
    let user = user.map(|(name, password)| (name.to_owned(), password.to_owned()));
    let broker = Broker { host, port, user, tls };
    // Reports must not show the password.
    reader.record("mqtt", format!("{broker:?}"));
    Ok(Some(broker))
}
