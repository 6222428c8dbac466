//! A condition that compares the value of a sensor or a virtual number, with a hysteresis.
//!
//! ```text
//!   bath/floor below 28 until 30
//!   roof/temp above pool/temp + 5 until pool/temp + 2
//!   office/temp below office/target
//! ```

use std::fmt;

use solder_base::input;

use super::action::excerpt;
use super::condition::{parse_device, split_at_last};
use super::unit::{UNIT_SEPARATOR, split_unit};
use super::{AutomationError, DeviceName, Number};

/// Becomes true when the device's value passes `start`, and false when it returns to `end`.
#[derive(Clone, Debug, PartialEq)]
pub struct Comparison {
    pub device: DeviceName,
    pub is_below: bool,
    pub start: Bound,
    /// If this equals `start`, the gap of a virtual number applies. See
    /// [`Comparison::gap_devices`].
    pub end: Bound,
    /// The unit that all of its devices must have. See the module `unit`.
    pub unit: Option<String>,
}

/// A fixed number, or the value of a device plus that number.
#[derive(Clone, Debug, PartialEq)]
pub struct Bound {
    pub device: Option<DeviceName>,
    pub number: f64,
}

impl Comparison {
    /// Returns `None` if the text has another form.
    pub(super) fn parse(text: &str) -> Option<Result<Comparison, AutomationError>> {
        // In `hall/lamp above on`, "above" belongs to the device's name.
        if text.ends_with(" on") || text.ends_with(" off") {
            return None;
        }

        let (text, unit) = split_unit(text);
        let sides = [(true, " below "), (false, " above ")];
        let candidates = sides.into_iter().filter_map(|(is_below, word)| {
            let (name, bounds) = split_at_last(text, word)?;
            Some((parse_device(name)?, is_below, bounds))
        });
        let (device, is_below, bounds) = candidates.min_by_key(|(_, _, bounds)| bounds.len())?;
        Some(Comparison::with_bounds(device, is_below, bounds, unit))
    }

    fn with_bounds(
        device: DeviceName,
        is_below: bool,
        bounds: &str,
        unit: Option<String>,
    ) -> Result<Comparison, AutomationError> {
        let (start, end) = split_at_last(bounds, " until ").unwrap_or((bounds, bounds));
        let start = Bound::parse(start)?;
        let end = Bound::parse(end)?;

        let is_reversed =
            if is_below { end.number < start.number } else { end.number > start.number };
        if is_reversed && start.device == end.device {
            return Err(AutomationError::reversed_hysteresis(is_below, &start, &end));
        }
        Ok(Comparison { device, is_below, start, end, unit })
    }

    /// Its device, and those in its bounds.
    pub fn devices(&self) -> impl Iterator<Item = &DeviceName> {
        [&self.device].into_iter().chain(self.references())
    }

    /// The devices in its bounds.
    pub fn references(&self) -> impl Iterator<Item = &DeviceName> {
        self.start.device.iter().chain(&self.end.device)
    }

    /// Its `start` and `end`, unless one of them depends on a device.
    pub fn fixed_bounds(&self) -> Option<(f64, f64)> {
        self.references().next().is_none().then_some((self.start.number, self.end.number))
    }

    /// If it compares two devices without `until`, these are the two. The first of them that is a
    /// virtual number supplies the hysteresis.
    pub fn gap_devices(&self) -> impl Iterator<Item = &DeviceName> {
        let other = self.start.device.as_ref().filter(|_| self.start == self.end);
        other.into_iter().flat_map(|other| [other, &self.device])
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.is_below { "below" } else { "above" };
        write!(f, "{} {side} {}", self.device, self.start)?;
        if self.end != self.start {
            write!(f, " until {}", self.end)?;
        }
        if let Some(unit) = &self.unit {
            write!(f, "{UNIT_SEPARATOR}{unit}")?;
        }
        Ok(())
    }
}

impl Bound {
    pub fn fixed(number: f64) -> Bound {
        Bound { device: None, number }
    }

    /// Parses `20`, `pool/temp` or `pool/temp + 5`.
    fn parse(raw: &str) -> Result<Bound, AutomationError> {
        let text = input::unquote(raw).replace(" −", " -").replace(" –", " -");
        let invalid = || AutomationError::InvalidBound { excerpt: excerpt(&text) };
        if !text.contains('/') {
            return Number::parse(&text)
                .map(|Number(number)| Bound::fixed(number))
                .map_err(|_| invalid());
        }

        let (name, number) = split_offset(&text).unwrap_or((&text, 0.0));
        Ok(Bound { device: Some(parse_device(name).ok_or_else(invalid)?), number })
    }
}

/// A minus sign needs a space before it, because `pool/temp-2` is a name.
fn split_offset(text: &str) -> Option<(&str, f64)> {
    [("+", 1.0), (" -", -1.0)].into_iter().find_map(|(operator, sign)| {
        let (name, digits) = text.rsplit_once(operator)?;
        let Number(offset) = Number::parse(digits).ok()?;
        Some((name, sign * offset))
    })
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(device) = &self.device else { return self.number.fmt(f) };

        // The end of a name such as `house/floor -1` must not be read back as an offset.
        if self.number == 0.0 && split_offset(&device.name).is_none() {
            return device.fmt(f);
        }
        let sign = if self.number < 0.0 { '-' } else { '+' };
        write!(f, "{device} {sign} {}", self.number.abs())
    }
}
