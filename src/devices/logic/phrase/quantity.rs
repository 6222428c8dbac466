//! A number that may be typed with the unit of its device.

use solder_base::input;

use super::PhraseError;
use crate::action::excerpt;
use crate::{AutomationError, DeviceName, Number, Overview, UnitId};

#[derive(Clone, Debug, PartialEq)]
pub struct Quantity {
    pub value: f64,
    /// Empty if none was typed.
    pub unit: String,
}

impl Quantity {
    /// Parses `20`, `20.5°C` or `60 %`.
    pub fn parse(raw: &str) -> Result<Quantity, AutomationError> {
        let text = input::unquote(raw);
        let error = match Number::parse(text) {
            Ok(Number(value)) => return Ok(Quantity { value, unit: String::new() }),
            Err(error) => error,
        };

        let is_numeric = |char: char| char.is_ascii_digit() || "+-−., ".contains(char);
        let unit = text.trim_start_matches(is_numeric);
        let Number(value) = Number::parse(&text[..text.len() - unit.len()]).map_err(|_| error)?;
        Ok(Quantity { value, unit: unit.trim().to_owned() })
    }

    pub fn has_unit(&self) -> bool {
        !self.unit.is_empty()
    }

    /// Rejects any unit but that of the device, because values are not converted.
    pub fn check_unit(&self, device: &DeviceName, overview: &Overview) -> Result<(), PhraseError> {
        let unit = overview.devices.get(&device.to_string()).map_or("", |state| &state.unit);
        let is_degrees = unit.starts_with('°')
            && ["°", "deg", "degree", "degrees"].contains(&self.unit.to_lowercase().as_str());
        if !self.has_unit() || is_degrees {
            return Ok(());
        }

        let (device, typed) = (device.clone(), excerpt(&self.unit));
        if unit.is_empty() {
            return Err(PhraseError::NoUnit { device, typed });
        }
        if UnitId::of(&self.unit) != UnitId::of(unit) {
            return Err(PhraseError::WrongUnit { device, unit: unit.to_owned(), typed });
        }
        Ok(())
    }
}
