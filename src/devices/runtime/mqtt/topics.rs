//! The topics of one cluster, and how board and device names are encoded in them.
//!
//! The broker retains the last message on these topics for later subscribers:
//!
//! - `solder/kitchen/lamp`: the state of the device `lamp` on the board `kitchen`.
//! - `solder/kitchen/lamp/level`: the level of a dimmable output, in percent.
//! - `solder/kitchen/lamp/availability`: `online`, or `offline` if the device has failed.
//! - `solder/kitchen/lamp/attributes`: JSON with `reason`, `since`, `by` and more.
//! - `solder/kitchen/availability`: `online`, or `offline` if the board is offline.
//! - `solder/bridge`: `online`, or `offline` as the last will of the publishing board.
//! - `solder/cluster`: the owner ID of the cluster that owns these topics (see `prefix_claim`).
//!
//! These topics are never retained:
//!
//! - `solder/kitchen/lamp/set`: a command. A retained command would switch the lamp at each start.
//! - `solder/publisher-query` and `solder/publisher-reply`: see `election`.
//!
//! Each name is exactly one topic level, and different names never map to the same level. A
//! character that is not allowed in a topic is escaped as `,` and two hexadecimal digits per byte,
//! so `a+b` becomes `a,2Bb`.

use std::fmt::Write as _;

use solder_device_logic::DeviceName;

const AVAILABILITY: &str = "availability";

/// The topic level of a device named `availability`. Its first letter is escaped, because its state
/// topic would collide with the board's availability.
const ESCAPED_AVAILABILITY: &str = ",61vailability";

/// The length of an escape sequence such as `,2B`.
const ESCAPE_BYTES: usize = 3;

/// Builds and parses the topics under one prefix, such as `solder`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    prefix: String,
}

/// One of a device's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicPart {
    State,
    Level,
    Availability,
    Attributes,
    Set,
}

