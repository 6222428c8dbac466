//! Determines from a [`BoardList`] which line each device uses, so that renamed devices can be
//! recognized.

use std::collections::BTreeMap;

use solder_device_logic::BoardList;

/// Identifies a device's hardware.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DeviceLocation {
    /// The line, as `chip:offset` if that is known.
    pub(super) address: String,
    pub(super) is_output: bool,
}

/// Returns the line of each device in a list.
pub(super) fn locate_all(list: &BoardList) -> BTreeMap<String, DeviceLocation> {
    let mut locations = BTreeMap::new();
    for (name, device) in &list.devices {
        let address = line_address(list, &device.line);
        locations.insert(name.clone(), DeviceLocation { address, is_output: device.is_output() });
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

#[cfg(test)]
mod tests {
    use solder_device_logic::ListedLine;

    use super::*;

    #[test]
    fn converts_line_names_and_numbers_and_keeps_other_texts() {
        let address = "pinctrl-bcm2711:0";
        let line =
            ListedLine { name: "ID_SDA".into(), address: address.into(), ..ListedLine::default() };
        let list = BoardList { lines: vec![line], ..BoardList::default() };

        for line in ["ID_SDA", "GPIO0", address] {
            assert_eq!(line_address(&list, line), address);
        }
        assert_eq!(line_address(&list, "left"), "left");
    }
}
