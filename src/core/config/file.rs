//! Parses a config file. It is TOML, with one key per setting and the tables of the extensions.
//!
//! ```toml
//! # A board by the door.
//! name = "door"
//! listen-client-urls = ["http://127.0.0.1:2379", "http://10.0.0.7:2379"]
//! quota-backend-bytes = 268435456
//!
//! [devices.lamp]
//! line = "GPIO17"
//! direction = "output"
//! ```
//!
//! The parser is lenient about missing or typographic quotation marks, so `name = door` works too.
//!
//! `format.rs` decides how to read a file that is not valid TOML, such as etcd's YAML file.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;
use solder_base::input::{self, TextError};
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use crate::error::{Cause, ConfigError};
use crate::suggest::Hint;
use crate::yaml::YamlError;
use crate::{Sections, USE_SOLDER, format};

/// What is wrong with the content of a config file, or of a board profile (a file of default
/// settings for a kind of board).
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Encoding(#[from] TextError),
    #[error("line {line}: {source}")]
    Line { line: usize, source: LineError },
}

impl FileError {
    /// Returns the number of the invalid line, counted from 1.
    pub fn line(&self) -> Option<usize> {
        match self {
            FileError::Line { line, .. }
            | FileError::Encoding(
                TextError::Truncated { line }
                | TextError::InvalidUtf8 { line, .. }
                | TextError::InvalidUtf16 { line },
            ) => Some(*line),
            FileError::Encoding(TextError::Io(_)) => None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// `message` comes from the TOML parser.
    #[error(
        "{message}. Example: {}",
        if *is_table_header { "[service.web]" } else { "name = \"kitchen\"" }
    )]
    Syntax { message: String, is_table_header: bool },
    #[error(transparent)]
    Yaml(YamlError),
    #[error("unknown section `{name}`{hint}")]
    UnknownSection { name: String, hint: Hint },
    #[error("`{key}` is already set above")]
    DuplicateKey { key: String },
    #[error("`{key}` is already set on line {first_line}")]
    DuplicateKeyInOtherCase { key: String, first_line: usize },
    #[error("{name} must be a table. Write [{}.{name}], with its settings below", kind.prefix)]
    NotATable { kind: &'static TableKind, name: String },
    #[error("{key}: {source}")]
    Value { key: String, source: TomlValueError },
    #[error("unknown key `{key}`{hint}")]
    UnknownKey { key: String, hint: Hint },
    #[error("`config-file` cannot be set in a config file")]
    NestedConfigFile,
    #[error("a profile cannot define devices or services")]
    TableInProfile,
    #[error("`{key}` is not allowed in a board profile")]
    NotAllowedInProfile { key: String },
    #[error("cannot change `{key}` without changing other settings. Write it on a single line")]
    NotEditable { key: String },
    #[error("{0}\n{USE_SOLDER}")]
    NoExtensions(Box<LineError>),
    #[error("unknown table `{name}`\n{USE_SOLDER}")]
    ExtensionTable { name: String },
}

impl LineError {
    pub fn at(self, line: usize) -> FileError {
        FileError::Line { line, source: self }
    }
}

/// A valid TOML value that no flag could express.
#[derive(Debug, thiserror::Error)]
pub enum TomlValueError {
    #[error("{number} is too large")]
    TooLarge { number: String },
    #[error("settings cannot be inside a table. Remove the table header or the braces")]
    Table,
    #[error("a {type_name} is not allowed here")]
    UnsupportedType { type_name: &'static str },
    #[error("a list can only contain strings without commas")]
    InvalidListItem,
}

/// A table with a name: `[devices.lamp]`, `[service.web]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{kind} {name}")]
pub struct TableName {
    pub kind: &'static TableKind,
    pub name: String,
}

/// The tables of one section, such as all `[devices.NAME]`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{name}")]
pub struct TableKind {
    /// In the singular. A table header may also have the plural.
    pub name: &'static str,
    /// The form that Solder writes in a header, such as `devices` in `[devices.lamp]`.
    pub prefix: &'static str,
    /// A value may be an array or a table of any strings. See [`Collection`].
    pub has_collections: bool,
    /// Each table is a device, whose output stays on if the table is overlooked.
    pub is_device: bool,
    /// The keys whose value is a program.
    pub program_keys: &'static [&'static str],
    /// The keys whose value is a URL, or several. Reports hide their logins.
    pub url_keys: &'static [&'static str],
}

impl TableKind {
    pub const fn new(name: &'static str, prefix: &'static str) -> TableKind {
        TableKind {
            name,
            prefix,
            has_collections: false,
            is_device: false,
            program_keys: &[],
            url_keys: &[],
        }
    }
}

