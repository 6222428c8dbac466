//! The topics of one cluster, and how board and device names are encoded in them.
//!
//! | topic | retained | holds |
//! |---|---|---|
//! | `solder/kitchen/lamp` | yes | the state |
//! | `solder/kitchen/lamp/level` | yes | the level of a dimmable output, in percent |
//! | `solder/kitchen/lamp/availability` | yes | `online`, or `offline` if the device has failed |
//! | `solder/kitchen/lamp/attributes` | yes | JSON with `reason`, `since`, `by` and `wanted` |
//! | `solder/kitchen/lamp/set` | never | a command. A retained command would switch the lamp at each start |
//! | `solder/kitchen/availability` | yes | `online`, or `offline` if the board is offline |
//! | `solder/bridge` | yes | `online`, or `offline` as the last will of the publishing board |
//! | `solder/cluster` | yes | the owner ID of the cluster that owns these topics, see `prefix_claim` |
//! | `solder/publisher-query`, `solder/publisher-reply` | never | see `election` |
//!
//! Each name is exactly one topic level, and different names never map to the same level. A
//! character that is not allowed in a topic is escaped as `,` and two hexadecimal digits per byte,
//! so `a+b` becomes `a,2Bb`.

use std::fmt::Write as _;

use solder_control::device::DeviceName;

const AVAILABILITY: &str = "availability";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topics {
    prefix: String,
}

/// One of a device's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TopicPart {
    State,
    Level,
    Availability,
    Attributes,
    Set,
}

const PARTS: [(TopicPart, &str); 4] = [
    (TopicPart::Level, "level"),
    (TopicPart::Availability, AVAILABILITY),
    (TopicPart::Attributes, "attributes"),
    (TopicPart::Set, "set"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    /// The availability topic of a board.
    Board(String),
    Device(DeviceName, TopicPart),
}

impl Topics {
    pub(super) fn new(prefix: &str) -> Topics {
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
    pub(super) fn retained_filters(&self) -> [String; 4] {
        let prefix = &self.prefix;
        let parts =
            [TopicPart::Level, TopicPart::Availability, TopicPart::Attributes].map(TopicPart::name);
        let [level, availability, attributes] = parts.map(|part| format!("{prefix}/+/+/{part}"));
        [format!("{prefix}/+/+"), level, availability, attributes]
    }

    pub(super) fn board(&self, board: &str) -> String {
        format!("{}/{}/{AVAILABILITY}", self.prefix, escape(board))
    }

    pub(super) fn device(&self, device: &DeviceName, part: TopicPart) -> String {
        let name = match escape(&device.name) {
            // Escape this name, because the topic would collide with the board's availability.
            name if name == AVAILABILITY => name.replacen('a', ",61", 1),
            name => name,
        };
        let topic = format!("{}/{}/{name}", self.prefix, escape(&device.board));
        if part == TopicPart::State { topic } else { format!("{topic}/{}", part.name()) }
    }

    /// Parses a topic. Returns `None` unless it belongs to a board or device of this cluster.
    pub(super) fn parse(&self, topic: &str) -> Option<Topic> {
        let mut levels = topic.strip_prefix(&self.prefix)?.strip_prefix('/')?.split('/');
        let (board, name, part) = (unescape(levels.next()?)?, levels.next()?, levels.next());
        if board.is_empty() || name.is_empty() || levels.next().is_some() {
            return None;
        }
        let part = match part {
            None if name == AVAILABILITY => return Some(Topic::Board(board)),
            None => TopicPart::State,
            Some(part) => PARTS.iter().find(|(_, name)| *name == part)?.0,
        };
        Some(Topic::Device(DeviceName { board, name: unescape(name)? }, part))
    }
}

impl TopicPart {
    fn name(self) -> &'static str {
        PARTS.iter().find(|(part, _)| *part == self).map_or("", |(_, name)| name)
    }
}

/// Tells whether the text starts with an escape sequence.
fn is_escape(text: &[u8]) -> bool {
    matches!(text, [b',', b'0'..=b'9' | b'A'..=b'F', b'0'..=b'9' | b'A'..=b'F', ..])
}

/// Tells whether a character must be escaped. Brokers may reject control characters and Unicode
/// noncharacters (MQTT 3.1.1, 1.5.3).
fn must_escape(char: char) -> bool {
    let code = u32::from(char);
    "+#/".contains(char)
        || char.is_control()
        || (0xFDD0..=0xFDEF).contains(&code)
        || matches!(code & 0xFFFF, 0xFFFE | 0xFFFF)
}

fn escape(name: &str) -> String {
    let mut level = String::with_capacity(name.len());
    for (index, char) in name.char_indices() {
        if must_escape(char) || is_escape(&name.as_bytes()[index..]) {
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
        let escaped = is_escape(rest).then(|| std::str::from_utf8(&rest[1..3]).ok()).flatten();
        let byte = escaped.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        name.push(byte.unwrap_or(first));
        rest = &rest[if byte.is_some() { 3 } else { 1 }..];
    }
    String::from_utf8(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_a_topic_of_its_own() {
        let topics = Topics::new("solder");
        let mut seen = std::collections::BTreeSet::new();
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
    fn topics_of_other_clusters_and_programs() {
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
