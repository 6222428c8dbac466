//! Parses an export file, as TOML or JSON, in any encoding and with any line endings that
//! `decode_text` accepts.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use solder_base::input::{TextError, decode_text};
use solder_base::types::Bytes;
use solder_replica::snapshot::FileKind;
use toml::Spanned;

use super::{FORMAT, TextOrBase64, decode_base64, pasted};

/// The largest file that is parsed.
#[derive(Clone, Copy)]
pub(crate) struct SizeLimit {
    pub(crate) bytes: u64,
    pub(crate) keys: usize,
    tokens: usize,
}

impl SizeLimit {
    /// Keeps an import near 64 MiB. The TOML parser needs about 1 KiB for each key, and 75 bytes
    /// for each token.
    pub(crate) const DEFAULT: SizeLimit =
        SizeLimit { bytes: 8 << 20, keys: 30_000, tokens: 500_000 };
    pub(crate) const NONE: SizeLimit =
        SizeLimit { bytes: u64::MAX, keys: usize::MAX, tokens: usize::MAX };

    /// Call this before a parser that keeps all items of a cleaned text in memory.
    pub(crate) fn check_tokens(self, text: &str) -> Result<(), ParseError> {
        if pasted::count_tokens(text) > self.tokens {
            Err(ParseError::TooManyItems)
        } else {
            Ok(())
        }
    }
}

/// Besides its keys, a file assigns at most `format`, `prefix`, `keys` and `base64-keys`.
const FIELDS_MAX: usize = 4;

/// A complete file. Its entries are not validated yet, and may contain duplicates.
pub(crate) struct ParsedFile {
    pub(crate) prefix: Bytes,
    pub(crate) entries: Vec<Entry>,
}

#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// `None` in a JSON file, which is usually a single line.
    pub(crate) line: Option<usize>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseError {
    #[error("the file is empty. Create it with `solder export`")]
    Empty,
    #[error(
        "the file is too large: the limit is {} MiB and {} keys. Import one prefix at a time, or \
         pass --allow-large-file if this machine has enough memory",
        SizeLimit::DEFAULT.bytes >> 20, SizeLimit::DEFAULT.keys
    )]
    TooLarge,
    #[error(
        "the file has too many list items, tables or lines. Make it shorter, or pass \
         --allow-large-file if this machine has enough memory"
    )]
    TooManyItems,
    #[error("this is a backup. Convert it first with `solder export --backup FILE`")]
    Snapshot,
    #[error("the file is {0}")]
    Packed(FileKind),
    #[error(
        "the file is truncated, or not from `solder export`. To import a .env file, JSON, TOML or \
         Consul's export, say where its keys go, for example with --prefix app/"
    )]
    NoFormat,
    #[error("the file has format {0}, but this version reads only format {FORMAT}. Upgrade Solder")]
    UnknownFormat(u32),
    #[error("the file does not end with the line [end], so it may be truncated. Export it again")]
    NoEnd,
    #[error("line {line}: this is after the line [end]. Move it into the table [keys]")]
    AfterEnd { line: usize },
    #[error("line {line}: {message}")]
    Toml { line: usize, message: String },
    #[error("the key {name:?} in base64-keys is {message}")]
    Base64Key { name: String, message: String },
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Text(#[from] TextError),
}

/// The field that all formats have. It is checked first, because the others may differ.
#[derive(Deserialize)]
struct Header {
    format: Option<u32>,
}

/// The fields of a file. `Name` is a string, which in TOML also has a position.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[serde(bound = "Name: Deserialize<'de>")]
struct Fields<Name> {
    #[serde(rename = "format")]
    _format: IgnoredAny,
    prefix: TextOrBase64,
    keys: Table<Name>,
    base64_keys: Option<Table<Name>>,
    end: Option<Spanned<Table<Name>>>,
}

/// The entries of a table. Unlike a map, it keeps duplicates, which JSON's parser accepts.
struct Table<Name>(Vec<(Name, TextOrBase64)>);

/// Finds the line of a position in a text.
pub(crate) struct LineIndex<'a> {
    text: &'a [u8],
    /// The line in which each block starts. An entry for each line could be larger than the text.
    first_lines: Vec<usize>,
}

impl LineIndex<'_> {
    const BLOCK_BYTES: usize = 1024;

    pub(crate) fn new(text: &str) -> LineIndex<'_> {
        let mut first_lines = vec![1];
        for (index, block) in text.as_bytes().chunks(Self::BLOCK_BYTES).enumerate() {
            first_lines.push(first_lines[index] + memchr::memchr_iter(b'\n', block).count());
        }
        LineIndex { text: text.as_bytes(), first_lines }
    }

    pub(crate) fn line_at(&self, offset: usize) -> usize {
        let offset = offset.min(self.text.len());
        let block = offset / Self::BLOCK_BYTES;
        let before = &self.text[block * Self::BLOCK_BYTES..offset];
        self.first_lines[block] + memchr::memchr_iter(b'\n', before).count()
    }
}