/// One setting from a file. Its value is converted to the text that the equivalent flag would take.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// The table that contains the setting. `None` for a top-level setting.
    pub table: Option<TableName>,
    /// Empty in the placeholder entry of a table without settings.
    pub key: String,
    #[debug(skip)]
    pub text: String,
    /// Replaces `text` for an array or a table, whose items may contain commas.
    #[debug(skip)]
    pub collection: Option<Collection>,
    /// `text` is a null of YAML, in a line that was repaired.
    pub is_null: bool,
    pub line: usize,
}

/// An array or a table of strings, as JSON. Short items would take ten times the memory if parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collection(Box<str>);

impl Collection {
    fn new(value: &Value) -> Collection {
        Collection(value.to_string().into())
    }

    pub fn to_json(&self) -> Value {
        serde_json::from_str(&self.0).expect("`new` wrote JSON")
    }
}

impl FileEntry {
    /// Returns an entry that stands for a table without settings, so that the table is not lost.
    fn placeholder(table: TableName, line: usize) -> FileEntry {
        FileEntry {
            table: Some(table),
            key: String::new(),
            text: String::new(),
            collection: None,
            is_null: false,
            line,
        }
    }

    pub fn is_placeholder(&self) -> bool {
        self.key.is_empty()
    }

    /// Returns a TOML value that parses to the same entry.
    pub(crate) fn to_toml(&self) -> toml::Value {
        match &self.collection {
            Some(Collection(json)) => {
                serde_json::from_str(json).expect("TOML can hold any strings")
            }
            None => self.text.as_str().into(),
        }
    }
}

/// All entries of one table.
pub struct Table<'a> {
    pub path: &'a Path,
    pub name: &'a str,
    pub entries: Vec<&'a FileEntry>,
    pub(crate) kind: &'static TableKind,
    pub(crate) sections: Sections,
}

impl Table<'_> {
    pub fn entry(&self, key: &str) -> Option<&FileEntry> {
        self.entries.iter().copied().find(|entry| entry.key.eq_ignore_ascii_case(key))
    }

    /// Returns an error about the table as a whole.
    pub fn error(&self, error: impl Into<Cause>) -> ConfigError {
        self.error_at(None, error)
    }

    /// Returns an error at the line of `entry`, or else of the table's first entry.
    pub fn error_at(&self, entry: Option<&FileEntry>, error: impl Into<Cause>) -> ConfigError {
        let entry = entry.or(self.entries.first().copied());
        ConfigError::Table {
            path: self.path.to_owned(),
            line: entry.map_or(0, |entry| entry.line),
            table: TableName { kind: self.kind, name: self.name.to_owned() },
            source: error.into(),
        }
    }

    /// Suggests a similar key of the table, or else to move a top-level setting out of the table.
    pub fn hint(&self, unknown_key: &str, allowed: &[&'static str]) -> Hint {
        match Hint::similar(unknown_key, allowed.iter().copied()) {
            Hint::None => {
                let setting = self.sections.find_key(unknown_key);
                setting.map_or(Hint::None, |setting| Hint::BoardSetting(setting.name))
            }
            similar => similar,
        }
    }
}

/// Parses a file into entries, in file order.
pub fn parse_entries(file: &[u8], sections: Sections) -> Result<Vec<FileEntry>, FileError> {
    let file = input::decode_text(file)?;
    let entries = format::parse(&file, sections)?;

    reject_duplicate_keys(&entries)?;
    Ok(entries)
}

/// Rejects repeated keys, ignoring case.
fn reject_duplicate_keys(entries: &[FileEntry]) -> Result<(), FileError> {
    let mut lines_by_key = BTreeMap::new();
    for FileEntry { table, key, line, .. } in entries {
        let previous = lines_by_key.insert((table, key.to_ascii_lowercase()), *line);
        if let Some(first_line) = previous {
            let error = LineError::DuplicateKeyInOtherCase { key: key.clone(), first_line };
            return Err(error.at(*line));
        }
    }
    Ok(())
}

