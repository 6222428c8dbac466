//! The value stored at `services/<service>/<board>`, which tells clients where a service instance
//! listens.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// A service on one board. Other programs may write such values too, and only need to give an
/// address.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Instance {
    /// The instance's addresses, starting with the one that most machines can reach.
    pub addresses: Vec<IpAddr>,
    /// 0 means no port.
    pub port: u16,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub udp: bool,
    pub healthy: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The relative probability that DNS lists this instance first.
    #[serde(skip_serializing_if = "is_default_weight")]
    pub weight: u16,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// Why the instance is unhealthy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// When the instance became unhealthy, in UTC. Empty if the board does not know the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// The instance has an HTTP check, so a browser can open it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub web: bool,
}

/// Longer values are ignored, because every board holds all instances in memory.
const VALUE_BYTES_MAX: usize = 4096;

pub(super) const DEFAULT_WEIGHT: u16 = 1;

fn is_default_weight(weight: &u16) -> bool {
    *weight == DEFAULT_WEIGHT
}

impl Default for Instance {
    fn default() -> Instance {
        Instance {
            addresses: Vec::new(),
            port: 0,
            udp: false,
            healthy: true,
            tags: Vec::new(),
            weight: DEFAULT_WEIGHT,
            meta: BTreeMap::new(),
            error: String::new(),
            since: String::new(),
            web: false,
        }
    }
}

impl Instance {
    /// Parses JSON, or a plain address such as `10.0.0.7:8080`. Returns `None` for anything else.
    pub fn parse(value: &[u8]) -> Option<Instance> {
        if value.len() > VALUE_BYTES_MAX {
            return None;
        }

        let text = str::from_utf8(value).ok()?.trim();
        if text.starts_with('{') {
            return serde_json::from_str(text).ok();
        }

        let socket = match text.parse::<SocketAddr>() {
            Ok(socket) => socket,
            Err(_) => SocketAddr::new(text.parse().ok()?, 0),
        };
        Some(Instance { addresses: vec![socket.ip()], port: socket.port(), ..Instance::default() })
    }

    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers always serialize")
    }

    /// The instance's primary socket address, which most machines can reach.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        self.addresses.first().map(|address| SocketAddr::new(*address, self.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_plain_addresses() {
        let with_port = Instance::parse(b"10.0.0.7:8080\n").expect("an address");
        assert_eq!(with_port.socket_addr(), "10.0.0.7:8080".parse().ok());
        assert!(with_port.healthy);

        let without_port = Instance::parse(b"fd00::7").expect("an address");
        assert_eq!(without_port.socket_addr(), "[fd00::7]:0".parse().ok());
    }

    #[test]
    fn accepts_json_with_missing_and_unknown_fields() {
        let json = br#"{"addresses": ["10.0.0.7"], "owner": "me"}"#;

        let instance = Instance::parse(json).expect("an instance");

        assert_eq!(instance.port, 0);
        assert_eq!(instance.weight, 1);
        assert!(instance.healthy);
    }

    #[test]
    fn json_omits_defaults_and_round_trips() {
        let instance = Instance::parse(b"10.0.0.7:8080").expect("an address");

        let json = String::from_utf8(instance.to_json()).expect("JSON");

        assert_eq!(json, r#"{"addresses":["10.0.0.7"],"port":8080,"healthy":true}"#);
        assert_eq!(Instance::parse(json.as_bytes()), Some(instance));
    }

    #[test]
    fn rejects_invalid_and_oversized_values() {
        let oversized = format!("10.0.0.7{}", " ".repeat(VALUE_BYTES_MAX));

        for value in ["", "web", "10.0.0.7:x", "{", r#"{"port": "x"}"#, "\u{7f}", &oversized] {
            assert_eq!(Instance::parse(value.as_bytes()), None, "{value}");
        }
    }
}
