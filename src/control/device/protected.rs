//! Protects the keys below `devices/` that only boards may write.
//!
//! Solder trusts a protected key to hold what a board has reported, so clients with limited
//! permissions may not change it.
//!
//! | key | written by |
//! |---|---|
//! | `set`, `press`, `label`, `schedule`, `wire/..` | clients |
//! | all others | the device's board. Wires act on these keys, and Home Assistant and the web UI show them |

use solder_base::types::KeyRange;

use super::{DEVICES, DeviceName, KeyPart};

/// Returns the part of the range that a limited client may not write.
///
/// Unless the range is a single key, all of `devices/` is protected. A lock, for example, creates a
/// key in its range whose name is not known in advance.
pub fn protected_from_write(range: &KeyRange) -> Option<KeyRange> {
    if range.is_single() {
        protected_from_delete(range)
    } else {
        range.intersection(&KeyRange::prefix(DEVICES.as_bytes()))
    }
}

/// Returns the part of the range that a limited client may not delete. The result may also cover
/// keys that are not protected.
pub fn protected_from_delete(range: &KeyRange) -> Option<KeyRange> {
    let part = range.intersection(&KeyRange::prefix(DEVICES.as_bytes()))?;
    let is_writable = if part.is_single() {
        matches!(
            DeviceName::from_key(&part.key),
            Some((
                _,
                KeyPart::Set
                    | KeyPart::Press
                    | KeyPart::Label
                    | KeyPart::Schedule
                    | KeyPart::Wire(_)
            ))
        )
    } else {
        wires(&part.key).is_some_and(|wires| part.intersection(&wires).as_ref() == Some(&part))
    };
    (!is_writable).then_some(part)
}

/// Returns the range of all wires of the key's output, or `None` if the key is not below `wire/`.
fn wires(key: &[u8]) -> Option<KeyRange> {
    let mut slashes =
        key.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(index, _)| index);
    let parent = &key[..=slashes.nth(3)?];
    parent.ends_with(b"/wire/").then(|| KeyRange::prefix(parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_clients_write_is_open() {
        let single = |key: &str| protected_from_write(&KeyRange::single(key.as_bytes()));
        for key in [
            "devices/kitchen/lamp/set",
            "devices/kitchen/button/press",
            "devices/kitchen/lamp/label",
            "devices/kitchen/lamp/wire/hall/motion",
            "devices",
            "lamp/info",
        ] {
            assert_eq!(single(key), None, "{key}");
        }
        for key in [
            "devices/",
            "devices/kitchen",
            "devices/kitchen/lamp",
            "devices/kitchen/lamp/info",
            "devices/kitchen/lamp/asked",
            "devices/kitchen/lamp/reason",
            "devices/kitchen/lamp/set/x",
            "devices/kitchen/lamp/wire/hall",
        ] {
            assert_eq!(single(key), Some(KeyRange::single(key.as_bytes())), "{key}");
        }
    }

    #[test]
    fn ranges() {
        let prefix = |key: &str| protected_from_delete(&KeyRange::prefix(key.as_bytes()));
        let all = Some(KeyRange::prefix(b"devices/"));
        assert_eq!([prefix(""), prefix("dev")], [all.clone(), all]);
        assert_eq!(prefix("devices/kitchen/"), Some(KeyRange::prefix(b"devices/kitchen/")));
        assert_eq!(
            prefix("devices/kitchen/lamp/wire"),
            Some(KeyRange::prefix(b"devices/kitchen/lamp/wire"))
        );
        assert_eq!(
            [prefix("devices/kitchen/lamp/wire/"), prefix("e"), prefix("hall/")],
            [None, None, None]
        );
        let beyond = KeyRange::new("devices/kitchen/lamp/wire/a", "devices/kitchen/lamp/wirf");
        assert_eq!(protected_from_delete(&beyond), Some(beyond));
        let wires = KeyRange::prefix(b"devices/kitchen/lamp/wire/");
        assert_eq!(protected_from_write(&wires), Some(wires));
    }
}
