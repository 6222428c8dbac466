//! The format in which a board records its outputs apart from the store. `rewind` applies it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::SavedState;

/// What a board last knew of its outputs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct KnownOutputs {
    /// The outputs and set points, by name. An output with safety settings is missing while its
    /// saved level is on.
    pub states: BTreeMap<String, KnownState>,
    /// The last revision in which the store has changed an output's state, rules or limit.
    pub revision: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct KnownState {
    pub state: SavedState,
    /// The checksum of the output's rules, without those that are paused.
    pub rules_crc: u32,
}
