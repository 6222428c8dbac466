//! The current state of one device, as the CLI, the web UI, MQTT and the pigpio server read it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::report::UNKNOWN;
use super::{AutomationStatus, Level};

/// Longer texts do not fit on a screen. They are truncated when they are read, and the key keeps
/// the full text.
const LABEL_CHARS_MAX: usize = 80;

/// Some editors put this at the start of a file.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// A device as users see it: its report, combined with its label, its automations and any pending
/// command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct DeviceState {
    pub kind: DeviceKind,
    /// It has levels between off and on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dims: bool,
    /// It is an output that only pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub momentary: bool,
    /// It changes so often that its reports or its wires are delayed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub throttled: bool,
    /// It is a sensor that counts pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counter: bool,
    /// The device's class in Home Assistant, such as `light` or `door`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub class: String,
    pub line: String,
    /// The state of the hardware: `on`, `off`, `40%`, a sensor's number, or `unknown`. If the board
    /// is offline, this is the last state that this server has seen, if any.
    pub state: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    pub health: Health,
    /// Why the device has failed or is offline. It may also describe another problem, such as a
    /// command that failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// A requested level that the device does not have yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<PendingLevel>,
    /// When the device entered this state, in UTC. Empty if its board did not know the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// What caused this state: an access token, a user, a wire, a rule or a program.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// The label, if a user has set one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// The wires and thresholds that switch this output, in text form, by input.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub wires: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// What its thresholds and its schedule are doing, by `KeyPart::automation_id`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub progress: BTreeMap<String, AutomationStatus>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DeviceKind {
    #[default]
    Input,
    Output,
    /// Its state is a number instead of a level.
    Sensor,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// `state` is the current state of the hardware.
    #[default]
    Healthy,
    /// The hardware cannot be used or read, so the state is unknown.
    Failed,
    /// The board is offline or unreachable. `state` is the last known state.
    Away,
}

/// A requested level that an output does not have yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct PendingLevel {
    pub level: String,
    /// What requested the level. Empty if unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Why the hardware does not have it yet.
    pub why: String,
    /// The request is a command that the board has not seen yet, so it can still be cancelled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
}

/// A device's display name and location, stored in `devices/<board>/<name>/label`.
///
/// Users own this key. It has no lease, and a board changes it only to move it when the device is
/// renamed. The key is below the device's prefix, so an access token that is limited to that device
/// can read it too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Label {
    /// If empty, the name from the config is used.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// If empty, the board's name is used as the room.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub room: String,
    /// The type of device, such as `lamp`, `fan` or `blinds`. The web UI has icons for some types.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub picture: String,
    /// The web UI shows the device first and in a large size.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub favourite: bool,
}

impl Label {
    /// Parses JSON. Any other text is the name alone. Returns `None` if the label is empty.
    pub fn parse(value: &str) -> Option<Label> {
        let text = value.trim_start_matches(BYTE_ORDER_MARK).trim();
        let mut label = match serde_json::from_str(text) {
            Ok(label) => label,
            Err(_) => Label { name: text.to_owned(), ..Label::default() },
        };

        for text in [&mut label.name, &mut label.room, &mut label.picture] {
            *text = text.trim().chars().take(LABEL_CHARS_MAX).collect();
        }

        if label == Label::default() { None } else { Some(label) }
    }
}

impl DeviceState {
    /// Returns `None` for a sensor, or if the state is unknown.
    pub fn level(&self) -> Option<Level> {
        match self.kind {
            DeviceKind::Input | DeviceKind::Output => Level::parse(&self.state),
            DeviceKind::Sensor => None,
        }
    }

    pub fn is_known(&self) -> bool {
        self.state != UNKNOWN
    }

    /// Returns the state that `toggle` inverts. A pending command takes precedence over the current
    /// level.
    pub fn is_wanted_on(&self) -> Option<bool> {
        let wanted = self.wanted.as_ref().and_then(|wanted| Level::parse(&wanted.level));
        wanted.or_else(|| self.level()).map(Level::is_on)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_labels_from_json_or_plain_text() {
        let named = |name: &str| Some(Label { name: name.into(), ..Label::default() });
        let whole = Label {
            name: "Ceiling light".into(),
            room: "Kitchen".into(),
            picture: "lamp".into(),
            favourite: true,
        };
        let json = r#"{"name":"Ceiling light","room":"Kitchen","picture":"lamp","favourite":true}"#;

        assert_eq!(serde_json::to_string(&whole).unwrap(), json);
        assert_eq!(Label::parse(json), Some(whole));
        assert_eq!(
            Label::parse("\u{feff}{\"name\": \" Ceiling light \", \"colour\": 3}\r\n"),
            named("Ceiling light")
        );

        assert_eq!(Label::parse("Ceiling light\n"), named("Ceiling light"));
        assert_eq!(Label::parse("{\"name\":"), named("{\"name\":"));
        assert_eq!(Label::parse(""), None);
        assert_eq!(Label::parse("{}"), None);
        assert_eq!(Label::parse(&"é".repeat(100)), named(&"é".repeat(80)));
    }
}
