//! Parses a table with `virtual = true`. With a range it is a number, and otherwise a switch.
//!
//! ```toml
//! [devices.target]
//! virtual = true
//! min = 5
//! max = 30
//! unit = "°C"
//! ```

use solder_base::input;
use solder_config::{ConfigError, parse_bool};
use solder_device_logic::controller::NumberSpec;
use solder_device_logic::{Number, NumberRange};
use solder_device_runtime::{DeviceConfig, HardwareKind};

use super::{DIRECTIONS, DeviceTable, DeviceTableError, Direction, RULE_KEYS};
use crate::settings::error::DeviceValueError;

pub(super) const SWITCH_KEYS: [&str; 2] = ["direction", "alert"];
pub(super) const NUMBER_KEYS: [&str; 6] = ["min", "max", "unit", "step", "gap", "max-age"];

/// The defaults of `gap` and `step`, each with the width that the range must have at least.
const DEFAULT_GAPS: [(f64, f64); 3] = [(0.5, 2.0), (0.1, 1.0), (0.01, 0.1)];
const DEFAULT_STEPS: [(f64, f64); 4] = [(1.0, 50.0), (0.5, 5.0), (0.1, 1.0), (0.01, 0.1)];
/// The default in a narrower range. Home Assistant accepts no smaller step.
const DEFAULT_MIN: f64 = 0.001;

/// What is wrong with the settings of a virtual number.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NumberTableError {
    #[error(
        "`{key}` is for a virtual number, which needs both `min` and `max`. Example: min = 5, \
         max = 30"
    )]
    NoRange { key: &'static str },
    #[error("`min` must be less than `max`")]
    EmptyRange,
    #[error(
        "a virtual number cannot have `{key}`. Remove it, or remove `min` and `max` to get a \
         virtual switch"
    )]
    SwitchKey { key: &'static str },
    #[error("`step` is greater than the range from `min` to `max`")]
    StepExceedsRange,
    #[error("`initial` must be a number from {min} to {max}")]
    InitialOutOfRange { min: Number, max: Number },
    #[error(
        "a number with `max-age` is unknown until it is set, so it cannot have `initial`. Remove \
         one of them"
    )]
    InitialOfReading,
    #[error(
        "the `initial` level of a virtual switch is on or off. For a virtual number, add `min` and \
         `max`"
    )]
    InitialOfSwitch,
}

impl DeviceTable<'_> {
    pub(super) fn virtual_device(&self) -> Result<DeviceConfig, ConfigError> {
        if self.entry("topic").is_some() {
            return self.topic_device();
        }

        let Some(key) = self.first_present(&NUMBER_KEYS) else { return self.virtual_switch() };
        Ok(DeviceConfig::new("virtual", HardwareKind::Number(self.virtual_number(key)?)))
    }

    fn virtual_switch(&self) -> Result<DeviceConfig, ConfigError> {
        if let Some(Direction::Input) = self.keyword("direction", &DIRECTIONS)? {
            return Err(self.error(DeviceTableError::NotForInputs { key: "virtual" }));
        }

        let initial = self.text("initial").unwrap_or_default();
        if Number::parse(initial).is_ok() && input::parse_bool(initial).is_none() {
            return Err(self.number_error("initial", NumberTableError::InitialOfSwitch));
        }

        let alert = self.get("alert", parse_bool)?.unwrap_or(false);
        Ok(DeviceConfig { alert, ..self.output("virtual", HardwareKind::Virtual)? })
    }

    /// `key` is the setting that makes the device a number.
    pub(super) fn virtual_number(&self, key: &'static str) -> Result<NumberSpec, ConfigError> {
        let (Some(min), Some(max)) = (self.get("min", parse_value)?, self.get("max", parse_value)?)
        else {
            return Err(self.number_error(key, NumberTableError::NoRange { key }));
        };

        for key in SWITCH_KEYS.into_iter().chain(RULE_KEYS) {
            if key != "initial" && self.entry(key).is_some() {
                return Err(self.number_error(key, NumberTableError::SwitchKey { key }));
            }
        }

        let range = self.number_range(min, max)?;
        let initial = self.get("initial", parse_value)?;
        if initial.is_some() && !range.is_set_point() {
            return Err(self.number_error("initial", NumberTableError::InitialOfReading));
        }
        if initial.is_some_and(|value| range.check(value).is_err()) {
            let error = NumberTableError::InitialOutOfRange { min, max };
            return Err(self.number_error("initial", error));
        }

        let unit = self.text("unit").unwrap_or_default().trim().to_owned();
        Ok(NumberSpec { range, unit, initial })
    }

    fn number_range(&self, min: Number, max: Number) -> Result<NumberRange, ConfigError> {
        if min >= max {
            return Err(self.number_error("min", NumberTableError::EmptyRange));
        }

        let width = max.0 - min.0;
        let step = self.positive("step")?.unwrap_or(default_for(width, &DEFAULT_STEPS));
        let gap = self.positive("gap")?.unwrap_or(default_for(width, &DEFAULT_GAPS));
        if step.0 > width {
            return Err(self.number_error("step", NumberTableError::StepExceedsRange));
        }

        let max_age = self.duration("max-age")?;
        let max_age_ms = max_age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        if max_age_ms == Some(0) {
            return Err(self.error(DeviceTableError::Zero { key: "max-age" }));
        }
        Ok(NumberRange { min, max, step, gap, max_age_ms })
    }

    fn positive(&self, key: &'static str) -> Result<Option<Number>, ConfigError> {
        let value = self.get(key, parse_value)?;
        if value.is_some_and(|value| value.0 <= 0.0) {
            return Err(self.error_at(self.entry(key), DeviceTableError::Zero { key }));
        }
        Ok(value)
    }

    fn number_error(&self, key: &str, error: NumberTableError) -> ConfigError {
        self.error_at(self.entry(key), DeviceTableError::Number(error))
    }
}

fn default_for(width: f64, defaults: &[(f64, f64)]) -> Number {
    match defaults.iter().find(|(_, width_min)| width >= *width_min) {
        Some(&(default, _)) => Number(default),
        None => Number(DEFAULT_MIN.min(width)),
    }
}

/// Accepts the same numbers as a command does.
fn parse_value(text: &str) -> Result<Number, DeviceValueError> {
    Number::parse(text).map_err(|_| DeviceValueError::NotANumber { text: text.into() })
}
