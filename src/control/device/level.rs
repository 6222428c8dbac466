//! The level of an output: off, on, or a percentage in between.

use std::fmt;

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
        let is_level = (0.0..=100.0).contains(&percent);
        is_level.then(|| Level::from_millionths((percent * 10_000.0).round() as u32))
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
        let (percent, rest) = (self.0 / 10_000, self.0 % 10_000);
        match *self {
            Level::OFF => f.write_str("off"),
            Level::ON => f.write_str("on"),
            _ if rest == 0 => write!(f, "{percent}%"),
            _ => write!(f, "{percent}.{}%", format!("{rest:04}").trim_end_matches('0')),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_text() {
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
