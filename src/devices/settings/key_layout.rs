//! Describes the keys of devices to the member. This module does not depend on the `gpio` feature,
//! because every board stores the keys of the other boards' devices.

use solder_base::types::Bytes;
use solder_datadir::board::DeviceKeys;
use solder_device_logic::controller::is_automatic_cause;
use solder_device_logic::{Action, Automation, DEVICES, DeviceName, KeyPart, Level};

/// The layout of the keys under `devices/`.
#[derive(Debug)]
pub(super) struct DeviceKeyLayout;

impl DeviceKeys for DeviceKeyLayout {
    fn prefix(&self) -> &[u8] {
        DEVICES.as_bytes()
    }

    /// A board writes its list of devices. For each device, it writes the state, the description,
    /// what switched it last (`Reason`), and what it restores after a restart (`Saved`).
    fn author_of(&self, key: &[u8]) -> Option<String> {
        let Some((device, part)) = DeviceName::from_key(key) else {
            let board = str::from_utf8(key.strip_prefix(self.prefix())?).ok()?;
            return (!board.contains('/')).then(|| board.to_owned());
        };

        matches!(part, KeyPart::State | KeyPart::Info | KeyPart::Reason | KeyPart::Saved)
            .then_some(device.board)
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

    fn is_client(&self, acknowledgement: &[u8]) -> bool {
        !is_automatic_cause(&String::from_utf8_lossy(acknowledgement))
    }

    fn switches_off(&self, command: &[u8]) -> bool {
        Action::parse(&String::from_utf8_lossy(command)).is_ok_and(|action| {
            matches!(action, Action::Level(Level::OFF) | Action::Keep(Level::OFF))
        })
    }

    fn is_paused_rule(&self, key: &[u8], value: &[u8]) -> bool {
        let Some((_, part)) = DeviceName::from_key(key) else { return false };
        part.is_automation()
            && Automation::parse(&part, &String::from_utf8_lossy(value))
                .is_ok_and(|rule| rule.is_paused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_a_boards_keys_from_client_keys() {
        for key in ["devices/hall", "devices/hall/lamp", "devices/hall/lamp/info"] {
            assert_eq!(DeviceKeyLayout.author_of(key.as_bytes()).unwrap(), "hall");
        }

        for key in ["devices/hall/lamp/set", "devices/hall/lamp/wire/hall/button", "hall"] {
            assert_eq!(DeviceKeyLayout.author_of(key.as_bytes()), None);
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
