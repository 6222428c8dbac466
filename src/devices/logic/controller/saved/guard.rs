//! The format of the guard file. A *guard* is what must hold an output off from the first moment
//! after a power cut. `storage::guard_file` writes and applies it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Level;

/// The guard is missing, has recorded no version yet, or has another `Stamp`.
pub(crate) const NO_VERSION: u64 = 0;

/// Stands for a limit that is lost or cannot be relied on. It does not parse, so it is tripped.
pub(crate) const UNREADABLE_LIMIT: &str = "";

/// A saved `off for` or `off keep`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct OffOverride {
    /// `None` for `off keep`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// The Unix time of its end, if the clock was trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_s: Option<i64>,
    pub by: String,
    /// The level to which the output returns after `off for`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub return_millionths: Option<u32>,
    /// The level of the return comes from the client in `by` too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_own_return: bool,
}

impl OffOverride {
    pub(crate) fn return_level(&self) -> Option<Level> {
        self.return_millionths.map(Level::from_millionths)
    }

    pub(crate) fn without_return(self) -> OffOverride {
        OffOverride { return_millionths: None, is_own_return: false, ..self }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Guard {
    /// The value of the key `limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    pub limit_revision: i64,
    /// The limit is from before a rewind, and the cluster may not have it yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_limit_carried: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub off: Option<OffOverride>,
    /// The rules that were paused or removed, by `KeyPart::automation_id`, each with the revision
    /// of its last running version.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub withdrawn: BTreeMap<String, i64>,
    /// The output's `SavedState::version` when `off` was set or cleared.
    pub version: u64,
    /// The `Stamp` of the store. Revisions and versions from another store are meaningless.
    pub incarnation: String,
    /// The name by which the limit refers to this board. Empty if it is unknown.
    pub board: String,
}

/// By output name.
pub type Guards = BTreeMap<String, Guard>;
