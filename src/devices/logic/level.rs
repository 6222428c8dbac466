//! The level of an output: off, on, or a percentage in between.

use std::fmt;

const MILLIONTHS_PER_PERCENT: u32 = 10_000;

/// A level in millionths. A relay is only off or on. A dimmer or servo can have any level in
/// between.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u32);

impl Level {
    pub const OFF: Level = Level(0);
    pub const ON: Level = Level(1_000_000);

    /// Values above one million are clamped to "on".
    pub fn from_millionths(millionths: u32) -> Level {
        Level(millionths.min(Level::ON.0))
    }

    /// Returns `None` unless the percentage is between 0 and 100.
    pub fn from_percent(percent: f64) -> Option<Level> {
        if !(0.0..=100.0).contains(&percent) {
            return None;
        }

        let millionths = percent * f64::from(MILLIONTHS_PER_PERCENT);
        Some(Level::from_millionths(millionths.round() as u32))
    }

    pub fn as_millionths(self) -> u32 {
        self.0
    }

    /// From 0 (off) to 1 (on).
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(Level::ON.0)
    }

    pub fn is_on(self) -> bool {
        self != Level::OFF
    }

    /// Parses only the forms that `Display` writes.
    pub fn parse(text: &str) -> Option<Level> {
        match text {
            "on" => Some(Level::ON),
            "off" => Some(Level::OFF),
            text => Level::from_percent(text.strip_suffix('%')?.parse().ok()?),
        }
    }
}

impl From<bool> for Level {
    fn from(is_on: bool) -> Level {
        if is_on { Level::ON } else { Level::OFF }
    }
}

/// `on`, `off`, or a percentage such as `37.5%`.
impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = self.0 / MILLIONTHS_PER_PERCENT;
        let remainder = self.0 % MILLIONTHS_PER_PERCENT;

        match *self {
            Level::OFF => f.write_str("off"),
            Level::ON => f.write_str("on"),
            _ if remainder == 0 => write!(f, "{percent}%"),
            _ => {
                let decimals = format!("{remainder:04}");
                write!(f, "{percent}.{}%", decimals.trim_end_matches('0'))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_the_displayed_forms() {
        for (millionths, text) in [
            (0, "off"),
            (1, "0.0001%"),
            (10_000, "1%"),
            (375_000, "37.5%"),
            (999_999, "99.9999%"),
            (1_000_000, "on"),
            (u32::MAX, "on"),
        ] {
            let level = Level::from_millionths(millionths);
            assert_eq!(level.to_string(), text);
            assert_eq!(Level::parse(text), Some(level));
        }

        for text in ["", "21.5", "ON", "unknown", "101%", "NaN%", "%"] {
            assert_eq!(Level::parse(text), None, "{text}");
        }
    }
}
