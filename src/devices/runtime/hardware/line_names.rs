//! Resolves line names on a board with any number of GPIO chips.
//!
//! Line names come from the board's device tree or from the chip's driver. Many lines have no name.
//! Two chips of the same model have identical line names and identical labels.
//!
//! So each line also has *addresses*, `chip:offset`, such as `pinctrl-bcm2711:17` or `1-0020:3`.
//! The *offset* is the number of the line on its chip. A config can use a name or an address, and
//! either must select exactly one line:
//!
//! - If an expander and the pin header both have a line with some name, the name selects the
//!   header's line.
//! - A Raspberry Pi's *internal* lines, which are not on its header, have only addresses. They
//!   connect the SD card and the Wi-Fi chip, and the kernel does not protect them.
//! - A name that another chip could have too is *bound* to the chip on which it was first used.

use std::collections::BTreeMap;

/// The label prefix of the chips that provide the lines of a pin header.
const HEADER_LABEL_PREFIX: &str = "pinctrl-";

/// The labels of that chip on all models of the Raspberry Pi.
const PI_LABELS: [&str; 3] = ["pinctrl-bcm2835", "pinctrl-bcm2711", "pinctrl-rp1"];

/// The header has GPIO0 to GPIO27.
const PI_HEADER_LINES: u32 = 28;

/// The first models have a shorter header, and use these lines among the first 28 themselves.
const PI_1_INTERNAL_PREFIXES: [&str; 3] = ["LAN_RUN", "CAM_", "STATUS_LED"];

/// For a line as the config spells it, the [`ChipNames::identity`] of its chip.
pub(crate) type ChipBindings = BTreeMap<String, String>;

pub(super) struct ChipNames {
    /// The name from the driver, such as `pinctrl-bcm2711`.
    pub(super) label: String,
    /// Where the chip is connected, such as `1-0020` on an I2C bus. Empty if it is unknown.
    pub(super) port: String,
    /// The parent device. It is the `port`, unless a driver has put a device in between.
    pub(super) parent: String,
    /// The name in `/dev`, such as `gpiochip0`.
    pub(super) file_name: String,
    /// The chip is on an I2C, SPI or USB bus.
    pub(super) is_expander: bool,
    /// The offset and the kernel's name of each line.
    pub(super) lines: Vec<(u32, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LinePosition {
    /// The index of the line's chip.
    pub(super) chip: usize,
    pub(super) offset: u32,
}

/// A name that does not select exactly one line.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineNameError {
    #[error("there is no GPIO chip {chip:?}. Run `solder gpio list` to see all lines")]
    NoSuchChip { chip: String },
    #[error("{chip} has no line {offset}")]
    NoSuchOffset { chip: String, offset: u32 },
    #[error("there is no line {line:?}. Run `solder gpio list` to see all lines")]
    NoSuchLine { line: String },
    #[error(
        "{line:?} is not a line name. Run `solder gpio list` to see how to refer to unnamed lines"
    )]
    Placeholder { line: String },
    #[error(
        "{} lines are named {line:?}. Choose one by writing {}",
        addresses.len(),
        addresses.join(" or ")
    )]
    Ambiguous { line: String, addresses: Vec<String> },
    #[error(
        "{line} is not on the pin header, and the board itself may need it. Name a pin by its \
         number, as in pin37. To use this line anyway, write {address}"
    )]
    Internal { line: String, address: String },
    #[error(
        "{line} was a line of the {chip}, and would now be on another chip. Reconnect the first \
         chip. Or, to move the device, change its line to {address} and restart Solder"
    )]
    OtherChip { line: String, chip: String, address: String },
}

/// Device trees use `-` for a line that is unconnected or has no name.
fn is_nameless(name: &str) -> bool {
    matches!(name, "" | "-")
}

/// Splits `chip:offset`. Returns `None` for a name.
fn parse_address(line: &str) -> Option<(&str, u32)> {
    let (chip, offset) = line.rsplit_once(':')?;
    Some((chip, offset.parse().ok()?))
}

