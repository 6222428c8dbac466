//! The definition of a service instance: what to publish, and how to check its health.
//!
//! ```text
//!   config file, CLI, /services --fields--> Definition --service--> Service
//!   Consul's agent API ---------------------^    '--saved--> services.toml
//! ```
//!
//! A [`Definition`] holds what the user gave. A [`Service`] is a definition that has been
//! validated, with its defaults applied and its checks parsed.

mod consul;
mod error;
mod fields;
mod lists;
mod service;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::input;
use solder_base::secret::{Secret, SecretUrl};

pub use self::consul::{ConsulSettings, TaggedAddress};
pub use self::error::{DefinitionError, ServiceValueError};
pub use self::fields::KEYS;
pub(super) use self::fields::parse_port;
pub(super) use self::lists::split_outside_quotes;
pub use self::service::Service;
pub(super) use self::service::{Check, Origin};
use super::instance::TXT_KEYS_KEY;
use super::{InstanceId, Status, validate_id, validate_name};

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Definition {
    pub name: String,
    /// Distinguishes the instances on one board. The default is the name.
    pub id: Option<String>,
    /// 0 means no port.
    pub port: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub udp: bool,
    /// An IP address or a host name. The default is this board's addresses.
    pub address: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
    pub weight: Option<u16>,
    #[serde(skip_serializing_if = "is_default")]
    pub meta: BTreeMap<String, String>,
    /// An empty list selects the default check.
    #[serde(skip_serializing_if = "is_default")]
    pub checks: Vec<CheckDefinition>,
    /// The instance is not saved, so it does not survive a restart.
    #[serde(skip_serializing_if = "is_default")]
    pub temporary: bool,
    /// Identifies the program that has added a temporary instance. It is optional.
    #[serde(skip_serializing_if = "is_default")]
    pub registrant: String,
    /// `address` may be a loopback address. Only Consul's API sets this.
    #[serde(skip_serializing_if = "is_default")]
    pub allows_loopback: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub consul: Option<Box<ConsulSettings>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct CheckDefinition {
    /// Unique on the board. The default is `service:ID`, or `service:ID:N` among several checks.
    #[serde(skip_serializing_if = "is_default")]
    pub id: String,
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// A description for people.
    #[serde(skip_serializing_if = "is_default")]
    pub notes: String,
    /// What to check, such as `/health`. The default is the service's TCP port, if it has one.
    #[serde(serialize_with = "SecretUrl::serialize_exposed")]
    pub check: SecretUrl,
    #[serde(with = "duration_text", skip_serializing_if = "is_default")]
    pub interval: Option<Duration>,
    #[serde(with = "duration_text", skip_serializing_if = "is_default")]
    pub timeout: Option<Duration>,
    pub failures: Option<u32>,
    /// The number of consecutive failures after which the check has the status `warning`.
    #[serde(skip_serializing_if = "is_default")]
    pub failures_before_warning: Option<u16>,
    /// The number of consecutive successes after which the check passes. The default is 1.
    #[serde(skip_serializing_if = "is_default")]
    pub successes: Option<u16>,
    /// The status before the first result. Setting it selects Consul's rules: no flap damping, no
    /// early retries, and HTTP requests with the options below.
    pub initial: Option<Status>,
    /// The HTTP method. The default is GET.
    #[serde(skip_serializing_if = "is_default")]
    pub method: String,
    #[serde(skip_serializing_if = "is_default", serialize_with = "Secret::serialize_exposed")]
    pub headers: Secret<Vec<(String, String)>>,
    #[serde(skip_serializing_if = "is_default", serialize_with = "Secret::serialize_exposed")]
    pub body: Secret,
    #[serde(skip_serializing_if = "is_default")]
    pub skips_tls_verify: bool,
    /// The name for SNI and for verifying the certificate. The default is the URL's host.
    #[serde(skip_serializing_if = "is_default")]
    pub tls_server_name: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub disables_redirects: bool,
    /// The instance is removed once this check has been critical for so long.
    #[serde(with = "duration_text", skip_serializing_if = "is_default")]
    pub deregister_after: Option<Duration>,
}

impl CheckDefinition {
    /// The only item in the list of an instance without checks.
    pub(crate) fn off() -> CheckDefinition {
        CheckDefinition { check: "off".into(), ..CheckDefinition::default() }
    }

    /// Whether the request could give orders to a program that trusts its local clients, such as
    /// Nomad or Node-RED.
    pub(crate) fn can_submit_data(&self) -> bool {
        const USUAL_METHODS: [&str; 5] = ["", "GET", "HEAD", "OPTIONS", "POST"];
        !is_default(&self.body)
            || !USUAL_METHODS.iter().any(|method| method.eq_ignore_ascii_case(&self.method))
    }
}

impl Definition {
    /// Checks everything about a client's definition that does not depend on the board.
    pub fn validate(&self) -> Result<(), DefinitionError> {
        Service::requested(self.clone()).map(drop)
    }

    /// Describes a probable typo in `dns-txt`, which would silently keep metadata out of DNS.
    pub fn txt_warning(&self) -> Option<String> {
        let Some(chosen) = self.meta.get(TXT_KEYS_KEY) else {
            let key = self.meta.keys().find(|key| resembles_txt_key(key))?;
            return Some(format!(
                "the metadata key {key:?} publishes nothing in DNS. Rename it to {TXT_KEYS_KEY}"
            ));
        };

        let exists = |word: &str| self.meta.keys().any(|key| key.eq_ignore_ascii_case(word));
        let missing = input::split_words(chosen).find(|word| !exists(word))?;
        Some(format!(
            "{TXT_KEYS_KEY} lists {missing:?}, but the metadata has no such key. Correct the name, \
             or add the key"
        ))
    }

    pub fn instance_id(&self) -> Result<InstanceId, DefinitionError> {
        let service = validate_name(&self.name)?;
        let id = match &self.id {
            Some(id) if !id.eq_ignore_ascii_case(&service) => {
                validate_id(id).map_err(|error| ServiceValueError::Id(error).at("id"))?
            }
            _ => service.clone(),
        };

        Ok(InstanceId { service, id })
    }

    /// Names the settings that this definition has and `replacement` omits.
    pub fn settings_dropped_by(&self, replacement: &Definition) -> Vec<&'static str> {
        let kept = replacement.given_settings();
        self.given_settings().into_iter().filter(|name| !kept.contains(name)).collect()
    }

    fn given_settings(&self) -> Vec<&'static str> {
        let settings = [
            ("port", self.port != 0),
            ("udp", self.udp),
            ("address", self.address.is_some()),
            ("tags", !self.tags.is_empty()),
            ("weight", self.weight.is_some()),
            ("meta", !self.meta.is_empty()),
            ("check", self.checks.iter().any(|check| !is_default(&check.check))),
            ("interval", self.checks.iter().any(|check| check.interval.is_some())),
            ("timeout", self.checks.iter().any(|check| check.timeout.is_some())),
            ("failures", self.checks.iter().any(|check| check.failures.is_some())),
        ];
        settings.into_iter().filter_map(|(name, is_given)| is_given.then_some(name)).collect()
    }
}

fn resembles_txt_key(key: &str) -> bool {
    let letters = key.to_ascii_lowercase().replace(['-', '_', '.', ' '], "");
    matches!(letters.as_str(), "dnstxt" | "dnstext")
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Stores a duration as text, such as `1m30s`.
mod duration_text {
    use std::time::Duration;

    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};
    use solder_base::input;

    pub(super) fn serialize<S: Serializer>(
        duration: &Option<Duration>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        duration.map(input::write_duration).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Duration>, D::Error> {
        let text = String::deserialize(deserializer)?;
        input::parse_duration(&text, input::SECOND).map(Some).map_err(D::Error::custom)
    }
}
