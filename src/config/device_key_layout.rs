//! Describes the keys of devices to the member. This module does not depend on the `gpio` feature,
//! because every board stores the keys of the other boards' devices.

use solder_base::types::Bytes;
use solder_cluster::board::DeviceKeys;
use solder_device_logic::controller::SavedState;
use solder_device_logic::{Action, DEVICES, DeviceName, KeyPart, Level};

/// No data directory has this incarnation, because it is not hexadecimal.
const RECOVERED_INCARNATION: &str = "recovered";

/// The layout of the keys under `devices/`.
#[derive(Debug)]
pub struct DeviceKeyLayout;

impl DeviceKeys for DeviceKeyLayout {
    fn prefix(&self) -> &[u8] {
        DEVICES.as_bytes()
    }

    /// A board writes its list of devices. For each device, it writes the state, the description,
    /// what switched it last (`Reason`), and what it restores after a restart (`Saved`).
    fn is_written_by(&self, key: &[u8], board: &str) -> bool {
        if key.strip_prefix(self.prefix()) == Some(board.as_bytes()) {
            return true;
        }

        let Some((device, part)) = DeviceName::from_key(key) else { return false };
        device.board == board
            && matches!(part, KeyPart::State | KeyPart::Info | KeyPart::Reason | KeyPart::Saved)
    }

    /// A board acknowledges the command in a device's key `set` by writing its key `reason`.
    fn acknowledgement_of(&self, key: &[u8]) -> Option<Bytes> {
        match DeviceName::from_key(key)? {
            (device, KeyPart::Set) => Some(device.key(&KeyPart::Reason)),
            _ => None,
        }
    }

    fn is_acknowledgement(&self, key: &[u8]) -> bool {
        matches!(DeviceName::from_key(key), Some((_, KeyPart::Reason)))
    }

    fn switches_off(&self, command: &[u8]) -> bool {
        Action::parse(&String::from_utf8_lossy(command)).is_ok_and(|action| {
            matches!(action, Action::Level(Level::OFF) | Action::Keep(Level::OFF))
        })
    }

    fn mark_inherited(&self, key: &[u8], value: &[u8]) -> Option<Bytes> {
        let (_, KeyPart::Saved) = DeviceName::from_key(key)? else { return None };
        let mut saved: SavedState = serde_json::from_slice(value).ok()?;
        if saved.incarnation == RECOVERED_INCARNATION {
            return None;
        }

        RECOVERED_INCARNATION.clone_into(&mut saved.incarnation);
        serde_json::to_vec(&saved).ok().map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_a_boards_keys_from_client_keys() {
        for key in ["devices/hall", "devices/hall/lamp", "devices/hall/lamp/info"] {
            assert!(DeviceKeyLayout.is_written_by(key.as_bytes(), "hall"), "{key}");
        }

        for key in ["devices/hall/lamp/set", "devices/hall/lamp/wire/hall/button", "devices/attic"]
        {
            assert!(!DeviceKeyLayout.is_written_by(key.as_bytes(), "hall"), "{key}");
        }
    }

    #[test]
    fn recognizes_commands_and_acknowledgements() {
        let key = DeviceKeyLayout.acknowledgement_of(b"devices/hall/lamp/set").expect("a command");
        assert!(DeviceKeyLayout.is_acknowledgement(&key));
        assert_eq!(DeviceKeyLayout.acknowledgement_of(&key), None);

        assert!(DeviceKeyLayout.switches_off(b"off"));
        assert!(DeviceKeyLayout.switches_off(b"off keep"));
        assert!(!DeviceKeyLayout.switches_off(b"on"));
        assert!(!DeviceKeyLayout.switches_off(b"auto"));
    }
}
