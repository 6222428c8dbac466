//! Renames devices in the cached keys and in the guards during a reload.
//!
//! The caller moves the keys in the cluster, but that needs a quorum. Until then, the controller
//! works as if they had moved: a renamed output keeps its limit and its rules, and the rules that
//! read a renamed input keep reading it.
//!
//! The board publishes nothing until the keys have moved.

use std::collections::BTreeMap;
use std::mem;

use super::Controller;
use crate::{DeviceName, KeyPart, KeyRow, rename_in_conditions};

/// Returns the new name of a device, if it has one.
type Rename<'a> = &'a dyn Fn(&DeviceName) -> Option<DeviceName>;

impl Controller {
    /// `renamed` maps old names to new names. Devices may swap their names.
    pub(super) fn rename_keys(&mut self, renamed: &BTreeMap<String, String>) {
        if renamed.is_empty() {
            return;
        }

        let board = self.config.board.clone();
        let rename = |device: &DeviceName| {
            let new_name = renamed.get(&device.name).filter(|_| device.board == board)?;
            Some(DeviceName::new(&board, new_name))
        };

        self.rename_cached_rows(&rename);
        self.rename_guards(&rename);
    }

    fn rename_cached_rows(&mut self, rename: Rename) {
        let mut kept = Vec::new();
        let mut moved = Vec::new();
        for keys in mem::take(&mut self.keys.devices).into_values() {
            for row in keys.rows.into_values() {
                let Some(new_row) = renamed_row(&row, rename) else { continue };
                if new_row.key == row.key {
                    kept.push(new_row);
                } else {
                    moved.push(new_row);
                }
            }
        }

        // A moved key replaces a key that an earlier device has left under the new name.
        for row in kept.iter().chain(&moved) {
            self.cache_row(row);
        }
    }

    fn rename_guards(&mut self, rename: Rename) {
        for (name, mut guard) in mem::take(&mut self.guards.wanted) {
            if let Some(limit) = &mut guard.limit
                && let Some(new_limit) = rename_in_conditions(&KeyPart::Limit, limit, rename)
            {
                *limit = new_limit;
            }

            if let Some(output) = rename(&DeviceName::new(&self.config.board, &name)) {
                self.guards.wanted.insert(output.name, guard);
            } else {
                self.guards.wanted.entry(name).or_insert(guard);
            }
        }
    }
}

/// Returns a device's row with the new names in its key and in its conditions.
fn renamed_row(row: &KeyRow, rename: Rename) -> Option<KeyRow> {
    let (device, part) = DeviceName::from_key(&row.key)?;
    let device = rename(&device).unwrap_or(device);
    let part = part.input().and_then(rename).map_or(part, KeyPart::Wire);

    let value = match rename_in_conditions(&part, &String::from_utf8_lossy(&row.value), rename) {
        Some(text) => text.into_bytes().into(),
        None => row.value.clone(),
    };
    Some(KeyRow { key: device.key(&part), value, ..row.clone() })
}
