//! Numbers that users type, and the range of a *virtual number*: a device whose value clients set.

use serde::{Deserialize, Serialize};
use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, InvalidCommand, ListedDevice, is_unit_replaced};

/// Up to this magnitude, an `f64` holds every whole number exactly.
const MAGNITUDE_MAX: f64 = 1e15;

/// A finite number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, PartialOrd, Deserialize, Serialize, derive_more::Display,
)]
pub struct Number(pub f64);

/// Neither `parse` nor JSON can produce `NaN`.
impl Eq for Number {}

impl Number {
    /// Parses a number such as `20`, `-18.5` or `20,5`.
    pub fn parse(raw: &str) -> Result<Number, AutomationError> {
        let digits = input::unquote(raw).replace('−', "-");
        // "1,000" may mean a thousand.
        let is_ambiguous = digits.split_once(',').is_some_and(|(_, fraction)| fraction.len() == 3);

        match digits.replace(',', ".").parse::<f64>() {
            Ok(number) if number.abs() < MAGNITUDE_MAX && !is_ambiguous => Ok(Number(number)),
            _ => Err(AutomationError::InvalidLimit { excerpt: excerpt(raw) }),
        }
    }

    /// Parses the value of a command, which may end with the device's `unit`: `21.5`, `21.5 °C` or
    /// `21.5c`. Another unit is invalid, because nothing is converted.
    pub(crate) fn parse_with_unit(raw: &str, unit: &str) -> Option<Number> {
        let text = input::unquote(raw).to_lowercase();
        let unit = unit.to_lowercase();
        let spellings = ["", &unit, unit.trim_start_matches('°')];
        spellings.into_iter().find_map(|suffix| Number::parse(text.strip_suffix(suffix)?).ok())
    }
}

/// The settings of a virtual number that other boards and user interfaces need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct NumberRange {
    pub min: Number,
    pub max: Number,
    /// The increment in user interfaces. Commands may set any value in the range.
    pub step: Number,
    /// The hysteresis of a condition that compares with this number, and has no `until`.
    pub gap: Number,
    /// With this, the number is a *reading*, which expires. Otherwise it is a *set point*.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_ms: Option<u64>,
}

impl NumberRange {
    pub fn is_set_point(&self) -> bool {
        self.max_age_ms.is_none()
    }

    /// Returns a text such as `5 to 30 °C`.
    pub fn describe(&self, unit: &str) -> String {
        format!("{} to {} {unit}", self.min, self.max).trim_end().to_owned()
    }

    pub fn check(&self, value: Number) -> Result<(), InvalidCommand> {
        if !(self.min..=self.max).contains(&value) {
            return Err(InvalidCommand::OutOfRange { value, min: self.min, max: self.max });
        }
        Ok(())
    }
}

/// What the key `saved` says about a set point.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct SavedValue {
    value: Number,
    #[serde(default)]
    unit: String,
}

impl SavedValue {
    /// Returns `None` if the saved state has no value.
    pub(crate) fn parse(json: &[u8]) -> Option<SavedValue> {
        serde_json::from_slice(json).ok()
    }

    /// The value of a set point, as its board would restore it. `None`: the value is unknown, or
    /// the device is not a set point.
    pub(crate) fn restore(saved: Option<&SavedValue>, device: &ListedDevice) -> Option<Number> {
        if saved.is_some_and(|saved| is_unit_replaced(&saved.unit, Some(&device.unit))) {
            return None;
        }
        device.set_point(saved.map(|saved| saved.value))
    }
}
