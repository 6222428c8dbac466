//! Resolves line names on a board with any number of GPIO chips.
//!
//! Line names come from the board's device tree or from the chip's driver. Many lines have no name.
//! Two chips of the same model have identical line names and identical labels.
//!
//! So each line also has an *address*, `chip:offset`, such as `pinctrl-bcm2711:17`. The *offset* is
//! the number of the line on its chip. A config can use either a name or an address.
//!
//! If an expander and the pin header both have a line with some name, the name selects the header's
//! line. Two chips with the same label are named by their bus address, as in `1-0020:3`.

/// The label prefix of the chips that provide the lines of a Raspberry Pi's pin header.
const HEADER_LABEL_PREFIX: &str = "pinctrl-";

pub(super) struct ChipNames {
    /// The name from the driver, such as `pinctrl-bcm2711`.
    pub(super) label: String,
    /// The parent device, such as `1-0020` on an I2C bus. Empty if it is unknown.
    pub(super) parent: String,
    /// The name in `/dev`, such as `gpiochip0`.
    pub(super) file_name: String,
    /// The offset and the kernel's name of each line.
    pub(super) lines: Vec<(u32, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LinePosition {
    /// The index of the line's chip.
    pub(super) chip: usize,
    pub(super) offset: u32,
}

/// A name that selects no line.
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
}

/// A name that matches several lines. Solder uses the first line.
#[derive(Debug, PartialEq, Eq, derive_more::Display)]
#[display(
    "{} lines are named {line:?}, and Solder uses {}. To choose a line, specify {}",
    addresses.len(),
    addresses[0],
    addresses.join(" or ")
)]
pub(super) struct Ambiguity {
    line: String,
    addresses: Vec<String>,
}

/// Device trees use `-` for a line that is unconnected or has no name.
fn is_nameless(name: &str) -> bool {
    matches!(name, "" | "-")
}

impl ChipNames {
    /// Users see the first of these names that no other chip has.
    fn names(&self) -> [&str; 3] {
        [&self.label, &self.parent, &self.file_name]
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
        // and GPIO0 and GPIO1 are named after their function.
        match name.strip_prefix("GPIO").and_then(|offset| offset.parse().ok()) {
            Some(offset) if self.has_offset(offset) => vec![offset],
            _ => Vec::new(),
        }
    }
}

/// Returns the address that selects exactly this line.
pub(super) fn address(chips: &[ChipNames], position: LinePosition) -> String {
    let chip = &chips[position.chip];
    let is_unique = |name: &&str| !name.is_empty() && chips_named(chips, name).count() == 1;
    let chip_name = chip.names().into_iter().find(is_unique).unwrap_or(&chip.file_name);

    format!("{chip_name}:{}", position.offset)
}

/// Returns the line's name if that name selects exactly this line. Otherwise returns its address.
pub(super) fn name(chips: &[ChipNames], position: LinePosition) -> String {
    if let Some(name) = chips[position.chip].line_name(position.offset)
        && let Ok(matches) = find_all(chips, name)
        && matches == [position]
    {
        return name.to_owned();
    }
    address(chips, position)
}

/// Resolves a name or an address. Also returns a warning if it is ambiguous.
pub(super) fn find(
    chips: &[ChipNames],
    line: &str,
) -> Result<(LinePosition, Option<Ambiguity>), LineNameError> {
    let matches = find_all(chips, line)?;
    if let [position] = matches[..] {
        return Ok((position, None));
    }

    // Version 0.1 used the first match, so an ambiguous name is only a warning and existing configs
    // keep working.
    let addresses = matches.iter().map(|position| address(chips, *position)).collect();
    Ok((matches[0], Some(Ambiguity { line: line.to_owned(), addresses })))
}

/// Returns the lines that match a name or an address. The result is never empty.
fn find_all(chips: &[ChipNames], line: &str) -> Result<Vec<LinePosition>, LineNameError> {
    if let Some((chip_name, offset)) = line.rsplit_once(':')
        && let Ok(offset) = offset.parse()
    {
        find_by_address(chips, chip_name, offset)
    } else {
        find_by_name(chips, line)
    }
}

fn find_by_address(
    chips: &[ChipNames],
    chip_name: &str,
    offset: u32,
) -> Result<Vec<LinePosition>, LineNameError> {
    let matches: Vec<_> =
        chips_named(chips, chip_name).map(|chip| LinePosition { chip, offset }).collect();

    match matches[..] {
        [] => Err(LineNameError::NoSuchChip { chip: chip_name.to_owned() }),
        [position] if !chips[position.chip].has_offset(offset) => {
            Err(LineNameError::NoSuchOffset { chip: chip_name.to_owned(), offset })
        }
        _ => Ok(matches),
    }
}

