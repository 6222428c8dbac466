//! Reads the configuration of other programs, for `solder import --prefix`.
//!
//! ```text
//!   .env        DB_HOST=nas                       app/DB_HOST   nas
//!   JSON        {"db": {"port": 5432}}            app/db/port   5432
//!   TOML        [db] version = 1.10               app/db/version   1.10
//!   directory   tls/ca.pem                        app/tls/ca.pem   the file's bytes
//!   Consul      [{"key": "a", "value": "MQ=="}]   app/a         1
//! ```
//!
//! A value is never converted to a number. What programs read in different ways is rejected,
//! instead of guessed. No error quotes a value, which may be a secret.

mod consul;
mod directory;
mod dotenv;
mod nested;

use std::io;
use std::path::{Path, PathBuf};

use solder_base::types::Bytes;
use solder_base::types::limits::KEY_BYTES_MAX;
use solder_cli_base::go;

pub(super) use self::directory::read_directory;
use self::dotenv::DotenvError::{self, Section, Value};
use super::count;
use super::file::{self, Entry, ParseError, ParsedFile, SizeLimit};

#[derive(Debug, thiserror::Error)]
pub(super) enum PlainError {
    #[error(transparent)]
    File(#[from] ParseError),
    #[error("it has no keys")]
    NoKeys,
    #[error("this file is from `solder export`, and has its own prefix. Remove --prefix")]
    Export,
    #[error("Solder does not import YAML. Convert the file to JSON first")]
    Yaml,
    #[error(
        "the file is valid both as .env and as TOML, with different results. Give it a name that \
         ends with .env or .toml"
    )]
    Ambiguous,
    #[error("line {line}: {error}")]
    Dotenv { line: usize, error: DotenvError },
    #[error(
        "line {line}: the value needs quotes. Solder reads this file as TOML, and does not import \
         INI files"
    )]
    Unquoted { line: usize },
    #[error("line {line}: invalid TOML: {message}")]
    Toml { line: usize, message: String },
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("line {line}: JSON allows no comma after the last item")]
    Comma { line: usize },
    #[error("the JSON must be an object, or a list from `consul kv export`")]
    NotAnObject,
    #[error("the value of {key:?} is not in base64, as `consul kv export` writes it")]
    ConsulValue { key: String },
    #[error("a key has more than {KEY_BYTES_MAX} bytes. It starts with {start}")]
    LongKey { start: String },
    #[error("{}: {}", path.display(), go::reason(source))]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is not a regular file. Move it out of the directory", .0.display())]
    SpecialFile(PathBuf),
}

#[derive(Clone, Copy)]
enum Format {
    Dotenv,
    Json,
    Toml,
    Yaml,
}

/// The keys that were read so far.
pub(super) struct Keys {
    prefix: Bytes,
    limit: SizeLimit,
    entries: Vec<Entry>,
    /// What has no key, such as a `null`.
    skipped: Option<Skipped>,
    notes: Vec<String>,
}

struct Skipped {
    count: usize,
    first: String,
}

impl Keys {
    fn new(prefix: &Bytes, limit: SizeLimit) -> Keys {
        Keys {
            prefix: prefix.clone(),
            limit,
            entries: Vec::new(),
            skipped: None,
            notes: Vec::new(),
        }
    }

    fn add(&mut self, name: &[u8], value: &[u8], line: Option<usize>) -> Result<(), PlainError> {
        self.check_name(name)?;
        if self.entries.len() >= self.limit.keys {
            return Err(ParseError::TooLarge.into());
        }

        let key = [&self.prefix[..], name].concat().into();
        self.entries.push(Entry { key, value: value.into(), line });
        Ok(())
    }

    /// Also bounds the depth of nested tables and directories.
    fn check_name(&self, name: &[u8]) -> Result<(), PlainError> {
        const SHOWN_BYTES: usize = 60;

        if self.prefix.len() + name.len() > KEY_BYTES_MAX {
            let start = go::quote(&name[..name.len().min(SHOWN_BYTES)]);
            return Err(PlainError::LongKey { start });
        }
        Ok(())
    }

    fn skip(&mut self, name: &[u8], reason: &str) {
        let first = || Skipped { count: 0, first: format!("{}, which {reason}", go::quote(name)) };
        self.skipped.get_or_insert_with(first).count += 1;
    }

