//! Decides which keys below `devices/` a client with limited permissions may not change.
//!
//! Such a client may write a device's keys `set`, `press`, `label` and `combine`, and its
//! automations. The key `limit` is protected, because it restrains that client's own commands.
//! All other keys belong to the device's board, and Solder trusts them to hold what it reported.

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
    let overlap = range.intersection(&KeyRange::prefix(DEVICES.as_bytes()))?;
    let is_writable = if overlap.is_single() {
        is_client_key(&overlap.key)
    } else {
        covers_only_automations(&overlap)
    };

    if is_writable { None } else { Some(overlap) }
}

fn is_client_key(key: &[u8]) -> bool {
    let Some((_, part)) = DeviceName::from_key(key) else { return false };
    matches!(
        part,
        KeyPart::Set
            | KeyPart::Press
            | KeyPart::Label
            | KeyPart::Combine
            | KeyPart::Schedule
            | KeyPart::Wire(_)
            | KeyPart::Rule(_)
    )
}

/// Tells whether the whole range lies below `wire/` or `rule/` of one output.
fn covers_only_automations(range: &KeyRange) -> bool {
    let key = &range.key;
    let mut slashes = (0..key.len()).filter(|&index| key[index] == b'/');
    let Some(fourth_slash) = slashes.nth(3) else { return false };

    let prefix = &key[..=fourth_slash];
    if !prefix.ends_with(b"/wire/") && !prefix.ends_with(b"/rule/") {
        return false;
    }
    range.intersection(&KeyRange::prefix(prefix)).as_ref() == Some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_may_write_only_commands_labels_and_automations() {
        let single = |key: &str| protected_from_write(&KeyRange::single(key.as_bytes()));

        for key in [
            "devices/kitchen/lamp/set",
            "devices/kitchen/button/press",
            "devices/kitchen/lamp/label",
            "devices/kitchen/lamp/combine",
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
            "devices/kitchen/lamp/limit",
            "devices/kitchen/lamp/set/x",
            "devices/kitchen/lamp/wire/hall",
        ] {
            assert_eq!(single(key), Some(KeyRange::single(key.as_bytes())), "{key}");
        }
    }

    #[test]
    fn ranges_are_protected_except_for_deleting_wires() {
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
