//! Parses a config file. It is TOML, with one key per setting and one table per device or service.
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
//! A file that is not valid TOML is rewritten line by line and parsed again. This also accepts
//! etcd's YAML format.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;

use solder_base::input::{self, TextError};
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use super::error::{ConfigError, TableError};
use super::suggest::Hint;
use super::yaml;

/// What is wrong with the content of a config file or board profile.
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
    #[error("{message}. Example: {example}")]
    Syntax { message: String, example: &'static str },
    #[error("this key is already set above")]
    DuplicateKey,
    #[error("`{key}` is already set on line {first_line}")]
    DuplicateKeyInOtherCase { key: String, first_line: usize },
    #[error("{name} must be a table. Write [{}.{name}], with its settings below", kind.prefix())]
    NotATable { kind: TableKind, name: String },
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
}

impl LineError {
    pub(super) fn at(self, line: usize) -> FileError {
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
    #[error("{key} has a comma in its value")]
    CommaInPair { key: String },
    #[error("a list can only contain strings without commas")]
    InvalidListItem,
}

/// A table with a name: `[devices.lamp]`, `[service.web]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{kind} {name}")]
pub struct TableName {
    pub kind: TableKind,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum TableKind {
    Device,
    Service,
}

impl TableKind {
    /// The prefix in the table header, such as `devices` in `[devices.lamp]`.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            TableKind::Device => "devices",
            TableKind::Service => "service",
        }
    }

    fn parse(key: &str) -> Option<TableKind> {
        match key.to_ascii_lowercase().as_str() {
            "device" | "devices" => Some(TableKind::Device),
            "service" | "services" => Some(TableKind::Service),
            _ => None,
        }
    }
}

/// One setting from a file. Its value is converted to the text that the equivalent flag would take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileEntry {
    /// The table that contains the setting. `None` for a top-level setting.
    pub(super) table: Option<TableName>,
    /// Empty in the placeholder entry of a table without settings.
    pub(super) key: String,
    pub(super) text: String,
    pub(super) line: usize,
}

/// All entries of one device or service table.
pub(super) struct Section<'a> {
    pub(super) path: &'a Path,
    pub(super) kind: TableKind,
    pub(super) name: &'a str,
    pub(super) entries: Vec<&'a FileEntry>,
}

impl Section<'_> {
    pub(super) fn entry(&self, key: &str) -> Option<&FileEntry> {
        self.entries.iter().copied().find(|entry| entry.key.eq_ignore_ascii_case(key))
    }

    /// Returns an error about the table as a whole.
    pub(super) fn error(&self, error: impl Into<TableError>) -> ConfigError {
        self.error_at(None, error)
    }

    /// Returns an error at the line of `entry`, or else of the table's first entry.
    pub(super) fn error_at(
        &self,
        entry: Option<&FileEntry>,
        error: impl Into<TableError>,
    ) -> ConfigError {
        let entry = entry.or(self.entries.first().copied());
        ConfigError::Table {
            path: self.path.to_owned(),
            line: entry.map_or(0, |entry| entry.line),
            table: TableName { kind: self.kind, name: self.name.to_owned() },
            source: Box::new(error.into()),
        }
    }
}

/// Parses a file into entries, in file order.
pub(super) fn parse_entries(file: &[u8]) -> Result<Vec<FileEntry>, FileError> {
    let file = input::decode_text(file)?;
    let entries = parse_toml(&file).or_else(|_| {
        let lines = yaml::flatten(&file);
        parse_toml(&lines.iter().map(|line| repair_line(line)).collect::<Vec<_>>().join("\n"))
    })?;
    // TOML refuses a key that is given twice, but not in different letter cases.
    let mut lines = BTreeMap::new();
    for FileEntry { table, key, line, .. } in &entries {
        if let Some(first_line) = lines.insert((table, key.to_ascii_lowercase()), *line) {
            return Err(
                LineError::DuplicateKeyInOtherCase { key: key.clone(), first_line }.at(*line)
            );
        }
    }
    Ok(entries)
}

