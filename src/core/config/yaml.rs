//! Reads etcd's YAML config file: a mapping of settings, some of which are in *sections*.
//!
//! ```yaml
//! name: kitchen
//! wal-dir:                       # not set
//! peer-transport-security:       # a section
//!   cert-file: /etc/peer.crt     # --peer-cert-file
//! log-outputs:                   # --log-outputs=stderr,stdout
//!   - stderr
//!   - stdout
//! ```
//!
//! Scalars keep their text, because each setting has its own parser. Lists cannot nest, and
//! sections only a few levels deep, which bounds both the recursion and the expansion of aliases.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use crate::file::{FileEntry, FileError, LineError};
use crate::suggest::Hint;
use crate::{Key, Sections};

const CLIENT_SECTION: &str = "client-transport-security";
const PEER_SECTION: &str = "peer-transport-security";
const DISCOVERY_SECTION: &str = "discovery-config";

/// The only sections within a section. Their keys count as those of `discovery-config`.
const DISCOVERY_SUBSECTIONS: [&str; 3] = ["client", "secure", "auth"];

/// Each section, with the prefix that turns its keys into flag names.
const SECTIONS: [(&str, &str); 4] = [
    (CLIENT_SECTION, ""),
    (PEER_SECTION, "peer-"),
    ("socket-options", "socket-"),
    (DISCOVERY_SECTION, "discovery-"),
];

/// The depth of `discovery-config.client.secure`.
const DEPTH_MAX: usize = 3;

/// `<<: *other` copies the keys of another section.
const MERGE_KEY: &str = "<<";

pub(crate) const NULL_WORDS: [&str; 4] = ["~", "null", "Null", "NULL"];

/// As seconds, this would be more than 11 days. As nanoseconds, it is one millisecond.
const NANOSECONDS_MIN: f64 = 1_000_000.0;

#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    /// The text comes from the YAML parser.
    #[error("invalid YAML: {0}")]
    Syntax(String),
    #[error("expected a setting. Example: name: kitchen")]
    ExpectedSetting,
    #[error("expected a single value. Check the indentation")]
    ExpectedValue,
    #[error("a list item cannot contain a comma. Write one value per item")]
    CommaInList,
    #[error("`<<` needs the alias of one section. Example: <<: *tls")]
    InvalidMerge,
    #[error("the file has a second YAML document. Remove the `---` above this line")]
    SecondDocument,
}

/// Parses a file into entries, in file order.
pub(crate) fn parse(file: &str, sections: Sections) -> Result<Vec<FileEntry>, FileError> {
    let mut reader =
        YamlReader { parser: Parser::new_from_str(file), anchors: BTreeMap::new(), line: 1 };

    let mut entries = Vec::new();
    for Pair { key, value, line } in reader.document()? {
        match value {
            Value::Null => {}
            Value::Text(text) => entries.push(entry(key, text, line)),
            Value::Section(pairs) => entries.extend(section_entries(&key, pairs, line)?),
        }
    }

    for entry in &mut entries {
        mark_nanoseconds(entry, sections);
    }
    Ok(entries)
}

