//! Determines from a board's list which line each device uses, so that renamed devices can be
//! recognized.
//!
//! The lists of version 0.1 do not include devices. There, the device name is taken from the line's
//! consumer name, which the kernel truncates if it is too long.

use std::collections::{BTreeMap, BTreeSet};

use solder_control::device::{BoardList, ListedDevice, ListedLine};

/// Identifies a device's hardware: its line (as `chip:offset`, if known), and whether it is an
/// output.
pub(super) type DeviceLocation = (String, bool);

/// Returns the line of each device in a list. `known` holds the device names in the board's keys,
/// which are used to complete truncated names.
pub(super) fn locate_all(
    list: &BoardList,
    known: &BTreeSet<String>,
) -> BTreeMap<String, DeviceLocation> {
    let listed = list.devices.iter().flatten();
    let locate = |device: &ListedDevice| (line_address(list, &device.line), device.is_output());
    let mut locations =
        BTreeMap::from_iter(listed.map(|(name, device)| (name.clone(), locate(device))));
    for (name, line) in list.v0_1_devices() {
        if let Some(name) = complete_name(name, known) {
            locations.entry(name).or_insert_with(|| (line.address.clone(), line.is_output()));
        }
    }
    locations
}

/// Converts a line name to `chip:offset`, such as `pinctrl-bcm2711:17`. Other texts are returned
/// unchanged.
pub(super) fn line_address(list: &BoardList, line: &str) -> String {
    let by_name = || list.lines.iter().find(|listed| listed.name == line);
    // The kernel names some lines after their function, while configs refer to them by number.
    let number = line.strip_prefix("GPIO").map(|number| format!(":{number}"));
    let is_header_line = |ListedLine { address, .. }: &&ListedLine| {
        number
            .as_ref()
            .is_some_and(|number| address.starts_with("pinctrl-") && address.ends_with(number))
    };
    let found = by_name().or_else(|| list.lines.iter().find(is_header_line));
    found.map_or(line, |listed| &listed.address).to_owned()
}

/// Completes a name that may be truncated. Returns `None` if no known name or several known names
/// match.
fn complete_name(name: &str, known: &BTreeSet<String>) -> Option<String> {
    // Truncation removes a multi-byte character entirely, so a truncated name can be shorter than
    // the limit.
    if name.len() + char::MAX.len_utf8() <= ListedLine::DEVICE_BYTES_MAX || known.contains(name) {
        return Some(name.to_owned());
    }
    let mut longer = known.iter().filter(|known| known.starts_with(name));
    let first = longer.next();
    first.filter(|_| longer.next().is_none()).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_in_lists_of_both_versions() {
        let lines = r#"{"lines":[
            {"name":"GPIO17","place":"pinctrl-bcm2711:17","direction":"output","user":"solder lamp"},
            {"name":"ID_SDA","place":"pinctrl-bcm2711:0","direction":"input","user":"solder door"},
            {"name":"GPIO4","place":"pinctrl-bcm2711:4","direction":"output","user":"solder a name that is too lo"},
            {"name":"GPIO5","place":"pinctrl-bcm2711:5","direction":"input","user":"w1"}]"#;
        let parse = |text: String| BoardList::parse(text.as_bytes()).expect("a list");
        let known = BTreeSet::from(["a name that is too long".to_owned(), "lamp".to_owned()]);
        let at = |number: u32, is_output| (format!("pinctrl-bcm2711:{number}"), is_output);
        let expected = [
            ("a name that is too long", at(4, true)),
            ("door", at(0, false)),
            ("lamp", at(17, true)),
        ];
        let found = locate_all(&parse(format!("{lines}}}")), &known);
        assert_eq!(found, expected.map(|(name, at)| (name.to_owned(), at)).into());
        let devices = r#","devices":{"light":{"line":"GPIO17","direction":"output"},"blinds":{"line":"left","direction":"output"}}}"#;
        let new = parse(format!("{lines}{devices}"));
        let expected = [("blinds", ("left".to_owned(), true)), ("light", at(17, true))];
        assert_eq!(
            locate_all(&new, &known),
            expected.map(|(name, at)| (name.to_owned(), at)).into()
        );
        assert_eq!(
            (line_address(&new, "GPIO0"), line_address(&new, "pinctrl-bcm2711:17")),
            (at(0, true).0, at(17, true).0)
        );
    }
}