impl ChipNames {
    /// Users see the first of these names that selects this chip.
    fn names(&self) -> impl Iterator<Item = &str> {
        let names = [&self.label, &self.port, &self.parent, &self.file_name];
        names.into_iter().map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Tells this chip from others of its model, even after a reboot.
    fn identity(&self) -> String {
        if self.is_expander && !self.port.is_empty() {
            format!("{} at {}", self.label, self.port)
        } else {
            self.label.clone()
        }
    }

    pub(super) fn is_pi_header(&self) -> bool {
        PI_LABELS.contains(&self.label.as_str())
    }

    fn is_header(&self) -> bool {
        self.label.starts_with(HEADER_LABEL_PREFIX)
    }

    fn line_name(&self, offset: u32) -> Option<&str> {
        let (_, name) = self.lines.iter().find(|(other, _)| *other == offset)?;
        Some(name)
    }

    fn has_offset(&self, offset: u32) -> bool {
        self.line_name(offset).is_some()
    }

    /// Returns the offsets of the lines with this name.
    fn offsets_named(&self, name: &str) -> Vec<u32> {
        let named = self.lines.iter().filter(|(_, other)| other == name);
        let offsets: Vec<u32> = named.map(|(offset, _)| *offset).collect();
        if !offsets.is_empty() || !self.is_header() {
            return offsets;
        }

        // Fall back to the offset, which is correct on all models. Older kernels do not name lines,
        // and some lines are named after their function.
        match name.strip_prefix("GPIO").and_then(|offset| offset.parse().ok()) {
            Some(offset) if self.has_offset(offset) => vec![offset],
            _ => Vec::new(),
        }
    }
}

/// The names of all lines that a board has now.
pub(super) struct LineNames {
    pub(super) chips: Vec<ChipNames>,
    pub(super) bindings: ChipBindings,
}

impl LineNames {
    /// Resolves a name or an address.
    pub(super) fn find(&self, line: &str) -> Result<LinePosition, LineNameError> {
        let matches = self.matches(line)?;
        let allowed = self.allowed(line, &matches);
        if let [position] = allowed[..] {
            return Ok(position);
        }

        let line = line.to_owned();
        if !allowed.is_empty() {
            let addresses = allowed.iter().map(|&position| self.address(position)).collect();
            return Err(LineNameError::Ambiguous { line, addresses });
        }

        let address = self.address(matches[0]);
        Err(match self.bindings.get(&line) {
            Some(chip) => LineNameError::OtherChip { line, chip: chip.clone(), address },
            None => LineNameError::Internal { line, address },
        })
    }

    /// Returns the chip to which `line` must be bound when it is used at this position. `None`: it
    /// could not come to mean a line of another chip.
    pub(super) fn binding(&self, line: &str, position: LinePosition) -> Option<String> {
        let chip = &self.chips[position.chip];
        let can_move = match parse_address(line) {
            Some((name, _)) if name == chip.file_name => true,
            Some((name, _)) if name == chip.port => false,
            _ => chip.is_expander,
        };
        can_move.then(|| chip.identity())
    }

    /// Returns the first address that selects this line.
    pub(super) fn address(&self, position: LinePosition) -> String {
        let first = self.addresses(position).find(|address| self.selects(address, position));
        first.unwrap_or_else(|| {
            format!("{}:{}", self.chips[position.chip].file_name, position.offset)
        })
    }

    /// Returns every name and address that selects this line. Users see the first.
    pub(super) fn all_names(&self, position: LinePosition) -> Vec<String> {
        let chip = &self.chips[position.chip];
        let number = format!("GPIO{}", position.offset);
        let kernel_name = chip.line_name(position.offset).unwrap_or_default().to_owned();

        // The names of a Raspberry Pi's lines differ between kernels, but their numbers do not.
        let preferred =
            if chip.is_pi_header() { [number, kernel_name] } else { [kernel_name, number] };

        let mut names = Vec::new();
        for name in preferred.into_iter().chain(self.addresses(position)) {
            if !names.contains(&name) && self.selects(&name, position) {
                names.push(name);
            }
        }
        names
    }

    /// Tells whether this is a Raspberry Pi's own line that is not on its header.
    pub(super) fn is_internal(&self, position: LinePosition) -> bool {
        let chip = &self.chips[position.chip];
        if !chip.is_pi_header() {
            return !chip.is_expander && self.chips.iter().any(ChipNames::is_pi_header);
        }

        let name = chip.line_name(position.offset).unwrap_or_default();
        position.offset >= PI_HEADER_LINES
            || PI_1_INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    }

    fn addresses(&self, position: LinePosition) -> impl Iterator<Item = String> {
        self.chips[position.chip].names().map(move |chip| format!("{chip}:{}", position.offset))
    }

