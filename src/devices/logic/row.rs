//! A key of the store, as the controller and the registry receive it.

use solder_base::types::{Bytes, KeyRev, LeaseId};

use super::{Automation, DeviceName};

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
    /// Returns this row with its automation paused. `None`: it has no valid automation that runs.
    pub fn with_rule_paused(&self) -> Option<KeyRow> {
        let (_, part) = DeviceName::from_key(&self.key).filter(|(_, part)| part.is_automation())?;
        let rule = Automation::parse(&part, &String::from_utf8_lossy(self.live_value()?)).ok()?;
        if rule.is_paused {
            return None;
        }

        let value = Automation { is_paused: true, ..rule }.to_string();
        Some(KeyRow { value: value.into_bytes().into(), ..self.clone() })
    }

    /// Returns the value, or `None` if the key was deleted.
    pub(super) fn live_value(&self) -> Option<&[u8]> {
        if self.tombstone { None } else { Some(&self.value) }
    }
}
