//! A key of the store, as the controller and the registry receive it.

use solder_base::types::{Bytes, KeyRev, LeaseId};

/// The value of a key after a change, or its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRow {
    /// The position of the change. Its `main` is the key's mod revision.
    pub rev: KeyRev,
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
    /// The key was deleted, so it has no value and no lease.
    pub tombstone: bool,
}

impl KeyRow {
    /// Returns the value, or `None` if the key was deleted.
    pub(super) fn live_value(&self) -> Option<&[u8]> {
        if self.tombstone { None } else { Some(&self.value) }
    }
}