/// Parses strict TOML into entries, as a single document.
pub(crate) fn parse_document(file: &str, sections: Sections) -> Result<Vec<FileEntry>, FileError> {
    let document = DeTable::parse(file).map_err(|error| syntax_error(file, &error))?;

    let lines = LineIndex::new(file);
    let mut entries = Vec::new();
    for (key, value) in document.get_ref() {
        if let DeValue::Table(tables) = value.get_ref()
            && let Some(kind) = sections.find_table_kind(key.get_ref())
        {
            for (name, table) in tables {
                entries.extend(parse_table(&lines, kind, name, table.get_ref())?);
            }
        } else {
            entries.push(parse_entry(&lines, None, key, value.get_ref())?);
        }
    }

    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

/// Adds the line number, and an example that suits the line, to an error from the TOML parser.
fn syntax_error(file: &str, error: &toml::de::Error) -> FileError {
    let offset = error.span().map_or(0, |span| span.start);
    let line = LineIndex::new(file).line_at(offset);

    // The parser's errors have no kind, only a message.
    if error.message() == "duplicate key" {
        let key = error.span().and_then(|span| file.get(span)).unwrap_or_default().to_owned();
        return LineError::DuplicateKey { key }.at(line);
    }

    let text = file.lines().nth(line - 1).unwrap_or_default();
    let is_table_header = text.trim().starts_with('[');
    LineError::Syntax { message: error.message().replace('\n', ", "), is_table_header }.at(line)
}

/// The offsets of a file's line ends.
struct LineIndex(Vec<usize>);

impl LineIndex {
    fn new(file: &str) -> LineIndex {
        LineIndex(file.match_indices('\n').map(|(offset, _)| offset).collect())
    }

    /// Returns the line that contains the byte at `offset`, counted from 1.
    fn line_at(&self, offset: usize) -> usize {
        1 + self.0.partition_point(|&end| end < offset)
    }
}

/// Returns the entries of one table.
fn parse_table(
    lines: &LineIndex,
    kind: &'static TableKind,
    name: &Spanned<DeString<'_>>,
    value: &DeValue<'_>,
) -> Result<Vec<FileEntry>, FileError> {
    let line = lines.line_at(name.span().start);
    let name = name.get_ref().to_string();
    let DeValue::Table(settings) = value else {
        return Err(LineError::NotATable { kind, name }.at(line));
    };

    let table = TableName { kind, name };
    if settings.is_empty() {
        return Ok(vec![FileEntry::placeholder(table, line)]);
    }

    settings
        .iter()
        .map(|(key, value)| parse_entry(lines, Some(table.clone()), key, value.get_ref()))
        .collect()
}

fn parse_entry(
    lines: &LineIndex,
    table: Option<TableName>,
    key: &Spanned<DeString<'_>>,
    value: &DeValue<'_>,
) -> Result<FileEntry, FileError> {
    let line = lines.line_at(key.span().start);
    let key = key.get_ref().to_string();

    let invalid = |source| LineError::Value { key: key.clone(), source }.at(line);

    let has_collections = table.as_ref().is_some_and(|table| table.kind.has_collections);
    let collection = if has_collections { parse_collection(value).map_err(invalid)? } else { None };
    let text =
        if collection.is_none() { value_text(value).map_err(invalid)? } else { String::new() };

    Ok(FileEntry { table, key, text, collection, is_null: false, line })
}

/// Converts a TOML value to the text that the equivalent flag would take.
fn value_text(value: &DeValue<'_>) -> Result<String, TomlValueError> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Boolean(boolean) => Ok(boolean.to_string()),
        DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
            Ok(integer) => Ok(integer.to_string()),
            Err(_) => Err(TomlValueError::TooLarge { number: number.to_string() }),
        },
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Array(items) => list_text(items),
        DeValue::Table(_) => Err(TomlValueError::Table),
        other => Err(TomlValueError::UnsupportedType { type_name: other.type_str() }),
    }
}

/// Returns `None` unless the value is an array or a table.
fn parse_collection(value: &DeValue<'_>) -> Result<Option<Collection>, TomlValueError> {
    match value {
        DeValue::Array(items) => {
            let texts = items.iter().map(|item| value_text(item.get_ref()));
            Ok(Some(Collection::new(&texts.collect::<Result<Value, _>>()?)))
        }
        DeValue::Table(table) => {
            let mut pairs = BTreeMap::new();
            for (key, value) in table {
                pairs.insert(key.get_ref().to_string(), value_text(value.get_ref())?);
            }
            Ok(Some(Collection::new(&Value::from_iter(pairs))))
        }
        _ => Ok(None),
    }
}

