//! The value stored at `services/<service>/<board>`, which tells clients where a service instance
//! listens.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use solder_base::input;
use solder_base::logging::hide_secrets;

use crate::definition::ConsulSettings;
use crate::legacy::{or_default, without_secrets};

/// A service on one board. Other programs may write such values too, and only need to give an
/// address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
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
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "without_secrets")]
    pub error: String,
    /// When the instance became unhealthy, in UTC. Empty if the board does not know the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// The instance has an HTTP check, so a browser can open it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub web: bool,
    /// The service's name as it was typed, if that differs from the lower-case name in the key.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub name: String,
    /// The address, if it was given as a host name.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_default")]
    pub host: String,
    /// Set while the instance is drained. It holds the reason, which may be empty.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "or_default")]
    pub drained: Option<String>,
    /// The individual checks. Empty if `healthy` and `error` say everything.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "or_default")]
    pub checks: Vec<CheckState>,
    /// The type of the only check, such as `tcp`, if neither `checks` nor `web` shows that check.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "or_default")]
    pub check: Option<CheckKind>,
    /// The instance is the holder of a singleton.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "or_default")]
    pub singleton: bool,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "or_default")]
    pub consul: Option<Box<ConsulSettings>>,
    /// A Consul client has registered the instance without an address. Only its board knows this.
    #[serde(skip)]
    pub omits_address: bool,
}

/// The result of one of an instance's health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(default)]
pub struct CheckState {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub notes: String,
    /// The type of the check, such as `http`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    pub status: Status,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "without_secrets")]
    pub output: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckKind {
    Off,
    Heartbeat,
    Tcp,
    Http,
    Dns,
    Unit,
    Program,
}

impl CheckKind {
    /// Returns the word for `CheckState::kind`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            CheckKind::Off => "off",
            CheckKind::Heartbeat => "heartbeat",
            CheckKind::Tcp => "tcp",
            CheckKind::Http => "http",
            CheckKind::Dns => "dns",
            CheckKind::Unit => "unit",
            CheckKind::Program => "program",
        }
    }
}

/// The health of a check or an instance, from best to worst.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    #[default]
    Passing,
    /// The instance still counts as healthy.
    Warning,
    Critical,
}

/// Longer values are ignored, because every board holds all instances in memory.
pub(super) const VALUE_BYTES_MAX: usize = 4096;

/// A check's output is cut to this length, because the budget reserves memory for it.
pub(super) const OUTPUT_BYTES_MAX: usize = 512;

/// The metadata key whose value lists the keys to publish in TXT records.
pub(super) const TXT_KEYS_KEY: &str = "dns-txt";