/// Converts `key = text`, `key: text` and `key = "text";` to valid TOML. Drops Markdown fences
/// around pasted text.
fn repair_line(line: &str) -> Cow<'_, str> {
    if line.starts_with("```") {
        return Cow::Borrowed("");
    }
    let line = input::straighten_quotes(line);
    let text = line.trim_start();
    if let Some(header) = quote_table_header(text) {
        return Cow::Owned(header);
    }
    let is_key_char = |char: char| char.is_ascii_alphanumeric() || "-_".contains(char);
    let (name, rest) = text.split_at(text.find(|char| !is_key_char(char)).unwrap_or(text.len()));
    let value = rest.trim_start().strip_prefix('=').or_else(|| rest.strip_prefix(": "));
    let value = without_comment(value.unwrap_or_default());
    // Keep the line if it has no value or is valid already. Otherwise use the repaired line, but
    // only if that parses.
    if value.is_empty() || DeTable::parse(&line).is_ok() {
        return line;
    }
    let is_toml = value.starts_with(['"', '\'', '[', '{']);
    let value = if is_toml { value.to_owned() } else { toml::Value::from(value).to_string() };
    let plain = format!("{name} = {value}");
    if DeTable::parse(&plain).is_ok() { Cow::Owned(plain) } else { line }
}

/// Rewrites `[devices.küche]` as `[devices."küche"]`, because TOML allows few characters in
/// unquoted keys.
fn quote_table_header(text: &str) -> Option<String> {
    let (word, rest) = text.strip_prefix('[')?.split_once('.')?;
    let (name, _) = rest.split_once(']')?;
    let is_plain = !name.contains(['"', '\'', '[', '.']) && !name.trim().is_empty();
    let needs_quotes =
        is_plain && TableKind::parse(word.trim()).is_some() && DeTable::parse(text).is_err();
    needs_quotes.then(|| format!("[{}.{}]", word.trim(), toml::Value::from(name.trim())))
}

/// Removes a trailing comment and a trailing `;` or `,`. A comment starts with `#`, `;` or `//`
/// after whitespace, so the `#` in a URL is kept.
fn without_comment(value: &str) -> &str {
    let is_comment = |offset: &usize| {
        let (before, rest) = value.split_at(*offset);
        before.chars().next_back().is_none_or(char::is_whitespace)
            && ["#", ";", "//"].iter().any(|mark| rest.starts_with(mark))
    };
    let end =
        value.char_indices().map(|(offset, _)| offset).find(is_comment).unwrap_or(value.len());
    value[..end].trim().trim_end_matches([',', ';'])
}

/// Parses strict TOML into entries.
fn parse_toml(file: &str) -> Result<Vec<FileEntry>, FileError> {
    let line = |offset: usize| 1 + file.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let table = DeTable::parse(file).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let problem = match error.message() {
            "duplicate key" => LineError::DuplicateKey,
            message => {
                let is_table = file
                    .lines()
                    .nth(line(offset) - 1)
                    .is_some_and(|line| line.trim().starts_with('['));
                let example = if is_table { "[service.web]" } else { "name = \"kitchen\"" };
                LineError::Syntax { message: message.replace('\n', ", "), example }
            }
        };
        problem.at(line(offset))
    })?;
    let mut entries = Vec::new();
    for (key, value) in table.get_ref() {
        match (value.get_ref(), TableKind::parse(key.get_ref())) {
            (DeValue::Table(tables), Some(kind)) => {
                for (name, value) in tables {
                    let DeValue::Table(table) = value.get_ref() else {
                        let error = LineError::NotATable { kind, name: name.get_ref().to_string() };
                        return Err(error.at(line(name.span().start)));
                    };
                    let table_name = || Some(TableName { kind, name: name.get_ref().to_string() });
                    if table.is_empty() {
                        let (table, line) = (table_name(), line(name.span().start));
                        entries.push(FileEntry {
                            table,
                            key: String::new(),
                            text: String::new(),
                            line,
                        });
                    }
                    for entry in table {
                        entries.push(parse_entry(table_name(), entry, &line)?);
                    }
                }
            }
            _ => entries.push(parse_entry(None, (key, value), &line)?),
        }
    }
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

fn parse_entry(
    table: Option<TableName>,
    (key, value): (&Spanned<DeString<'_>>, &Spanned<DeValue<'_>>),
    line: &impl Fn(usize) -> usize,
) -> Result<FileEntry, FileError> {
    let line = line(key.span().start);
    let text = match (value.get_ref(), &table) {
        (DeValue::Table(pairs), Some(TableName { kind: TableKind::Service, .. })) => {
            pairs_text(pairs)
        }
        (value, _) => text(value),
    };

    let key = key.get_ref().to_string();
    match text {
        Ok(text) => Ok(FileEntry { table, key, text, line }),
        Err(source) => Err(LineError::Value { key, source }.at(line)),
    }
}