/// Converts `["a", "b"]` to `a,b`.
fn list_text(items: &[Spanned<DeValue<'_>>]) -> Result<String, TomlValueError> {
    let mut texts: Vec<&str> = Vec::new();
    for item in items {
        match item.get_ref() {
            DeValue::String(text) if !text.contains(',') => texts.push(text),
            _ => return Err(TomlValueError::InvalidListItem),
        }
    }

    Ok(texts.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::SECTIONS;

    /// Describes the entries of `file`, or the error.
    fn parsed(file: &str) -> String {
        match parse_entries(file.as_bytes(), SECTIONS) {
            Ok(entries) => entries.iter().map(describe).collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        }
    }

    fn describe(entry: &FileEntry) -> String {
        let FileEntry { table, key, text, collection, line, .. } = entry;
        let text = if collection.is_some() { &entry.to_toml().to_string() } else { text };
        match table {
            Some(table) => format!("{line}:{}.{key}={text}", table.name),
            None => format!("{line}:{key}={text}"),
        }
    }

    #[test]
    fn parses_entries_or_reports_the_invalid_line() {
        for (file, expected) in [
            ("", ""),
            ("# x\nb = true\na = 'x'\n", "2:b=true 3:a=x"),
            ("a = 0x10\nb = 4_096\nc = -1", "1:a=16 2:b=4096 3:c=-1"),
            ("a = ['x', \"y\"]", "1:a=x,y"),
            ("a = []", "1:a="),
            ("a = ['x,y']", "line 1: a: a list can only contain strings without commas"),
            ("a = [1]", "line 1: a: a list can only contain strings without commas"),
            ("\na = 1.5", "2:a=1.5"),
            ("a = 10:30:00", "line 1: a: a datetime is not allowed here"),
            ("a = 99999999999999999999", "line 1: a: 99999999999999999999 is too large"),
            (
                "[a]\nb = 1",
                "line 1: a: settings cannot be inside a table. Remove the table header or the \
                 braces",
            ),
            (
                "a.b = 1",
                "line 1: a: settings cannot be inside a table. Remove the table header or the \
                 braces",
            ),
            ("a = x\n[devices.lamp]\nline = GPIO17\na = 1", "1:a=x 3:lamp.line=GPIO17 4:lamp.a=1"),
            ("[Services.web]\nport = 80\n[device.web]\nport = 80", "2:web.port=80 4:web.port=80"),
            (
                "[devices]\nlamp = 1",
                "line 2: lamp must be a table. Write [devices.lamp], with its settings below",
            ),
            ("[devices.lamp]\na = 1\nA = 2", "line 3: `A` is already set on line 2"),
            ("a = 1\n[service.web]\n[service.x]\nport = 1", "1:a=1 2:web.= 4:x.port=1"),
            ("[service.x]\nmeta = {b = '/c', a = 2}", r#"2:x.meta={ a = "2", b = "/c" }"#),
            (
                "[service.x]\nport = 1\n[service.x.meta]\na = 'b'",
                r#"2:x.port=1 3:x.meta={ a = "b" }"#,
            ),
            ("[service.x]\nmeta = {a = 'b,c'}", r#"2:x.meta={ a = "b,c" }"#),
            (
                "[devices.x]\na = {b = 1}",
                "line 2: a: settings cannot be inside a table. Remove the table header or the \
                 braces",
            ),
            (
                "[service web]\nport = 1",
                "line 1: unclosed table, expected `]`. Example: [service.web]",
            ),
            ("[devices.küche] # links\nline = 'x'", "2:küche.line=x"),
            ("[devices.hot water]\nline = 'x'", "2:hot water.line=x"),
            (
                "name: 'x'\n\
                 data-dir:\n\
                 client-transport-security:\n  # A file.\n  cert-file: /a\n\
                 peer-transport-security:\n  cert-file: /b\n\
                 cors: [\n  x,\n  'y' ]\n\
                 wal-dir:",
                "1:name=x 5:cert-file=/a 7:peer-cert-file=/b 8:cors=x,y",
            ),
            ("a = 1\na = 2", "line 2: `a` is already set above"),
            ("\n\na", "line 3: key with no value, expected `=`. Example: name = \"kitchen\""),
            ("a = 1\nA = 2", "line 2: `A` is already set on line 1"),
            ("a = door # x\nb = http://h/x#y\n", "1:a=door 2:b=http://h/x#y"),
            ("a = ~/x\nb = [“x”, 'y']\nc = “it's # ”", "1:a=~/x 2:b=x,y 3:c=it's # "),
            ("```toml\na = 10min\n```", "2:a=10min"),
            (
                "a = x\nb = 'y",
                "line 2: invalid literal string, expected `'`. Example: name = \"kitchen\"",
            ),
            (
                "a = /x\t# y\nb = x; // y\nc = 'x',\nd: x\n e = x ; y",
                "1:a=/x 2:b=x 3:c=x 4:d=x 5:e=x",
            ),
            ("a = x\nb = 'x ; y'\nc = [\n  “x”,\n  'y',\n]\n", "1:a=x 2:b=x ; y 3:c=x,y"),
        ] {
            assert_eq!(parsed(file), expected, "{file:?}");
        }
    }
}
