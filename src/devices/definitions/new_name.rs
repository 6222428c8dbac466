//! Rejects a new name under which a device would gain rules, or lose some.

use solder_base::types::limits::KEY_BYTES_MAX;
use solder_device_logic::{DeviceName, KeyPart, rename_in_conditions};

use super::cleanup;
use super::error::DefineError;
use super::stored_keys::{StoredKey, StoredKeys};

/// `former` has the names under which the device's keys may be stored.
pub(crate) fn check_keys(
    stored: &StoredKeys,
    former: &[DeviceName],
    new: &DeviceName,
) -> Result<(), DefineError> {
    if !former.contains(new)
        && let Some(script) = cleanup::script(new, stored)
    {
        return Err(DefineError::Leftovers { device: new.to_string(), script });
    }

    for old in former.iter().filter(|old| *old != new) {
        for key in stored.naming(old) {
            check_move(key, old, new)?;
        }
    }
    Ok(())
}

fn check_move(key: &StoredKey, old: &DeviceName, new: &DeviceName) -> Result<(), DefineError> {
    let rename = |device: &DeviceName| (device == old).then(|| new.clone());
    let current_name = |device: &DeviceName| rename(device).unwrap_or_else(|| device.clone());
    let moved = StoredKey {
        output: current_name(&key.output),
        part: key.part.input().and_then(rename).map_or_else(|| key.part.clone(), KeyPart::Wire),
        value: rename_in_conditions(&key.part, &key.value, &rename)
            .unwrap_or_else(|| key.value.clone()),
    };

    if moved.key().len() > KEY_BYTES_MAX {
        return Err(DefineError::KeyTooLong { key: key.key() });
    }
    if moved.inputs() != Vec::from_iter(key.inputs().iter().map(current_name)) {
        return Err(DefineError::MisreadName { name: new.name.clone(), key: key.key() });
    }
    Ok(())
}
