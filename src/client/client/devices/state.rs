//! The state of a device, and its JSON form in the `/devices` API.

use std::fmt;

use serde::Deserialize;

/// What is known about a device. It displays as `on`, `21.5 °C` or `unknown`.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DeviceState {
    /// Whether it is an input, an output or a sensor.
    pub kind: DeviceKind,
    /// The current level or reading. It is `None` unless the device is healthy. A board that stops
    /// responding counts as offline after a few seconds.
    pub value: Option<DeviceValue>,
    /// The unit of a number, such as `°C`. It may be empty.
    pub unit: String,
    /// Whether the value is known, or why it is not.
    pub health: DeviceHealth,
    /// Describes any problem of the device, for people.
    pub reason: String,
}

/// What a device does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DeviceKind {
    /// It is on or off, like a button or a door contact.
    Input,
    /// Commands switch it, like a lamp or a virtual switch.
    Output,
    /// It has a number, like a thermometer, a counter or a virtual number.
    Sensor,
    /// This version of the client does not know the kind.
    #[serde(other)]
    Other,
}

/// Whether a device's value is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum DeviceHealth {
    /// The value is current.
    Healthy,
    /// The device's board is offline or cannot be reached.
    #[serde(rename = "away")]
    Offline,
    /// The board does not know the value, for example because a sensor is unplugged.
    #[serde(other)]
    Failed,
}

/// The level of an input or output, or the reading of a sensor.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum DeviceValue {
    /// Off, or released.
    Off,
    /// Fully on, or pressed.
    On,
    /// A level between off and on.
    Percent(f64),
    /// A reading, a count or a set point.
    Number(f64),
}

impl fmt::Display for DeviceValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DeviceValue::Off => f.write_str("off"),
            DeviceValue::On => f.write_str("on"),
            DeviceValue::Percent(percent) => write!(f, "{percent}%"),
            DeviceValue::Number(number) => fmt::Display::fmt(number, f),
        }
    }
}

impl DeviceState {
    /// Returns whether an input or output is on, at any level. `None` if that is unknown.
    pub fn is_on(&self) -> Option<bool> {
        self.value?.is_on()
    }

    /// Returns the value of a sensor or a virtual number. `None` if it is unknown.
    pub fn number(&self) -> Option<f64> {
        match self.value? {
            DeviceValue::Number(number) => Some(number),
            _ => None,
        }
    }
}

impl fmt::Display for DeviceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value {
            None => f.write_str("unknown"),
            Some(value) if self.unit.is_empty() => write!(f, "{value}"),
            Some(value) => write!(f, "{value} {}", self.unit),
        }
    }
}

impl DeviceValue {
    /// Returns `None` for `unknown`, and for any form that a later version may add.
    pub(super) fn parse(text: &str) -> Option<DeviceValue> {
        let number = |digits: &str| digits.parse().ok().filter(|value: &f64| value.is_finite());
        match (text, text.strip_suffix('%')) {
            ("on", _) => Some(DeviceValue::On),
            ("off", _) => Some(DeviceValue::Off),
            (_, Some(digits)) => number(digits).map(DeviceValue::Percent),
            (digits, None) => number(digits).map(DeviceValue::Number),
        }
    }

    pub(super) fn is_on(self) -> Option<bool> {
        match self {
            DeviceValue::Off => Some(false),
            DeviceValue::On | DeviceValue::Percent(_) => Some(true),
            DeviceValue::Number(_) => None,
        }
    }
}

/// A device in the responses of `/devices`.
#[derive(Deserialize)]
pub(super) struct ListedState {
    pub(super) kind: DeviceKind,
    /// For an offline board, this is the last known value.
    pub(super) state: String,
    pub(super) health: DeviceHealth,
    #[serde(default)]
    pub(super) unit: String,
    #[serde(default)]
    pub(super) reason: String,
}

impl From<ListedState> for DeviceState {
    fn from(listed: ListedState) -> DeviceState {
        let ListedState { kind, state, health, unit, reason } = listed;
        let (value, health) = match (health, DeviceValue::parse(&state)) {
            (DeviceHealth::Healthy, None) => (None, DeviceHealth::Failed),
            (DeviceHealth::Healthy, value) => (value, health),
            _ => (None, health),
        };
        DeviceState { kind, value, unit, health, reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> DeviceState {
        serde_json::from_str::<ListedState>(json).unwrap().into()
    }

    #[test]
    fn the_last_known_value_of_an_offline_board_is_not_a_reading() {
        let state = parse(r#"{"kind":"sensor","state":"21.5","unit":"°C","health":"away"}"#);

        assert_eq!((state.value, state.health), (None, DeviceHealth::Offline));
        assert_eq!(state.to_string(), "unknown");
    }

    #[test]
    fn accepts_what_a_later_version_may_add() {
        let state = parse(r#"{"kind":"valve","state":"on","health":"tired","colour":"red"}"#);
        assert_eq!((state.kind, state.value), (DeviceKind::Other, None));

        let state = parse(r#"{"kind":"output","state":"opening","health":"healthy"}"#);
        assert_eq!((state.value, state.health), (None, DeviceHealth::Failed));
    }

    #[test]
    fn values_display_as_the_server_writes_them() {
        for text in ["on", "off", "37.5%", "-4.25", "0"] {
            assert_eq!(DeviceValue::parse(text).unwrap().to_string(), text);
        }
    }
}