fn section_entries(name: &str, pairs: Vec<Pair>, line: usize) -> Result<Vec<FileEntry>, FileError> {
    let Some((_, prefix)) = SECTIONS.iter().find(|(known, _)| *known == name) else {
        let hint = Hint::similar(name, SECTIONS.iter().map(|(known, _)| *known));
        return Err(LineError::UnknownSection { name: name.into(), hint }.at(line));
    };

    let mut entries = Vec::new();
    for Pair { key, value, line } in pairs {
        let flag = match (name, key.as_str()) {
            (CLIENT_SECTION, "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
            (PEER_SECTION, "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
            (CLIENT_SECTION, "crl-file") => format!("client-{key}"),
            (DISCOVERY_SECTION, "username") => "discovery-user".to_owned(),
            _ => format!("{prefix}{key}"),
        };

        if let Value::Text(text) = value
            && !text.is_empty()
        {
            entries.push(entry(flag, text, line));
        }
    }
    Ok(entries)
}

fn entry(key: String, text: String, line: usize) -> FileEntry {
    FileEntry { table: None, key, text, collection: None, is_null: false, line }
}

/// Adds the unit to a large duration that has none. etcd's file has durations in nanoseconds,
/// whereas Solder's default unit is the second. Keys with their own unit, such as
/// `heartbeat-interval` and `auth-token-ttl`, are not affected.
pub(crate) fn mark_nanoseconds(entry: &mut FileEntry, sections: Sections) {
    let is_duration =
        entry.table.is_none() && sections.find_key(&entry.key).is_some_and(Key::is_duration);

    // YAML also has the forms `5_000_000_000` and `5e9`.
    if is_duration
        && let Ok(number) = entry.text.replace('_', "").parse::<f64>()
        && number.is_finite()
        && number >= NANOSECONDS_MIN
    {
        entry.text = format!("{number:.0}ns");
    }
}

#[derive(Clone)]
struct Pair {
    key: String,
    value: Value,
    line: usize,
}

#[derive(Clone)]
enum Value {
    Null,
    /// A scalar, or the items of a list with commas between them.
    Text(String),
    Section(Vec<Pair>),
}

/// What contains a value.
#[derive(Clone, Copy, PartialEq)]
enum Parent {
    Document,
    /// `depth` is 1 for a section of the document.
    Section {
        depth: usize,
    },
    List,
}

/// Builds values from the parser's events.
struct YamlReader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The values that aliases can refer to, by the parser's ID for their anchor.
    anchors: BTreeMap<usize, Value>,
    /// The line of the latest event.
    line: usize,
}

impl<'a> YamlReader<'a> {
    /// Reads the only document that is not empty.
    fn document(&mut self) -> Result<Vec<Pair>, FileError> {
        let mut pairs = Vec::new();
        loop {
            match self.next_event()? {
                Event::StreamEnd => return Ok(pairs),
                Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
                Event::Scalar(text, style, ..) if is_null(&text, style) => {}
                _ if !pairs.is_empty() => return Err(self.error(YamlError::SecondDocument)),
                Event::MappingStart(..) => pairs = self.mapping(Parent::Document)?,
                _ => return Err(self.error(YamlError::ExpectedSetting)),
            }
        }
    }

    /// Reads the rest of a mapping.
    fn mapping(&mut self, parent: Parent) -> Result<Vec<Pair>, FileError> {
        let mut pairs = Vec::new();
        let mut merged = Vec::new();
        loop {
            let key = match self.next_event()? {
                Event::MappingEnd => break,
                Event::Scalar(key, ..) => key.into_owned(),
                _ => return Err(self.error(YamlError::ExpectedSetting)),
            };
            let line = self.line;

            let event = self.next_event()?;
            match self.value(event, parent)? {
                Value::Section(other) if key == MERGE_KEY => merged.extend(other),
                _ if key == MERGE_KEY => return Err(self.error(YamlError::InvalidMerge)),
                Value::Section(nested) if parent != Parent::Document => {
                    if !DISCOVERY_SUBSECTIONS.contains(&key.as_str()) {
                        return Err(self.error(YamlError::ExpectedValue));
                    }
                    merged.extend(nested);
                }
                value => pairs.push(Pair { key, value, line }),
            }
        }

        // The mapping's own keys take precedence.
        for pair in merged {
            if pairs.iter().all(|own| own.key != pair.key) {
                pairs.push(pair);
            }
        }
        Ok(pairs)
    }

    /// Reads the value that begins with `event`.
    fn value(&mut self, event: Event<'a>, parent: Parent) -> Result<Value, FileError> {
        let (anchor, value) = match event {
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).cloned();
                return value.ok_or_else(|| self.error(YamlError::ExpectedValue));
            }
            Event::Scalar(text, style, anchor, _) if is_null(&text, style) => (anchor, Value::Null),
            Event::Scalar(text, _, anchor, _) => (anchor, Value::Text(text.into_owned())),
            Event::SequenceStart(anchor, _) if parent != Parent::List => (anchor, self.list()?),
            Event::MappingStart(anchor, _) => {
                let depth = match parent {
                    Parent::Document => 1,
                    Parent::Section { depth } if depth < DEPTH_MAX => depth + 1,
                    _ => return Err(self.error(YamlError::ExpectedValue)),
                };
                (anchor, Value::Section(self.mapping(Parent::Section { depth })?))
            }
            _ => return Err(self.error(YamlError::ExpectedValue)),
        };

        // Values without an anchor have the ID 0, which no alias uses.
        self.anchors.insert(anchor, value.clone());
        Ok(value)
    }

    /// Reads the rest of a list.
    fn list(&mut self) -> Result<Value, FileError> {
        let mut items = Vec::new();
        loop {
            let item = match self.next_event()? {
                Event::SequenceEnd => return Ok(Value::Text(items.join(","))),
                event => self.value(event, Parent::List)?,
            };

            match item {
                Value::Null => {}
                Value::Text(text) if !text.contains(',') => items.push(text),
                Value::Text(_) => return Err(self.error(YamlError::CommaInList)),
                Value::Section(_) => return Err(self.error(YamlError::ExpectedValue)),
            }
        }
    }

    fn next_event(&mut self) -> Result<Event<'a>, FileError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.line = error.marker().line();
                Err(self.error(YamlError::Syntax(error.info().to_owned())))
            }
            None => Ok(Event::StreamEnd),
        }
    }

    fn error(&self, error: YamlError) -> FileError {
        LineError::Yaml(error).at(self.line)
    }
}

fn is_null(text: &str, style: ScalarStyle) -> bool {
    style == ScalarStyle::Plain && (text.is_empty() || NULL_WORDS.contains(&text))
}