    fn selects(&self, line: &str, position: LinePosition) -> bool {
        self.matches(line).is_ok_and(|matches| self.allowed(line, &matches) == [position])
    }

    /// Returns those of its `matches` that `line` may select.
    fn allowed(&self, line: &str, matches: &[LinePosition]) -> Vec<LinePosition> {
        let mut allowed = matches.to_vec();
        if let Some(identity) = self.bindings.get(line) {
            allowed.retain(|position| self.chips[position.chip].identity() == *identity);
        }
        if parse_address(line).is_some() {
            return allowed;
        }

        allowed.retain(|&position| !self.is_internal(position));
        let mut on_header = allowed.clone();
        on_header.retain(|position| self.chips[position.chip].is_header());
        if on_header.len() == 1 { on_header } else { allowed }
    }

    /// Returns the lines that have this name or address. The result is never empty.
    fn matches(&self, line: &str) -> Result<Vec<LinePosition>, LineNameError> {
        match parse_address(line) {
            Some((chip_name, offset)) => self.matches_of_address(chip_name, offset),
            None => self.matches_of_name(line),
        }
    }

    fn matches_of_address(
        &self,
        chip_name: &str,
        offset: u32,
    ) -> Result<Vec<LinePosition>, LineNameError> {
        let mut matches = Vec::new();
        for (index, chip) in self.chips.iter().enumerate() {
            if chip.names().any(|name| name == chip_name) {
                matches.push(LinePosition { chip: index, offset });
            }
        }
        if matches.is_empty() {
            return Err(LineNameError::NoSuchChip { chip: chip_name.to_owned() });
        }

        matches.retain(|position| self.chips[position.chip].has_offset(offset));
        if matches.is_empty() {
            return Err(LineNameError::NoSuchOffset { chip: chip_name.to_owned(), offset });
        }
        Ok(matches)
    }

