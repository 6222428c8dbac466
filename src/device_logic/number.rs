//! Numbers that users type, and the range of a *virtual number*: a device whose value clients set.

use serde::{Deserialize, Serialize};
use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, InvalidCommand};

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

    pub fn check(&self, value: Number) -> Result<(), InvalidCommand> {
        if !(self.min..=self.max).contains(&value) {
            return Err(InvalidCommand::OutOfRange { value, min: self.min, max: self.max });
        }
        Ok(())
    }
}