    fn has_same_entries(&self, other: &Keys) -> bool {
        let sorted = |keys: &Keys| {
            let mut pairs: Vec<_> =
                keys.entries.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect();
            pairs.sort_unstable();
            pairs
        };
        sorted(self) == sorted(other)
    }

    /// Tells whether the keys are the fields of an export file.
    fn is_export(&self) -> bool {
        let names = || self.entries.iter().map(|entry| &entry.key[self.prefix.len()..]);
        names().any(|name| name == b"format")
            && names().any(|name| name == b"prefix")
            && names().any(|name| name.starts_with(b"keys/"))
    }

    /// Returns the keys, and notes for the user.
    pub(super) fn finish(mut self) -> Result<(ParsedFile, Vec<String>), PlainError> {
        // With --prune, an empty file would delete everything under the prefix.
        if self.entries.is_empty() {
            return Err(PlainError::NoKeys);
        }

        match self.skipped {
            Some(Skipped { count: 1, first }) => self.notes.push(format!("left out {first}")),
            Some(Skipped { count: number, first }) => {
                self.notes.push(format!("left out {}, such as {first}", count(number, "name")));
            }
            None => {}
        }
        Ok((ParsedFile { prefix: self.prefix, entries: self.entries }, self.notes))
    }
}

/// Parses a file. Its name selects the format if it can, and otherwise its content does.
pub(super) fn parse(
    path: &Path,
    bytes: Vec<u8>,
    prefix: &Bytes,
    limit: SizeLimit,
) -> Result<Keys, PlainError> {
    let text = file::decode(bytes, limit)?;
    if text.trim().is_empty() {
        return Err(PlainError::NoKeys);
    }

    let parse_as = |format| {
        let mut keys = Keys::new(prefix, limit);
        match format {
            Format::Dotenv => dotenv::parse(&text, &mut keys)?,
            Format::Json => nested::parse_json(&file::clean(&text, limit)?, &mut keys)?,
            Format::Toml => nested::parse_toml(&file::clean(&text, limit)?, &mut keys)?,
            Format::Yaml => return Err(PlainError::Yaml),
        }
        Ok(keys)
    };

    let keys = match format_by_name(path).or_else(|| format_by_start(&text)) {
        Some(format) => parse_as(format)?,
        None => match (parse_as(Format::Dotenv), parse_as(Format::Toml)) {
            (Ok(dotenv), Ok(toml)) if !dotenv.has_same_entries(&toml) => {
                return Err(PlainError::Ambiguous);
            }
            (Ok(keys), _) => keys,
            // These are valid in TOML, but the file is more likely to be an .env file.
            (Err(error @ PlainError::Dotenv { error: Value(_), .. }), _) => {
                return Err(error);
            }
            (Err(_), Ok(keys)) => keys,
            (Err(PlainError::Dotenv { error: Section, .. }), Err(error)) | (Err(error), Err(_)) => {
                return Err(error);
            }
        },
    };

    if keys.is_export() { Err(PlainError::Export) } else { Ok(keys) }
}

/// Recognizes `app.env`, `.env` and `.env.local`, and the other formats' extensions.
fn format_by_name(path: &Path) -> Option<Format> {
    let name = path.file_name()?.to_string_lossy().to_ascii_lowercase();
    name.rsplit('.').take(name.matches('.').count()).find_map(|extension| match extension {
        "env" => Some(Format::Dotenv),
        "json" | "jsonc" => Some(Format::Json),
        "toml" => Some(Format::Toml),
        "yaml" | "yml" => Some(Format::Yaml),
        _ => None,
    })
}

/// Returns `None` for a text that starts with `NAME=`, which may be .env or TOML.
fn format_by_start(text: &str) -> Option<Format> {
    let cleaned = file::without_comments(text);
    let start = cleaned.trim_start();

    if let Some(rest) = start.strip_prefix('[') {
        let is_list = rest.trim_start().starts_with(['{', ']']);
        return Some(if is_list { Format::Json } else { Format::Toml });
    }
    if start.starts_with('{') {
        return Some(Format::Json);
    }
    let is_yaml = start.starts_with("---") || start.matches([':', '=', '\n']).next() == Some(":");
    is_yaml.then_some(Format::Yaml)
}
