//! The settings of an instance that only Consul's API can set.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::is_default;

/// Clients such as Nomad register an instance again and again unless they can read these back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(default)]
pub struct ConsulSettings {
    /// The weight while a check has the status `warning`, if it is not the default.
    #[serde(skip_serializing_if = "is_default")]
    pub warning_weight: Option<u16>,
    /// Has no effect, because only a registration can change tags.
    #[serde(skip_serializing_if = "is_default")]
    pub enables_tag_override: bool,
    /// Further addresses for clients to choose from, such as `wan`.
    #[serde(skip_serializing_if = "is_default")]
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaggedAddress {
    pub address: String,
    pub port: u16,
}