impl TopicPart {
    /// Returns the topic level that follows the device's name. The state has no such level.
    fn name(self) -> &'static str {
        match self {
            TopicPart::State => "",
            TopicPart::Level => "level",
            TopicPart::Availability => AVAILABILITY,
            TopicPart::Attributes => "attributes",
            TopicPart::Set => "set",
        }
    }

    fn from_name(name: &str) -> Option<TopicPart> {
        match name {
            "level" => Some(TopicPart::Level),
            AVAILABILITY => Some(TopicPart::Availability),
            "attributes" => Some(TopicPart::Attributes),
            "set" => Some(TopicPart::Set),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The availability topic of a board.
    Board(String),
    Device(DeviceName, TopicPart),
}

impl Topic {
    pub(super) fn board(&self) -> &str {
        match self {
            Topic::Board(board) => board,
            Topic::Device(device, _) => &device.board,
        }
    }
}

impl Topics {
    pub fn new(prefix: &str) -> Topics {
        Topics { prefix: prefix.to_owned() }
    }

    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn bridge(&self) -> String {
        format!("{}/bridge", self.prefix)
    }

    pub(super) fn owner(&self) -> String {
        format!("{}/cluster", self.prefix)
    }

    pub(super) fn publisher_query(&self) -> String {
        format!("{}/publisher-query", self.prefix)
    }

    pub(super) fn publisher_reply(&self) -> String {
        format!("{}/publisher-reply", self.prefix)
    }

    pub(super) fn command_filter(&self) -> String {
        format!("{}/+/+/set", self.prefix)
    }

    /// Returns filters that together match all retained topics of boards and devices, but no
    /// command topic.
    pub(super) fn retained_filters(&self) -> Vec<String> {
        // This matches the states of devices and the availability of boards.
        let mut filters = vec![format!("{}/+/+", self.prefix)];

        for part in [TopicPart::Level, TopicPart::Availability, TopicPart::Attributes] {
            filters.push(format!("{}/+/+/{}", self.prefix, part.name()));
        }
        filters
    }

    pub fn board(&self, board: &str) -> String {
        format!("{}/{}/{AVAILABILITY}", self.prefix, escape(board))
    }

    pub fn device(&self, device: &DeviceName, part: TopicPart) -> String {
        let name = match device.name.as_str() {
            AVAILABILITY => ESCAPED_AVAILABILITY.to_owned(),
            name => escape(name),
        };

        let topic = format!("{}/{}/{name}", self.prefix, escape(&device.board));
        if part == TopicPart::State { topic } else { format!("{topic}/{}", part.name()) }
    }

    /// Parses a topic. Returns `None` unless it belongs to a board or device of this cluster.
    pub fn parse(&self, topic: &str) -> Option<Topic> {
        let mut levels = topic.strip_prefix(&self.prefix)?.strip_prefix('/')?.split('/');
        let board = unescape(levels.next()?)?;
        let name = levels.next()?;
        let part = levels.next();
        if board.is_empty() || name.is_empty() || levels.next().is_some() {
            return None;
        }

        let part = match part {
            None if name == AVAILABILITY => return Some(Topic::Board(board)),
            None => TopicPart::State,
            Some(part) => TopicPart::from_name(part)?,
        };
        Some(Topic::Device(DeviceName { board, name: unescape(name)? }, part))
    }
}

/// Decodes the escape sequence at the start of the text, if there is one.
fn escaped_byte(text: &[u8]) -> Option<u8> {
    let &[b',', high, low, ..] = text else { return None };
    Some(hex_digit(high)? * 16 + hex_digit(low)?)
}

/// Parses a hexadecimal digit. Escape sequences use only upper case.
fn hex_digit(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

/// Returns true for control characters and Unicode noncharacters, which brokers may reject (MQTT
/// 3.1.1, 1.5.3).
pub(super) fn is_forbidden(char: char) -> bool {
    let code = u32::from(char);
    let is_noncharacter =
        (0xFDD0..=0xFDEF).contains(&code) || matches!(code & 0xFFFF, 0xFFFE | 0xFFFF);
    char.is_control() || is_noncharacter
}

fn must_escape(char: char) -> bool {
    let is_topic_syntax = matches!(char, '+' | '#' | '/');
    is_topic_syntax || is_forbidden(char)
}

fn escape(name: &str) -> String {
    let mut level = String::with_capacity(name.len());
    for (index, char) in name.char_indices() {
        // A comma is escaped only where it would be mistaken for the start of an escape sequence.
        let looks_escaped = escaped_byte(&name.as_bytes()[index..]).is_some();
        if must_escape(char) || looks_escaped {
            for byte in char.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(level, ",{byte:02X}");
            }
        } else {
            level.push(char);
        }
    }
    level
}

fn unescape(level: &str) -> Option<String> {
    let mut rest = level.as_bytes();
    let mut name = Vec::with_capacity(rest.len());
    while let Some(&first) = rest.first() {
        if let Some(byte) = escaped_byte(rest) {
            name.push(byte);
            rest = &rest[ESCAPE_BYTES..];
        } else {
            name.push(first);
            rest = &rest[1..];
        }
    }

    String::from_utf8(name).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn different_names_have_different_topics() {
        let topics = Topics::new("solder");
        let mut seen = BTreeSet::new();

        for (name, level) in [
            ("lamp", "lamp"),
            ("Лампа", "Лампа"),
            ("a b", "a b"),
            ("100%", "100%"),
            ("a,b", "a,b"),
            ("Licht+Lüfter", "Licht,2BLüfter"),
            ("pump #2", "pump ,232"),
            ("pump ,232", "pump ,2C232"),
            ("availability", ",61vailability"),
            (",61vailability", ",2C61vailability"),
            ("tab\t\u{FFFF}", "tab,09,EF,BF,BF"),
            ("level", "level"),
            ("set", "set"),
        ] {
            let device = DeviceName::new("kitchen", name);
            assert_eq!(topics.device(&device, TopicPart::State), format!("solder/kitchen/{level}"));

            for part in [
                TopicPart::State,
                TopicPart::Level,
                TopicPart::Availability,
                TopicPart::Attributes,
                TopicPart::Set,
            ] {
                let topic = topics.device(&device, part);
                assert!(!topic.contains(['+', '#']), "{topic}");
                assert_eq!(
                    topics.parse(&topic),
                    Some(Topic::Device(device.clone(), part)),
                    "{topic}"
                );
                assert!(seen.insert(topic));
            }
        }

        let board = topics.board("a#b");
        assert!(seen.insert(board.clone()));
        assert_eq!(topics.parse(&board), Some(Topic::Board("a#b".into())));
    }

    #[test]
    fn ignores_topics_of_other_clusters_and_programs() {
        let topics = Topics::new("solder");

        for topic in [
            "solder",
            "solder/bridge",
            "solder-1a2b/kitchen/lamp",
            "solder/a/b/c",
            "solder/a/b/set/x",
            "solder//b",
        ] {
            assert_eq!(topics.parse(topic), None, "{topic}");
        }
    }
}