/// Consul has no field for the protocol, so its users mark a UDP service with this tag.
pub(super) const UDP_TAG: &str = "udp";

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
            name: String::new(),
            host: String::new(),
            drained: None,
            checks: Vec::new(),
            check: None,
            singleton: false,
            consul: None,
            omits_address: false,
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
            let mut instance: Instance = serde_json::from_str(text).ok()?;
            // Every board keeps every instance, and the parser reserves four elements in each list.
            instance.addresses.shrink_to_fit();
            instance.tags.shrink_to_fit();
            instance.checks.shrink_to_fit();
            return Some(instance);
        }

        let socket = match text.parse::<SocketAddr>() {
            Ok(socket) => socket,
            Err(_) => SocketAddr::new(text.parse().ok()?, 0),
        };
        Some(Instance { addresses: vec![socket.ip()], port: socket.port(), ..Instance::default() })
    }

    pub fn to_json(&self) -> Vec<u8> {
        let mut json = serde_json::to_vec(self).expect("strings and numbers always serialize");
        // The publisher keeps the values of up to 1000 instances.
        json.shrink_to_fit();
        json
    }

    /// Returns the metadata that `dns-txt` selects, as `key=value`. The rest may hold passwords, so
    /// it must not appear in DNS or multicast DNS, which have no authentication.
    pub(crate) fn public_meta(&self) -> impl Iterator<Item = String> {
        let chosen = self.meta.get(TXT_KEYS_KEY).map_or("", String::as_str);
        self.meta
            .iter()
            .filter(move |(key, _)| {
                input::split_words(chosen).any(|it| it.eq_ignore_ascii_case(key))
            })
            .map(|(key, value)| format!("{key}={value}"))
    }

    /// Returns what is shown of the instance while its board is offline. The value does not depend
    /// on the instance's health, so it is rarely written.
    pub fn to_registration(&self) -> Vec<u8> {
        let address_only = Instance {
            addresses: self.addresses.iter().copied().take(1).collect(),
            port: self.port,
            ..Instance::default()
        };
        let described = Instance {
            udp: self.udp,
            tags: self.tags.clone(),
            weight: self.weight,
            meta: self.meta.clone(),
            name: self.name.clone(),
            host: self.host.clone(),
            consul: self.consul.clone(),
            ..address_only.clone()
        };

        match self.socket_addr() {
            Some(address) if described == address_only => address.to_string().into_bytes(),
            _ => described.to_json(),
        }
    }

    /// Takes the instance out of service. If it is also failing, it keeps its error, and `checks`
    /// shows the failure.
    pub fn drain(&mut self, reason: &str) {
        let previous_error = self.drained.as_deref().map(drain_error);
        if self.healthy || previous_error.as_ref() == Some(&self.error) {
            self.error = drain_error(reason);
        } else if self.checks.is_empty() {
            let output = self.error.clone();
            self.checks =
                vec![CheckState { status: Status::Critical, output, ..CheckState::default() }];
        }

        self.healthy = false;
        self.drained = Some(reason.to_owned());
    }

    /// Clients should use a *standby* only while no other instance, or *primary*, is healthy.
    pub fn is_standby(&self) -> bool {
        self.weight == 0
    }

    pub(crate) fn warning_weight(&self) -> u16 {
        self.consul.as_ref().and_then(|consul| consul.warning_weight).unwrap_or(DEFAULT_WEIGHT)
    }

    /// Returns the weight for DNS, which depends on whether a check has a warning.
    pub(crate) fn current_weight(&self) -> u16 {
        let has_warning = self.checks.iter().any(|check| check.status == Status::Warning);
        if has_warning { self.warning_weight() } else { self.weight }
    }

    /// Ignores ASCII case, because DNS does.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }

    /// An instance that has only the tag may accept TCP too, as a DNS server does.
    pub(crate) fn accepts_udp(&self) -> bool {
        self.udp || self.has_tag(UDP_TAG)
    }

    /// The instance's primary socket address, which most machines can reach.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        self.addresses.first().map(|address| SocketAddr::new(*address, self.port))
    }
}

/// Returns the start of a check's output, without secrets.
pub(super) fn shorten_output(output: &str) -> String {
    let output = hide_secrets(output);
    let start = (0..=output.len().min(OUTPUT_BYTES_MAX)).rev().find_map(|end| output.get(..end));
    start.unwrap_or_default().to_owned()
}

fn drain_error(reason: &str) -> String {
    if reason.is_empty() {
        "drained".to_owned()
    } else {
        hide_secrets(&format!("drained: {reason}"))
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
    fn accepts_a_clients_own_use_of_newer_field_names() {
        let json =
            br#"{"addresses": ["10.0.0.7"], "name": 7, "checks": "daily", "drained": false}"#;

        assert_eq!(Instance::parse(json), Instance::parse(b"10.0.0.7"));
    }

    #[test]
    fn a_registration_has_the_tags_but_not_the_health() {
        let plain = Instance::parse(b"10.0.0.7:80").expect("an address");
        assert_eq!(plain.to_registration(), b"10.0.0.7:80");

        let tagged = Instance { tags: vec!["a=1,b".to_owned()], ..plain };
        let mut drained = tagged.clone();
        drained.drain("new card");
        assert_eq!(Instance::parse(&drained.to_registration()), Some(tagged));
    }

    #[test]
    fn a_drain_replaces_an_earlier_reason_but_not_a_failure() {
        let mut working = Instance::default();
        working.drain("first");
        working.drain("second");
        assert_eq!(working.error, "drained: second");
        assert!(working.checks.is_empty());

        let mut failing =
            Instance { healthy: false, error: "refused".to_owned(), ..Instance::default() };
        failing.drain("repair");
        assert_eq!(failing.error, "refused");
        assert_eq!(failing.checks[0].status, Status::Critical);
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
