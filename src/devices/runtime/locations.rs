//! Determines from a [`BoardList`] which line each device uses, so that renamed devices can be
//! recognized.
//!
//! The lists of version 0.1 do not include devices. There, the device name is taken from the line's
//! consumer name (the label of its user, such as `solder lamp`), which the kernel truncates if it
//! is too long.

use std::collections::{BTreeMap, BTreeSet};

use solder_device_logic::{BoardList, ListedLine};

/// Identifies a device's hardware.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DeviceLocation {
    /// The line, as `chip:offset` if that is known.
    pub(super) address: String,
    pub(super) is_output: bool,
}

/// Returns the line of each device in a list. `known` holds the device names in the board's keys,
/// which are used to complete truncated names.
pub(super) fn locate_all(
    list: &BoardList,
    known: &BTreeSet<String>,
) -> BTreeMap<String, DeviceLocation> {
    let mut locations = BTreeMap::new();

    if let Some(devices) = &list.devices {
        for (name, device) in devices {
            let address = line_address(list, &device.line);
            locations
                .insert(name.clone(), DeviceLocation { address, is_output: device.is_output() });
        }
    }

    for (name, line) in list.v0_1_devices() {
        let Some(name) = complete_name(name, known) else { continue };
        let location =
            DeviceLocation { address: line.address.clone(), is_output: line.is_output() };
        locations.entry(name).or_insert(location);
    }

    locations
}

/// Converts a line name to `chip:offset`, such as `pinctrl-bcm2711:17`. Other texts are returned
/// unchanged.
pub(super) fn line_address(list: &BoardList, line: &str) -> String {
    if let Some(listed) = list.lines.iter().find(|listed| listed.is_named(line)) {
        return listed.address.clone();
    }

    // In a list without aliases, some lines are named only after their function. The `pinctrl-`
    // chip provides the pin header, where a line's number is its offset.
    if let Some(number) = line.strip_prefix("GPIO") {
        let suffix = format!(":{number}");
        for listed in &list.lines {
            if listed.address.starts_with("pinctrl-") && listed.address.ends_with(&suffix) {
                return listed.address.clone();
            }
        }
    }

    line.to_owned()
}

/// Completes a name that may be truncated. Returns `None` if no known name or several known names
/// match.
fn complete_name(name: &str, known: &BTreeSet<String>) -> Option<String> {
    // Truncation removes a multi-byte character entirely, so a truncated name can be shorter than
    // the limit.
    let may_be_truncated = name.len() + char::MAX.len_utf8() > ListedLine::DEVICE_BYTES_MAX;
    if !may_be_truncated || known.contains(name) {
        return Some(name.to_owned());
    }

    let candidates: Vec<&String> = known.iter().filter(|full| full.starts_with(name)).collect();
    match candidates[..] {
        [full_name] => Some(full_name.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a list with four lines. Without `devices`, it has the format of version 0.1.
    fn board_list(devices: Option<Value>) -> BoardList {
        let line = |name: &str, offset: u32, direction: &str, user: &str| {
            json!({
                "name": name,
                "place": address(offset),
                "direction": direction,
                "user": user,
            })
        };
        let lines = [
            line("GPIO17", 17, "output", "solder lamp"),
            line("ID_SDA", 0, "input", "solder door"),
            line("GPIO4", 4, "output", "solder a name that is too lo"),
            line("GPIO5", 5, "input", "w1"),
        ];

        let mut list = json!({ "lines": lines });
        if let Some(devices) = devices {
            list["devices"] = devices;
        }
        BoardList::parse(list.to_string().as_bytes()).expect("a list")
    }

    fn address(offset: u32) -> String {
        format!("pinctrl-bcm2711:{offset}")
    }

    fn output_at(address: String) -> DeviceLocation {
        DeviceLocation { address, is_output: true }
    }

    fn names_in_keys() -> BTreeSet<String> {
        BTreeSet::from(["a name that is too long".to_owned(), "lamp".to_owned()])
    }

    #[test]
    fn locates_devices_of_version_0_1_by_consumer_name() {
        let locations = locate_all(&board_list(None), &names_in_keys());

        let expected = BTreeMap::from([
            ("a name that is too long".to_owned(), output_at(address(4))),
            ("door".to_owned(), DeviceLocation { address: address(0), is_output: false }),
            ("lamp".to_owned(), output_at(address(17))),
        ]);
        assert_eq!(locations, expected);
    }

    #[test]
    fn ignores_consumer_names_if_the_list_has_devices() {
        let list = board_list(Some(json!({
            "light": { "line": "GPIO17", "direction": "output" },
            "blinds": { "line": "left", "direction": "output" },
        })));

        let locations = locate_all(&list, &names_in_keys());

        let expected = BTreeMap::from([
            ("blinds".to_owned(), output_at("left".to_owned())),
            ("light".to_owned(), output_at(address(17))),
        ]);
        assert_eq!(locations, expected);
    }

    #[test]
    fn converts_line_numbers_and_keeps_addresses() {
        let list = board_list(None);

        assert_eq!(line_address(&list, "GPIO0"), address(0));
        assert_eq!(line_address(&list, "pinctrl-bcm2711:17"), address(17));
    }
}