/// Converts a TOML value to the text that the equivalent flag would take.
fn text(value: &DeValue<'_>) -> Result<String, TomlValueError> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Boolean(on) => Ok(on.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|_| TomlValueError::TooLarge { number: number.to_string() }),
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Array(items) => Ok(items
            .iter()
            .map(|item| item_text(item.get_ref()))
            .collect::<Result<Vec<_>, _>>()?
            .join(",")),
        DeValue::Table(_) => Err(TomlValueError::Table),
        other => Err(TomlValueError::UnsupportedType { type_name: other.type_str() }),
    }
}

/// Converts `{path = "/shop", version = 2}` to `path=/shop,version=2`.
fn pairs_text(pairs: &DeTable<'_>) -> Result<String, TomlValueError> {
    let pair = |(key, value): (&Spanned<DeString<'_>>, &Spanned<DeValue<'_>>)| {
        let text = text(value.get_ref())?;
        if text.contains(',') {
            return Err(TomlValueError::CommaInPair { key: key.get_ref().to_string() });
        }
        Ok(format!("{}={text}", key.get_ref()))
    };
    Ok(pairs.iter().map(pair).collect::<Result<Vec<_>, _>>()?.join(","))
}

fn item_text(value: &DeValue<'_>) -> Result<String, TomlValueError> {
    match value {
        DeValue::String(text) if !text.contains(',') => Ok(text.to_string()),
        _ => Err(TomlValueError::InvalidListItem),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(file: &str) -> String {
        match parse_entries(file.as_bytes()) {
            Ok(entries) => {
                let lines = entries.iter().map(|entry| {
                    let table = entry
                        .table
                        .as_ref()
                        .map(|table| format!("{}.", table.name))
                        .unwrap_or_default();
                    format!("{}:{table}{}={}", entry.line, entry.key, entry.text)
                });
                lines.collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn lines_and_what_is_wrong_with_them() {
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
                "line 1: a: settings cannot be inside a table. Remove the table header or the braces",
            ),
            (
                "a.b = 1",
                "line 1: a: settings cannot be inside a table. Remove the table header or the braces",
            ),
            ("a = x\n[devices.lamp]\nline = GPIO17\na = 1", "1:a=x 3:lamp.line=GPIO17 4:lamp.a=1"),
            ("[Services.web]\nport = 80\n[device.web]\nport = 80", "2:web.port=80 4:web.port=80"),
            (
                "[devices]\nlamp = 1",
                "line 2: lamp must be a table. Write [devices.lamp], with its settings below",
            ),
            ("[devices.lamp]\na = 1\nA = 2", "line 3: `A` is already set on line 2"),
            ("a = 1\n[service.web]\n[service.x]\nport = 1", "1:a=1 2:web.= 4:x.port=1"),
            ("[service.x]\nmeta = {b = '/c', a = 2}", "2:x.meta=a=2,b=/c"),
            ("[service.x]\nport = 1\n[service.x.meta]\na = 'b'", "2:x.port=1 3:x.meta=a=b"),
            ("[service.x]\nmeta = {a = 'b,c'}", "line 2: meta: a has a comma in its value"),
            (
                "[devices.x]\na = {b = 1}",
                "line 2: a: settings cannot be inside a table. Remove the table header or the braces",
            ),
            (
                "[service web]\nport = 1",
                "line 1: unclosed table, expected `]`. Example: [service.web]",
            ),
            ("[devices.küche] # links\nline = 'x'", "2:küche.line=x"),
            ("[devices.hot water]\nline = 'x'", "2:hot water.line=x"),
            (
                "name: 'x'\ndata-dir:\nclient-transport-security:\n  # A file.\n  cert-file: /a\npeer-transport-security:\n  cert-file: /b\ncors: [\n  x,\n  'y' ]\nwal-dir:",
                "1:name=x 5:cert-file=/a 7:peer-cert-file=/b 8:cors=x,y",
            ),
            ("a = 1\na = 2", "line 2: this key is already set above"),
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
