//! Resolves line names on a board with any number of GPIO chips.
//!
//! Line names come from the board's device tree or from the chip's driver. Many lines have no name.
//! Two chips of the same model have identical line names and identical labels.

/// The label prefix of the chips that provide the lines of a Raspberry Pi's pin header.
const HEADER_LABEL_PREFIX: &str = "pinctrl-";

pub(super) struct ChipNames {
    /// The chip's label (`pinctrl-bcm2711`), its parent device (`1-0020` on an I2C bus), and its
    /// file name. Users see the first of these names that no other chip has.
    pub(super) names: [String; 3],
    /// The offset and the kernel's name of each line.
    pub(super) lines: Vec<(u32, String)>,
}

/// The position of a line: the index of its chip, and its offset on that chip.
pub(super) type LinePosition = (usize, u32);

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
    fn is_header(&self) -> bool {
        self.names[0].starts_with(HEADER_LABEL_PREFIX)
    }

    fn has_offset(&self, offset: u32) -> bool {
        self.lines.iter().any(|(other, _)| *other == offset)
    }

    /// Returns the offsets of the lines with this name.
    fn offsets_named(&self, name: &str) -> Vec<u32> {
        let named = self.lines.iter().filter(|(_, other)| other == name);
        let named: Vec<u32> = named.map(|(offset, _)| *offset).collect();
        // Fall back to the offset, which is correct on all models. Older kernels do not name lines,
        // and GPIO0 and GPIO1 are named after their function.
        let offset = name.strip_prefix("GPIO").and_then(|offset| offset.parse().ok());
        let offset = offset
            .filter(|offset| named.is_empty() && self.is_header() && self.has_offset(*offset));
        named.into_iter().chain(offset).collect()
    }
}

/// Returns the `chip:offset` name that selects exactly this line in a config, such as
/// `pinctrl-bcm2711:17`.
pub(super) fn address(chips: &[ChipNames], (chip, offset): LinePosition) -> String {
    let is_unique = |name: &&String| {
        chips.iter().filter(|other| other.names.contains(name)).count() == 1 && !name.is_empty()
    };
    let names = &chips[chip].names;
    format!("{}:{offset}", names.iter().find(is_unique).unwrap_or(&names[2]))
}

/// Returns the line's name if that name selects exactly this line. Otherwise returns its
/// `chip:offset` name.
pub(super) fn name(chips: &[ChipNames], (chip, offset): LinePosition) -> String {
    let name = chips[chip].lines.iter().find(|(other, _)| *other == offset).map(|(_, name)| name);
    let name = name.filter(|name| all(chips, name).is_ok_and(|all| all == [(chip, offset)]));
    name.cloned().unwrap_or_else(|| address(chips, (chip, offset)))
}

/// Resolves a line name. Also returns a warning if the name is ambiguous.
pub(super) fn find(
    chips: &[ChipNames],
    line: &str,
) -> Result<(LinePosition, Option<Ambiguity>), LineNameError> {
    let all = all(chips, line)?;
    // Version 0.1 used the first match, so an ambiguous name is only a warning and existing configs
    // keep working.
    let warning = (all.len() > 1).then(|| {
        let addresses: Vec<String> = all.iter().map(|position| address(chips, *position)).collect();
        Ambiguity { line: line.to_owned(), addresses }
    });
    Ok((all[0], warning))
}

/// Returns the lines that match this name. The result is never empty.
fn all(chips: &[ChipNames], line: &str) -> Result<Vec<LinePosition>, LineNameError> {
    let parts =
        line.rsplit_once(':').and_then(|(chip, offset)| Some((chip, offset.parse::<u32>().ok()?)));
    if let Some((chip_name, offset)) = parts {
        let all =
            (0..chips.len()).filter(|chip| chips[*chip].names.iter().any(|name| name == chip_name));
        let all: Vec<LinePosition> = all.map(|chip| (chip, offset)).collect();
        return match &all[..] {
            [] => Err(LineNameError::NoSuchChip { chip: chip_name.to_owned() }),
            [(chip, _)] if !chips[*chip].has_offset(offset) => {
                Err(LineNameError::NoSuchOffset { chip: chip_name.to_owned(), offset })
            }
            _ => Ok(all),
        };
    }
    if is_nameless(line) {
        return Err(LineNameError::Placeholder { line: line.to_owned() });
    }
    let lines_on =
        |chip: usize| chips[chip].offsets_named(line).into_iter().map(move |offset| (chip, offset));
    let all: Vec<LinePosition> = (0..chips.len()).flat_map(lines_on).collect();
    let header: Vec<_> = all.iter().copied().filter(|(chip, _)| chips[*chip].is_header()).collect();
    match (&all[..], &header[..]) {
        ([], _) => Err(LineNameError::NoSuchLine { line: line.to_owned() }),
        // An expander may repeat the names of the header.
        (_, [position]) => Ok(vec![*position]),
        _ => Ok(all),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chip(names: [&str; 3], lines: &[&str]) -> ChipNames {
        let lines =
            lines.iter().enumerate().map(|(offset, name)| (offset as u32, (*name).to_owned()));
        ChipNames { names: names.map(str::to_owned), lines: lines.collect() }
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
    fn a_name_means_one_line() {
        let board = board();
        for (line, place) in [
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
            assert_eq!(find(&board, line), Ok((place, None)), "{line}");
        }
        for (line, expected) in [
            ("-", "\"-\" is not a line name"),
            ("", "\"\" is not a line name"),
            ("GPIO9", "there is no line \"GPIO9\""),
            ("relay:1", "there is no GPIO chip \"relay\""),
            ("pinctrl-rp1:6", "pinctrl-rp1 has no line 6"),
        ] {
            assert!(
                find(&board, line).is_err_and(|error| error.to_string().starts_with(expected)),
                "{line}"
            );
        }
        for line in ["RELAY1", "pcf8574:1"] {
            let warning = format!(
                "2 lines are named {line:?}, and Solder uses 1-0020:1. To choose a line, specify 1-0020:1 or 1-0021:1"
            );
            let (position, ambiguity) = find(&board, line).unwrap();
            assert_eq!(position, (2, 1));
            assert_eq!(ambiguity.unwrap().to_string(), warning);
        }
    }

    #[test]
    fn every_line_is_listed_under_a_name_that_finds_it() {
        let board = board();
        let addresses =
            |chip: usize| board[chip].lines.iter().map(move |(offset, _)| (chip, *offset));
        let all: Vec<LinePosition> = (0..board.len()).flat_map(addresses).collect();
        let names: Vec<String> = all.iter().map(|position| name(&board, *position)).collect();
        for (place, name) in all.iter().zip(&names) {
            assert_eq!(find(&board, name), Ok((*place, None)), "{name}");
        }
        assert_eq!(names[2..5], ["GPIO2", "GPIO3", "pinctrl-rp1:4"]);
        assert_eq!(names[10..13], ["1-0020:0", "1-0020:1", "1-0020:2"]);
    }

    #[test]
    fn chips_that_differ_in_nothing_are_called_by_their_files() {
        let expander = |file| chip(["usb", "", file], &["", "-"]);
        let board = [expander("gpiochip1"), expander("gpiochip2")];
        assert_eq!(name(&board, (1, 0)), "gpiochip2:0");
        assert_eq!(find(&board, "gpiochip2:0"), Ok(((1, 0), None)));
    }
}
