//! Encodes [`Rights`] in the two fields that all versions store and list: `read_only` and `prefix`.
//!
//! Rights are *scoped* if one prefix cannot express them. The field `prefix` then holds their
//! [`Scope`], behind a marker that begins no client's key:
//!
//! ```text
//!   /_solder/needs-0.4/{"write_prefixes":["app/"],"read_prefixes":[],"switch_devices":true}
//! ```
//!
//! A separate field would get lost, because version 0.3 drops unknown fields when it adds an
//! expiry date to a stored token.

use solder_base::types::Bytes;

use super::{Rights, Scope};

const SCOPE_MARKER: &[u8] = b"/_solder/needs-0.4/";

impl Rights {
    /// Returns `None` if `prefix` holds a scope that this version does not understand.
    pub fn decode(read_only: bool, prefix: &[u8]) -> Option<Rights> {
        match prefix.strip_prefix(SCOPE_MARKER) {
            Some(json) => serde_json::from_slice::<Scope>(json).ok()?.try_into().ok(),
            None if read_only => Some(Rights::read_only(prefix.into())),
            None => Some(Rights::read_write(prefix.into())),
        }
    }

    pub fn encode_prefix(&self) -> Bytes {
        if let Some(prefix) = self.plain_prefix() {
            return prefix.clone();
        }

        let json = serde_json::to_vec(&Scope::from(self)).expect("a scope serializes");
        [SCOPE_MARKER, &json].concat().into()
    }

    /// Whether these rights need version 0.4.
    pub fn is_scoped(&self) -> bool {
        self.plain_prefix().is_none()
    }

    fn plain_prefix(&self) -> Option<&Bytes> {
        let mut prefixes = self.prefixes();
        let first = prefixes.next()?;
        let is_only_right = prefixes.next().is_none() && !self.switches_devices();
        (is_only_right && !first.starts_with(SCOPE_MARKER)).then_some(first)
    }
}
