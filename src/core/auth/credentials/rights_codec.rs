//! Encodes [`Rights`] in the two fields of a stored or listed token: `read_only` and `prefix`.
//!
//! Rights are *scoped* if one prefix cannot express them. The field `prefix` then holds their
//! [`Scope`], behind a marker that begins no client's key:
//!
//! ```text
//!   SCOPE_MARKER{"write_prefixes":["app/"],"read_prefixes":[],"switch_devices":true}
//! ```
//!
//! The right to switch one device is stored as the right to read a prefix that has no keys:
//!
//! ```text
//!   {"write_prefixes":[],"read_prefixes":["/_solder/switch/devices/hall/lamp/"],"switch_devices":false}
//! ```

use solder_base::types::Bytes;
use solder_base::types::reserved::{SCOPE_MARKER, SWITCH_MARKER};

use super::rights::device_of_prefix;
use super::{Rights, Scope};

impl Rights {
    /// Returns `None` if `prefix` holds a scope that this version does not understand.
    pub fn decode(read_only: bool, prefix: &[u8]) -> Option<Rights> {
        match prefix.strip_prefix(SCOPE_MARKER.as_bytes()) {
            Some(json) => unmark_devices(serde_json::from_slice(json).ok()?)?.try_into().ok(),
            None if read_only => Some(Rights::read_only(prefix.into())),
            None => Some(Rights::read_write(prefix.into())),
        }
    }

    pub fn encode_prefix(&self) -> Bytes {
        if let Some(prefix) = self.plain_prefix() {
            return prefix.clone();
        }

        let scope = mark_devices(Scope::from(self));
        let json = serde_json::to_vec(&scope).expect("a scope serializes");
        [SCOPE_MARKER.as_bytes(), &json].concat().into()
    }

    /// Whether one prefix cannot express these rights.
    pub fn is_scoped(&self) -> bool {
        self.plain_prefix().is_none()
    }

    fn plain_prefix(&self) -> Option<&Bytes> {
        let mut prefixes = self.prefixes();
        let first = prefixes.next()?;
        let is_only_right = prefixes.next().is_none() && !self.switches_devices();
        (is_only_right && !first.starts_with(SCOPE_MARKER.as_bytes())).then_some(first)
    }
}

/// Converts a scope to its stored form.
fn mark_devices(mut scope: Scope) -> Scope {
    for prefix in scope.take_device_prefixes() {
        scope.read_prefixes.push(format!("{SWITCH_MARKER}{prefix}"));
        scope.switch_devices = false;
    }
    scope
}

/// The inverse of `mark_devices`. Returns `None` if a marked prefix is not that of a device.
fn unmark_devices(mut scope: Scope) -> Option<Scope> {
    for marked in scope.read_prefixes.extract_if(.., |prefix| prefix.starts_with(SWITCH_MARKER)) {
        let prefix = &marked[SWITCH_MARKER.len()..];
        device_of_prefix(prefix.as_bytes())?;
        scope.write_prefixes.push(prefix.to_owned());
        scope.switch_devices = true;
    }
    Some(scope)
}