fn find_by_name(chips: &[ChipNames], line: &str) -> Result<Vec<LinePosition>, LineNameError> {
    if is_nameless(line) {
        return Err(LineNameError::Placeholder { line: line.to_owned() });
    }

    let mut matches = Vec::new();
    for (index, chip) in chips.iter().enumerate() {
        for offset in chip.offsets_named(line) {
            matches.push(LinePosition { chip: index, offset });
        }
    }
    if matches.is_empty() {
        return Err(LineNameError::NoSuchLine { line: line.to_owned() });
    }

    // An expander may repeat the names of the header. The header's line wins.
    let on_header: Vec<_> =
        matches.iter().copied().filter(|position| chips[position.chip].is_header()).collect();
    if on_header.len() == 1 { Ok(on_header) } else { Ok(matches) }
}

/// Returns the indexes of the chips that have this name.
fn chips_named(chips: &[ChipNames], name: &str) -> impl Iterator<Item = usize> {
    (0..chips.len()).filter(move |&index| chips[index].names().contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(chip: usize, offset: u32) -> LinePosition {
        LinePosition { chip, offset }
    }

    fn chip([label, parent, file_name]: [&str; 3], lines: &[&str]) -> ChipNames {
        let lines =
            lines.iter().enumerate().map(|(offset, name)| (offset as u32, (*name).to_owned()));
        ChipNames {
            label: label.to_owned(),
            parent: parent.to_owned(),
            file_name: file_name.to_owned(),
            lines: lines.collect(),
        }
    }

    /// A Raspberry Pi 5 with two identical relay boards.
    fn board() -> Vec<ChipNames> {
        let relays = ["RELAY0", "RELAY1", "GPIO2"];
        vec![
            chip(
                ["pinctrl-rp1", "1f000d0000.gpio", "gpiochip0"],
                &["ID_SDA", "ID_SCL", "GPIO2", "GPIO3", "-", "-"],
            ),
            chip(
                ["gpio-brcmstb@107d508500", "107d508500.gpio", "gpiochip10"],
                &["-", "2712_BOOT_CS_N", "", "-"],
            ),
            chip(["pcf8574", "1-0020", "gpiochip11"], &relays),
            chip(["pcf8574", "1-0021", "gpiochip12"], &relays),
        ]
    }

    #[test]
    fn finds_lines_by_name_and_by_address() {
        for (line, (chip, offset)) in [
            ("GPIO3", (0, 3)),
            // The header's line wins, although the relay boards also have a GPIO2.
            ("GPIO2", (0, 2)),
            ("GPIO0", (0, 0)),
            ("ID_SDA", (0, 0)),
            ("2712_BOOT_CS_N", (1, 1)),
            ("pinctrl-rp1:5", (0, 5)),
            ("1-0021:1", (3, 1)),
            ("gpiochip11:1", (2, 1)),
        ] {
            assert_eq!(find(&board(), line), Ok((position(chip, offset), None)), "{line}");
        }
    }

    #[test]
    fn rejects_names_that_select_no_line() {
        for (line, expected) in [
            ("-", "\"-\" is not a line name"),
            ("", "\"\" is not a line name"),
            ("GPIO9", "there is no line \"GPIO9\""),
            ("relay:1", "there is no GPIO chip \"relay\""),
            ("pinctrl-rp1:6", "pinctrl-rp1 has no line 6"),
        ] {
            let error = find(&board(), line).expect_err(line);
            assert!(error.to_string().starts_with(expected), "{line}");
        }
    }

    #[test]
    fn an_ambiguous_name_selects_the_first_line_with_a_warning() {
        for line in ["RELAY1", "pcf8574:1"] {
            let (found, ambiguity) = find(&board(), line).unwrap();

            let warning = format!(
                "2 lines are named {line:?}, and Solder uses 1-0020:1. To choose a line, specify \
                 1-0020:1 or 1-0021:1"
            );
            assert_eq!(found, position(2, 1));
            assert_eq!(ambiguity.unwrap().to_string(), warning);
        }
    }

    #[test]
    fn every_line_is_listed_under_a_name_that_finds_it() {
        let board = board();

        let mut names = Vec::new();
        for (index, chip) in board.iter().enumerate() {
            for (offset, _) in &chip.lines {
                let position = position(index, *offset);
                let name = name(&board, position);
                assert_eq!(find(&board, &name), Ok((position, None)), "{name}");
                names.push(name);
            }
        }

        assert_eq!(names[2..5], ["GPIO2", "GPIO3", "pinctrl-rp1:4"]);
        assert_eq!(names[10..13], ["1-0020:0", "1-0020:1", "1-0020:2"]);
    }

    #[test]
    fn identical_chips_are_addressed_by_file_name() {
        let expander = |file| chip(["usb", "", file], &["", "-"]);
        let board = [expander("gpiochip1"), expander("gpiochip2")];

        assert_eq!(name(&board, position(1, 0)), "gpiochip2:0");
        assert_eq!(find(&board, "gpiochip2:0"), Ok((position(1, 0), None)));
    }
}
