//! Notices a reading in another unit than that of its device, such as °F for °C. Solder converts no
//! units, and such a reading would switch a heater at the wrong temperature.

use Dimension::{
    Current, Energy, Length, Power, Pressure, Ratio, Speed, Temperature, Voltage, Volume,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dimension {
    Temperature,
    Pressure,
    Speed,
    Length,
    Volume,
    Power,
    Energy,
    Voltage,
    Current,
    Ratio,
}

/// Each unit with its spellings. Messages use the first spelling.
const UNITS: &[(Dimension, &[&str])] = &[
    (Temperature, &["°C", "C", "℃", "degC", "celsius"]),
    (Temperature, &["°F", "F", "℉", "degF", "fahrenheit"]),
    (Temperature, &["K", "kelvin"]),
    (Pressure, &["Pa"]),
    (Pressure, &["hPa", "mbar"]),
    (Pressure, &["kPa"]),
    (Pressure, &["bar"]),
    (Pressure, &["mmHg"]),
    (Pressure, &["inHg"]),
    (Pressure, &["psi", "PSI"]),
    (Speed, &["m/s"]),
    (Speed, &["km/h", "kph"]),
    (Speed, &["mph"]),
    (Speed, &["kn"]),
    (Speed, &["ft/s"]),
    (Speed, &["yd/s"]),
    (Length, &["mm"]),
    (Length, &["cm"]),
    (Length, &["m"]),
    (Length, &["km"]),
    (Length, &["in"]),
    (Length, &["ft"]),
    (Volume, &["ml"]),
    (Volume, &["L"]),
    (Volume, &["m³"]),
    (Volume, &["gal"]),
    (Power, &["mW"]),
    (Power, &["W"]),
    (Power, &["kW"]),
    (Energy, &["Wh"]),
    (Energy, &["kWh"]),
    (Voltage, &["mV"]),
    (Voltage, &["V"]),
    (Current, &["mA"]),
    (Current, &["A"]),
    (Ratio, &["%"]),
];

/// What programs print for a degree sign. The last is that sign in an encoding other than UTF-8.
const DEGREE_SIGNS: &str = "°º'\"\u{fffd}";

/// A unit that Solder knows. No other unit is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{symbol}")]
pub(crate) struct Unit {
    dimension: Dimension,
    symbol: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value is in {reported}, but the device's `unit` is {expected}. Change one of them")]
pub(crate) struct WrongUnit {
    reported: Unit,
    expected: Unit,
}

impl Unit {
    /// Returns the unit of a text such as `°C`, `f` or `temp=47.2'C`.
    pub(crate) fn of(text: &str) -> Option<Unit> {
        let unit = text.rsplit(|char: char| char.is_ascii_digit()).next()?;
        let typed =
            unit.trim_matches(|char: char| char.is_whitespace() || DEGREE_SIGNS.contains(char));
        Unit::find(|spelling| spelling.eq_ignore_ascii_case(typed))
    }

    /// Returns the unit of a name such as `temperature_F`. The letter case must match, because
    /// `temperature_c` may be the third of several probes.
    pub(crate) fn of_name(name: &str) -> Option<Unit> {
        let (_, suffix) = name.rsplit_once('_')?;
        Unit::find(|spelling| spelling == suffix)
    }

    fn find(matches: impl Fn(&str) -> bool) -> Option<Unit> {
        let &(dimension, spellings) =
            UNITS.iter().find(|(_, spellings)| spellings.iter().any(|it| matches(it)))?;
        Some(Unit { dimension, symbol: spellings[0] })
    }

    /// Tells whether both units measure the same quantity.
    pub(crate) fn is_comparable(self, other: Unit) -> bool {
        self.dimension == other.dimension
    }

    /// Fails if the device's setting `unit` is another known unit.
    pub(crate) fn check(self, device_unit: &str) -> Result<(), WrongUnit> {
        match Unit::of(device_unit) {
            Some(expected) if expected != self => Err(WrongUnit { reported: self, expected }),
            _ => Ok(()),
        }
    }
}
