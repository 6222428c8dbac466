//! What is known of one device. Commands, the page, MQTT and pigpio's protocol all read this value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Level, Progress, report::UNKNOWN};

/// Longer texts fit on no screen. They are truncated when they are read, and stay whole in the key.
const LABEL_CHARS_MAX: usize = 80;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct State {
    pub kind: Kind,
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
    /// What the device is in Home Assistant, such as `light` or `door`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub class: String,
    pub line: String,
    /// What the hardware has: `on`, `off`, `40%`, a sensor's number, or `unknown`. Of a board that is away: what it had last, if this
    /// server has seen that.
    pub state: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    pub health: Health,
    /// Why the device has failed or is away, or what is wrong beside its state, such as a command that it cannot carry out.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The level that it does not have yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<Wanted>,
    /// Since when it has this state, in UTC. Empty: its board did not know the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// What gave it this state: an access, a user, a wire, a rule, a program.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// What people call it, if they have said so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// The inputs that switch it, each with what it does.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub wires: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// What its thresholds and its schedule are doing, by `Part::source`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub progress: BTreeMap<String, Progress>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    #[default]
    Input,
    Output,
    /// It has a number in place of a level.
    Sensor,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// `state` is what the hardware has now.
    #[default]
    Healthy,
    /// The hardware cannot be used or read: there is no state.
    Failed,
    /// Nothing is heard of its board: `state` is from before.
    Away,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Wanted {
    pub level: String,
    /// What wants it. Empty: that is not known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Why the hardware does not have it yet.
    pub why: String,
    /// It is a command that the board has not seen, so it can still be cancelled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
}

/// What people call a device, and where it is: `devices/<board>/<name>/label`. The key is on no lease and belongs to the people, so no board
/// changes it but for a new name of the device. It lies below the device, so that an access to that device alone sees it, too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Label {
    /// Empty: it is called as in the settings.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Empty: the board is its room.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub room: String,
    /// What it is: `lamp`, `fan`, `blinds`. The page has pictures for some.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub picture: String,
    /// The page shows it first and large.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub favourite: bool,
}

impl Label {
    /// Parses JSON. Any other text is the name alone. Returns `None` if the label is empty.
    pub fn parse(value: &str) -> Option<Label> {
        let text = value.trim_start_matches('\u{feff}').trim();
        let named = |_| Label { name: text.to_owned(), ..Label::default() };
        let mut label = serde_json::from_str(text).unwrap_or_else(named);
        for text in [&mut label.name, &mut label.room, &mut label.picture] {
            *text = text.trim().chars().take(LABEL_CHARS_MAX).collect();
        }
        (label != Label::default()).then_some(label)
    }
}

impl State {
    /// `None`: it has a number, or its state is unknown.
    pub fn level(&self) -> Option<Level> {
        (self.kind != Kind::Sensor).then(|| Level::parse(&self.state)).flatten()
    }

    pub fn is_known(&self) -> bool {
        self.state != UNKNOWN
    }

    /// What `toggle` begins with: a command that is not carried out yet counts.
    pub fn is_wanted_on(&self) -> Option<bool> {
        let wanted = self.wanted.as_ref().and_then(|wanted| Level::parse(&wanted.level));
        wanted.or_else(|| self.level()).map(Level::is_on)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_as_people_write_them() {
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
        assert_eq!((Label::parse(""), Label::parse("{}")), (None, None));
        assert_eq!(Label::parse(&"é".repeat(100)), named(&"é".repeat(80)));
    }
}
