//! Renames devices in the cached keys and in the guards during a reload.
//!
//! The caller moves the keys in the cluster, but that needs a quorum. Until then, the controller
//! works as if they had moved: a renamed output keeps its limit and its rules, and the rules that
//! read a renamed input keep reading it.
//!
//! The board publishes nothing until the keys have moved.

use crate::{DeviceName, KeyPart, KeyRow, rename_in_conditions};

/// Returns the new name of a device, if it has one.
type Rename<'a> = &'a dyn Fn(&DeviceName) -> Option<DeviceName>;

/// Returns the rows under their new names, in the order in which to cache them.
pub(super) fn renamed_rows(rows: &[KeyRow], rename: Rename) -> Vec<KeyRow> {
    let mut kept = Vec::new();
    let mut moved = Vec::new();
    for row in rows {
        let Some(new_row) = renamed_row(row, rename) else { continue };
        if new_row.key == row.key {
            kept.push(new_row);
        } else {
            moved.push(new_row);
        }
    }

    // A moved key replaces a key that an earlier device has left under the new name.
    kept.append(&mut moved);
    kept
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
