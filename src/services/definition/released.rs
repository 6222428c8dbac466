//! Converts between a definition and the form that versions before 0.3 save and accept.
//!
//! That form has one string for each key, and no ID. Names and tags are DNS labels, which those
//! versions convert to lower case. Every comma outside quotes separates two `meta` pairs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use solder_base::input;

use super::lists::{is_label, split_outside_quotes};
use super::{Definition, DefinitionError, Service};
use crate::validate_name;

/// The longest `meta` pair that older versions accept.
const PAIR_BYTES_MAX: usize = 200;

impl Definition {
    pub(crate) fn from_released_pairs(
        name: &str,
        pairs: &BTreeMap<String, String>,
    ) -> Result<Definition, DefinitionError> {
        let mut fields = Vec::new();
        for (key, text) in pairs {
            if key == "meta" {
                let pieces = split_outside_quotes(input::unquote(text));
                fields.extend(pieces.map(|pair| (key.clone(), pair.to_owned())));
            } else {
                fields.push((key.clone(), text.clone()));
            }
        }
        Definition::from_pairs(name, &fields)
    }

    /// Returns the pairs that mean the same to an older version, apart from the case of the name
    /// and the tags. Returns `None` if such a version cannot express this definition.
    pub fn released_pairs(&self) -> Option<BTreeMap<String, String>> {
        let service = Service::requested(self.clone()).ok()?;
        let is_name = |text: &String| is_label(text) && validate_name(text).is_ok();
        let is_accepted = service.id.is_default()
            && is_name(&self.name)
            && self.tags.iter().all(is_name)
            && self.meta_pairs().iter().all(|pair| pair.len() <= PAIR_BYTES_MAX)
            && self.address.iter().all(|address| address.parse::<IpAddr>().is_ok())
            && !service.checks.iter().any(|check| check.probe.is_dns());
        if !is_accepted {
            return None;
        }

        // Whatever the pairs cannot hold makes the two definitions differ.
        let pairs = self.pairs();
        let mut parsed = Definition::from_released_pairs(&self.name, &pairs).ok()?;
        parsed.id.clone_from(&self.id);
        parsed.allows_loopback = self.allows_loopback;
        (parsed == *self).then_some(pairs)
    }

    fn pairs(&self) -> BTreeMap<String, String> {
        let check = self.checks.first().cloned().unwrap_or_default();
        let values = [
            ("port", (self.port > 0).then(|| self.port.to_string())),
            ("udp", self.udp.then(|| true.to_string())),
            ("address", self.address.clone()),
            ("tags", Some(self.tags.join(","))),
            ("weight", self.weight.map(|weight| weight.to_string())),
            ("meta", Some(self.meta_pairs().join(","))),
            ("check", Some(check.check.expose().to_owned())),
            ("interval", check.interval.map(input::write_duration)),
            ("timeout", check.timeout.map(input::write_duration)),
            ("failures", check.failures.map(|failures| failures.to_string())),
            ("temporary", self.temporary.then(|| true.to_string())),
        ];

        let mut pairs = BTreeMap::new();
        for (key, value) in values {
            if let Some(text) = value.filter(|text| !text.is_empty()) {
                pairs.insert(key.to_owned(), text);
            }
        }
        pairs
    }

    fn meta_pairs(&self) -> Vec<String> {
        let mut pairs = Vec::new();
        for (key, value) in &self.meta {
            let quote = if value.contains([',', '=']) { "\"" } else { "" };
            pairs.push(format!("{key}={quote}{value}{quote}"));
        }
        pairs
    }
}
