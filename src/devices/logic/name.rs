//! Names of devices, and the keys that belong to them.

use solder_base::types::Bytes;

/// The prefix of all device keys, and of the boards' lists at `devices/<board>`.
pub const DEVICES: &str = "devices/";

/// `kitchen/lamp`: the device `lamp` of the board `kitchen`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{board}/{name}")]
pub struct DeviceName {
    pub board: String,
    pub name: String,
}

/// Identifies one of a device's keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyPart {
    State,
    Set,
    /// The client that wrote `set`. Both keys are written in the same revision.
    Asked,
    /// The position of the button that is connected to a simulated input.
    Press,
    /// What switched the output last. The board writes this key to acknowledge `set`.
    Reason,
    Info,
    /// What the board restores after a restart.
    Saved,
    /// The display name and other settings of a `Label`.
    Label,
    Schedule,
    /// The conditions without which the output stays off.
    Limit,
    /// How the output merges its rules.
    Combine,
    /// The wire from this device.
    Wire(DeviceName),
    /// The rule with this name.
    Rule(String),
}

impl KeyPart {
    pub fn is_automation(&self) -> bool {
        matches!(self, KeyPart::Schedule | KeyPart::Wire(_) | KeyPart::Rule(_))
    }

    pub fn input(&self) -> Option<&DeviceName> {
        if let KeyPart::Wire(input) = self { Some(input) } else { None }
    }

    pub fn rule_name(&self) -> Option<&str> {
        if let KeyPart::Rule(name) = self { Some(name) } else { None }
    }

    /// Identifies an automation in reports and saved states: `rule NAME`, an input, or `schedule`.
    pub fn automation_id(&self) -> String {
        match self {
            KeyPart::Rule(name) => format!("rule {name}"),
            KeyPart::Wire(input) => input.to_string(),
            _ => "schedule".to_owned(),
        }
    }

    /// The inverse of [`KeyPart::automation_id`].
    pub fn from_automation_id(source: &str) -> KeyPart {
        match (DeviceName::parse(source), source.strip_prefix("rule ")) {
            (Some(input), _) => KeyPart::Wire(input),
            (None, Some(name)) => KeyPart::Rule(name.to_owned()),
            (None, None) => KeyPart::Schedule,
        }
    }

    /// Parses what follows `devices/<board>/<name>/` in a key.
    fn from_suffix(suffix: &str) -> Option<KeyPart> {
        if let Some(input) = suffix.strip_prefix("wire/") {
            return DeviceName::parse(input).map(KeyPart::Wire);
        }

        if let Some(name) = suffix.strip_prefix("rule/") {
            let is_name = !name.is_empty() && !name.contains('/');
            return is_name.then(|| KeyPart::Rule(name.to_owned()));
        }

        let (part, _) = KEY_SUFFIXES.iter().find(|(_, known)| *known == suffix)?;
        Some(part.clone())
    }
}

const KEY_SUFFIXES: [(KeyPart, &str); 10] = [
    (KeyPart::Set, "set"),
    (KeyPart::Asked, "asked"),
    (KeyPart::Press, "press"),
    (KeyPart::Reason, "reason"),
    (KeyPart::Info, "info"),
    (KeyPart::Saved, "saved"),
    (KeyPart::Label, "label"),
    (KeyPart::Schedule, "schedule"),
    (KeyPart::Limit, "limit"),
    (KeyPart::Combine, "combine"),
];

impl DeviceName {
    pub fn new(board: &str, name: &str) -> DeviceName {
        DeviceName { board: board.to_owned(), name: name.to_owned() }
    }

    /// Parses exactly the form `kitchen/lamp`.
    pub fn parse(text: &str) -> Option<DeviceName> {
        let (board, name) = text.split_once('/')?;
        if board.is_empty() || name.is_empty() || name.contains('/') {
            return None;
        }
        Some(DeviceName::new(board, name))
    }

    pub fn key(&self, part: &KeyPart) -> Bytes {
        let key = if let KeyPart::Wire(input) = part {
            format!("{DEVICES}{self}/wire/{input}")
        } else if let KeyPart::Rule(name) = part {
            format!("{DEVICES}{self}/rule/{name}")
        } else if let Some((_, suffix)) = KEY_SUFFIXES.iter().find(|(known, _)| known == part) {
            format!("{DEVICES}{self}/{suffix}")
        } else {
            // `KeyPart::State` has no suffix.
            format!("{DEVICES}{self}")
        };
        key.into_bytes().into()
    }

    /// Returns `None` if the key does not belong to a device.
    pub fn from_key(key: &[u8]) -> Option<(DeviceName, KeyPart)> {
        let path = std::str::from_utf8(key).ok()?.strip_prefix(DEVICES)?;
        let (board, rest) = path.split_once('/')?;
        let (name, part) = match rest.split_once('/') {
            None => (rest, KeyPart::State),
            Some((name, suffix)) => (name, KeyPart::from_suffix(suffix)?),
        };

        if board.is_empty() || name.is_empty() {
            return None;
        }
        Some((DeviceName::new(board, name), part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_between_names_and_keys() {
        let lamp = DeviceName::new("kitchen", "lamp");
        let wire = KeyPart::Wire(DeviceName::new("hall", "button"));
        for (part, key) in [
            (KeyPart::State, "devices/kitchen/lamp"),
            (KeyPart::Set, "devices/kitchen/lamp/set"),
            (KeyPart::Asked, "devices/kitchen/lamp/asked"),
            (KeyPart::Press, "devices/kitchen/lamp/press"),
            (KeyPart::Reason, "devices/kitchen/lamp/reason"),
            (KeyPart::Info, "devices/kitchen/lamp/info"),
            (KeyPart::Saved, "devices/kitchen/lamp/saved"),
            (KeyPart::Label, "devices/kitchen/lamp/label"),
            (KeyPart::Limit, "devices/kitchen/lamp/limit"),
            (KeyPart::Combine, "devices/kitchen/lamp/combine"),
            (wire, "devices/kitchen/lamp/wire/hall/button"),
            (KeyPart::Rule("dusk".into()), "devices/kitchen/lamp/rule/dusk"),
        ] {
            assert_eq!(lamp.key(&part)[..], *key.as_bytes());
            assert_eq!(DeviceName::from_key(key.as_bytes()), Some((lamp.clone(), part)));
        }

        for key in [
            "devices/kitchen",
            "devices//lamp",
            "devices/kitchen/",
            "lamp",
            "devices/a/b/c",
            "devices/a/b/wire/c",
        ] {
            assert_eq!(DeviceName::from_key(key.as_bytes()), None, "{key}");
        }
    }
}
