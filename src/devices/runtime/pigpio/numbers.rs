//! The numbers by which pigpio clients address the lines of a board.

use std::collections::BTreeMap;

use solder_device_logic::ListedLine;

/// Knows the number of a line under each of its names and addresses.
#[derive(Default)]
pub(crate) struct LineNumbers(BTreeMap<String, u32>);

impl LineNumbers {
    pub(crate) fn new(lines: &[ListedLine]) -> LineNumbers {
        let mut numbers = BTreeMap::new();
        for line in lines {
            if let Some(number) = line.names().find_map(parse_number) {
                numbers.extend(line.names().map(|name| (name.to_owned(), number)));
            }
        }
        LineNumbers(numbers)
    }

    /// Returns 17 for `GPIO17` and for `pinctrl-bcm2711:17`. The config can give a PWM channel a
    /// number that no listed line has.
    pub(crate) fn get(&self, line: &str) -> Option<u32> {
        self.0.get(line).copied().or_else(|| parse_number(line))
    }
}

fn parse_number(name: &str) -> Option<u32> {
    name.strip_prefix("GPIO")?.parse().ok()
}

/// Returns the line with this number, if the board offers it to clients.
pub(crate) fn find_line(lines: &[ListedLine], number: u32) -> Option<&ListedLine> {
    let name = format!("GPIO{number}");
    lines.iter().find(|line| line.is_named(&name))
}