    fn matches_of_name(&self, line: &str) -> Result<Vec<LinePosition>, LineNameError> {
        if is_nameless(line) {
            return Err(LineNameError::Placeholder { line: line.to_owned() });
        }

        let mut matches = Vec::new();
        for (index, chip) in self.chips.iter().enumerate() {
            for offset in chip.offsets_named(line) {
                matches.push(LinePosition { chip: index, offset });
            }
        }
        if matches.is_empty() {
            return Err(LineNameError::NoSuchLine { line: line.to_owned() });
        }
        Ok(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(chip: usize, offset: u32) -> LinePosition {
        LinePosition { chip, offset }
    }

    fn chip([label, port, file_name]: [&str; 3], lines: &[&str]) -> ChipNames {
        let lines =
            lines.iter().enumerate().map(|(offset, name)| (offset as u32, (*name).to_owned()));
        ChipNames {
            label: label.to_owned(),
            port: port.to_owned(),
            parent: port.to_owned(),
            file_name: file_name.to_owned(),
            is_expander: !port.ends_with(".gpio"),
            lines: lines.collect(),
        }
    }

    fn board_with(chips: Vec<ChipNames>) -> LineNames {
        LineNames { chips, bindings: ChipBindings::new() }
    }

    fn relays(port: &str, file_name: &str) -> ChipNames {
        chip(["pcf8574", port, file_name], &["RELAY0", "RELAY1", "GPIO2"])
    }

    /// A Raspberry Pi 5 with two identical relay boards.
    fn board() -> LineNames {
        let mut header = vec!["ID_SDA", "ID_SCL", "GPIO2", "GPIO3"];
        header.resize(28, "-");
        header.push("PCIE_RP1_WAKE");

        board_with(vec![
            chip(["pinctrl-rp1", "1f000d0000.gpio", "gpiochip0"], &header),
            chip(
                ["gpio-brcmstb@107d508500", "107d508500.gpio", "gpiochip10"],
                &["-", "2712_BOOT_CS_N", "", "-"],
            ),
            relays("1-0020", "gpiochip11"),
            relays("1-0021", "gpiochip12"),
        ])
    }

    #[test]
    fn finds_lines_by_name_and_by_address() {
        for (line, (chip, offset)) in [
            ("GPIO3", (0, 3)),
            // The header's line wins, although the relay boards also have a GPIO2.
            ("GPIO2", (0, 2)),
            ("GPIO0", (0, 0)),
            ("ID_SDA", (0, 0)),
            ("pinctrl-rp1:5", (0, 5)),
            ("pinctrl-rp1:28", (0, 28)),
            ("gpio-brcmstb@107d508500:1", (1, 1)),
            ("1-0021:1", (3, 1)),
            ("gpiochip11:1", (2, 1)),
        ] {
            assert_eq!(board().find(line), Ok(position(chip, offset)), "{line}");
        }
    }

    #[test]
    fn rejects_names_that_select_no_line() {
        for (line, expected) in [
            ("-", "\"-\" is not a line name"),
            ("", "\"\" is not a line name"),
            ("GPIO29", "there is no line \"GPIO29\""),
            ("relay:1", "there is no GPIO chip \"relay\""),
            ("pinctrl-rp1:29", "pinctrl-rp1 has no line 29"),
            ("pcf8574:3", "pcf8574 has no line 3"),
        ] {
            let error = board().find(line).expect_err(line);
            assert!(error.to_string().starts_with(expected), "{line}");
        }
    }

    #[test]
    fn an_internal_line_of_a_raspberry_pi_needs_its_address() {
        for (line, address) in [
            ("GPIO28", "pinctrl-rp1:28"),
            ("PCIE_RP1_WAKE", "pinctrl-rp1:28"),
            ("2712_BOOT_CS_N", "gpio-brcmstb@107d508500:1"),
        ] {
            let expected = LineNameError::Internal { line: line.into(), address: address.into() };
            assert_eq!(board().find(line), Err(expected));
        }

        let pi_1 = chip(["pinctrl-bcm2835", "20200000.gpio", "gpiochip0"], &["SDA0", "LAN_RUN"]);
        assert!(matches!(
            board_with(vec![pi_1]).find("GPIO1"),
            Err(LineNameError::Internal { .. })
        ));

        let beaglebone = chip(["gpio-0-31", "4804c000.gpio", "gpiochip0"], &["P8_25"]);
        assert_eq!(board_with(vec![beaglebone]).find("P8_25"), Ok(position(0, 0)));
    }

    #[test]
    fn rejects_a_name_that_two_chips_have() {
        for line in ["RELAY1", "pcf8574:1"] {
            let expected =
                format!("2 lines are named {line:?}. Choose one by writing 1-0020:1 or 1-0021:1");
            assert_eq!(board().find(line).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn a_line_stays_on_the_chip_on_which_it_was_first_used() {
        for line in ["RELAY1", "pcf8574:1", "gpiochip1:1"] {
            let mut board = board_with(vec![relays("1-0020", "gpiochip1")]);
            let chip = board.binding(line, position(0, 1)).expect("the name could move");
            board.bindings.insert(line.to_owned(), chip.clone());

            board.chips.insert(0, relays("1-0021", "gpiochip0"));
            assert_eq!(board.find(line), Ok(position(1, 1)), "{line}");

            board.chips = vec![relays("1-0021", "gpiochip1")];
            let Err(LineNameError::OtherChip { address, .. }) = board.find(line) else {
                panic!("{line} has moved");
            };
            assert_eq!(board.find(&address), Ok(position(0, 1)), "{line}");
        }
    }

    #[test]
    fn a_header_line_and_a_bus_address_need_no_binding() {
        assert_eq!(board().binding("GPIO3", position(0, 3)), None);
        assert_eq!(board().binding("pinctrl-rp1:3", position(0, 3)), None);
        assert_eq!(board().binding("1-0020:1", position(2, 1)), None);
    }

    #[test]
    fn lists_every_name_that_finds_a_line() {
        let board = board();

        assert_eq!(
            board.all_names(position(0, 0)),
            ["GPIO0", "ID_SDA", "pinctrl-rp1:0", "1f000d0000.gpio:0", "gpiochip0:0"]
        );
        assert_eq!(board.all_names(position(0, 4))[..2], ["GPIO4", "pinctrl-rp1:4"]);
        assert_eq!(board.all_names(position(2, 2)), ["1-0020:2", "gpiochip11:2"]);
    }

    #[test]
    fn identical_chips_are_addressed_by_file_name() {
        let expander = |file| chip(["usb", "", file], &["", "-"]);
        let board = board_with(vec![expander("gpiochip1"), expander("gpiochip2")]);

        assert_eq!(board.address(position(1, 0)), "gpiochip2:0");
        assert_eq!(board.find("gpiochip2:0"), Ok(position(1, 0)));
    }
}
