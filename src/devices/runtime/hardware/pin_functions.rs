//! Finds the lines of a Raspberry Pi that the kernel has given to a UART, an I2C or SPI bus, a
//! sound card or another peripheral.
//!
//! The GPIO driver lists such a line as a free input, and any request disconnects it from its
//! peripheral until the next boot. Only the device tree knows better:
//!
//! ```text
//!   a device's node:             pinctrl-0 = the phandles of its groups of pins
//!   a child of the chip's node:  phandle, and brcm,pins = <2 3> or pins = "gpio2", "gpio3"
//! ```
//!
//! Numbers are big-endian and have 32 bits. Each string ends with a zero byte.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::sysfs::list_dir;

/// The firmware can connect the UART without saying so in the device tree.
const UART_LINES: [u32; 2] = [14, 15];

/// The lines of the header's I2C and SPI buses.
const BUS_LINES: [u32; 9] = [0, 1, 2, 3, 7, 8, 9, 10, 11];

/// Returns the offsets of the lines that a peripheral may use. `chip_node` is the chip's directory
/// in the device tree.
pub(super) fn peripheral_lines(sys: &Path, chip_node: &Path) -> BTreeSet<u32> {
    let mut lines = BTreeSet::from(UART_LINES);
    // A container hides the device tree.
    if !chip_node.is_dir() {
        lines.extend(BUS_LINES);
        return lines;
    }

    let groups_in_use = groups_in_use(sys);
    for (_, group) in list_dir(chip_node) {
        if read_numbers(&group.join("phandle")).iter().any(|id| groups_in_use.contains(id)) {
            lines.extend(read_pins(&group));
        }
    }
    lines
}

/// The kernel creates devices only for the nodes that are enabled.
fn groups_in_use(sys: &Path) -> BTreeSet<u32> {
    let mut groups = BTreeSet::new();
    for bus in ["bus/platform/devices", "bus/amba/devices"] {
        for (_, device) in list_dir(&sys.join(bus)) {
            groups.extend(read_numbers(&device.join("of_node/pinctrl-0")));
        }
    }
    groups
}

fn read_pins(group: &Path) -> Vec<u32> {
    let mut pins = read_numbers(&group.join("brcm,pins"));

    let names = fs::read_to_string(group.join("pins")).unwrap_or_default();
    for name in names.split('\0') {
        pins.extend(name.strip_prefix("gpio").and_then(|number| number.parse::<u32>().ok()));
    }
    pins
}

/// A missing property counts as empty.
fn read_numbers(property: &Path) -> Vec<u32> {
    let bytes = fs::read(property).unwrap_or_default();
    let (numbers, _) = bytes.as_chunks();
    numbers.iter().copied().map(u32::from_be_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hardware::sysfs::fake::fake_sysfs;

    #[test]
    fn finds_the_pins_of_enabled_devices() {
        let sys = fake_sysfs(&[
            ("bus/platform/devices/i2c/of_node/pinctrl-0", "\0\0\0\x01"),
            ("bus/amba/devices/serial/of_node/pinctrl-0", "\0\0\0\x09\0\0\0\x02"),
            ("gpio/i2c/phandle", "\0\0\0\x01"),
            ("gpio/i2c/brcm,pins", "\0\0\0\x02\0\0\0\x03"),
            ("gpio/uart/phandle", "\0\0\0\x02"),
            ("gpio/uart/pins", "gpio4\0gpio5\0"),
            ("gpio/spi/phandle", "\0\0\0\x03"),
            ("gpio/spi/brcm,pins", "\0\0\0\x09"),
        ]);

        let lines = peripheral_lines(sys.path(), &sys.path().join("gpio"));

        assert_eq!(lines, BTreeSet::from([2, 3, 4, 5, 14, 15]));
    }
}