pub(crate) fn parse(bytes: Vec<u8>, limit: SizeLimit) -> Result<ParsedFile, ParseError> {
    let text = clean(&decode(bytes, limit)?, limit)?;
    let parsed = match text.trim_start().chars().next() {
        None => Err(ParseError::Empty),
        Some('{') => parse_json(&text),
        Some(_) => limit.check_tokens(&text).and_then(|()| parse_toml(&text)),
    };

    // A syntax error would not help with a file of another kind.
    let has_header = text.contains("format") && text.contains("prefix");
    match parsed {
        Err(ParseError::Toml { .. } | ParseError::Json(_)) if !has_header => {
            Err(ParseError::NoFormat)
        }
        parsed => parsed,
    }
}

/// Returns the text of a file, or explains what the file is instead.
pub(crate) fn decode(bytes: Vec<u8>, limit: SizeLimit) -> Result<String, ParseError> {
    match FileKind::of(&bytes) {
        Some(FileKind::Backup | FileKind::Etcd) => return Err(ParseError::Snapshot),
        Some(
            kind @ (FileKind::Compressed(_) | FileKind::Archive { .. } | FileKind::Encrypted(_)),
        ) => return Err(ParseError::Packed(kind)),
        _ => {}
    }

    if bytes.len() as u64 > limit.bytes {
        return Err(ParseError::TooLarge);
    }
    Ok(decode_text(&bytes)?)
}

/// Prepares TOML or JSON for its parser.
pub(crate) fn clean(text: &str, limit: SizeLimit) -> Result<String, ParseError> {
    let text = pasted::clean(text);
    if pasted::count_assignments(&text).saturating_sub(FIELDS_MAX) > limit.keys {
        return Err(ParseError::TooLarge);
    }
    Ok(text)
}

fn parse_json(text: &str) -> Result<ParsedFile, ParseError> {
    serde_json::from_str::<Header>(text)?.check()?;
    serde_json::from_str::<Fields<String>>(text)?.decode(|name| (name, None))
}

fn parse_toml(text: &str) -> Result<ParsedFile, ParseError> {
    let lines = LineIndex::new(text);
    let line_at = |offset| lines.line_at(offset);
    let syntax_error = |error: toml::de::Error| ParseError::Toml {
        line: line_at(error.span().map_or(0, |span| span.start)),
        message: error.message().to_owned(),
    };

    toml::from_str::<Header>(text).map_err(syntax_error)?.check()?;
    let mut fields: Fields<Spanned<String>> = toml::from_str(text).map_err(syntax_error)?;

    let end = fields.end.take().ok_or(ParseError::NoEnd)?;
    let tables = [Some(&fields.keys), fields.base64_keys.as_ref(), Some(end.get_ref())];
    let offsets = tables.into_iter().flatten().flat_map(Table::offsets);
    if let Some(offset) = offsets.filter(|offset| *offset > end.span().start).min() {
        return Err(ParseError::AfterEnd { line: line_at(offset) });
    }

    fields.decode(|name| {
        let line = line_at(name.span().start);
        (name.into_inner(), Some(line))
    })
}

impl Header {
    fn check(self) -> Result<(), ParseError> {
        match self.format {
            Some(FORMAT) => Ok(()),
            Some(format) => Err(ParseError::UnknownFormat(format)),
            None => Err(ParseError::NoFormat),
        }
    }
}

impl<Name> Fields<Name> {
    /// `locate` returns the text of a name, and its line.
    fn decode(
        self,
        locate: impl Fn(Name) -> (String, Option<usize>),
    ) -> Result<ParsedFile, ParseError> {
        let mut entries = Vec::new();
        for (name, TextOrBase64(value)) in self.keys.0 {
            let (name, line) = locate(name);
            entries.push(Entry { key: name.as_str().into(), value, line });
        }

        for (name, TextOrBase64(value)) in self.base64_keys.into_iter().flat_map(|table| table.0) {
            let (name, line) = locate(name);
            let key = decode_base64(&name).map_err(|message| match line {
                Some(line) => ParseError::Toml { line, message },
                None => ParseError::Base64Key { name, message },
            })?;
            entries.push(Entry { key, value, line });
        }
        Ok(ParsedFile { prefix: self.prefix.0, entries })
    }
}

impl Table<Spanned<String>> {
    fn offsets(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(name, _)| name.span().start)
    }
}

impl<'de, Name: Deserialize<'de>> Deserialize<'de> for Table<Name> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(TableVisitor(PhantomData))
    }
}

struct TableVisitor<Name>(PhantomData<Name>);

impl<'de, Name: Deserialize<'de>> Visitor<'de> for TableVisitor<Name> {
    type Value = Table<Name>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of keys and values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Table<Name>, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Table(entries))
    }
}
