//! Parses an `.env` file.
//!
//! ```text
//!   # a comment
//!   export HOST=nas             # `export` is optional, and a comment needs a space before it
//!   URL=${HOST}:${PORT:-80}     # a variable comes from an earlier line, or has a default
//!   PASSWORD='a $b #c'          # single quotes keep a $
//!   MOTD="two\nlines"           # double quotes have escapes
//!   HOST=attic                  # the last line for a name wins
//! ```
//!
//! A quoted value may span lines. The format has no standard, so a value gets the meaning that
//! python-dotenv and Docker Compose both give it, and is an error if they disagree. Unlike them,
//! Solder never reads a variable from its environment.

use std::collections::BTreeMap;

use super::{Keys, PlainError};
use crate::export::file::SizeLimit;

/// Lines that start with one of these are comments, or the fences of pasted text.
const COMMENT_MARKERS: [&str; 4] = ["#", ";", "//", "```"];

/// What all variables in a file may insert. Each line can double the size of a value.
const INSERTED_BYTES_MAX: usize = SizeLimit::DEFAULT.bytes as usize;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DotenvError {
    #[error("expected NAME=VALUE, or a comment that starts with #")]
    NoAssignment,
    #[error("an .env file has no sections. For TOML, give the file a name that ends with .toml")]
    Section,
    #[error("a quotation mark is not closed")]
    UnclosedQuote,
    #[error("there is text after the closing quotation mark. Put quotes around the whole value")]
    AfterQuote,
    #[error("the value is in curly quotes. Replace them with straight quotes")]
    CurlyQuotes,
    #[error(transparent)]
    Value(#[from] ValueError),
}

/// A value that depends on the program that reads it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error("programs read backticks differently. Put the value in single quotes")]
    Backticks,
    #[error("only some programs read this # as a comment. Put the value in quotes, even if empty")]
    Comment,
    #[error(
        "programs read this backslash differently. Remove it, or write \\\\ to keep it. Put a \
         value with a $ in single quotes"
    )]
    Escape,
    #[error(
        "programs read \\\\ in single quotes differently. Use double quotes, and write \\\\ for \
         each backslash"
    )]
    SingleQuotedEscape,
    #[error(
        "programs read this $ differently. Write ${{NAME}} or ${{NAME:-default}} for a variable, \
         or put the value in single quotes to keep the $"
    )]
    Dollar,
    #[error(
        "only some programs expand a variable in single quotes. Use double quotes to expand it, \
         or move this line above the variable to keep the text"
    )]
    SingleQuotedVariable,
    #[error(
        "no earlier line sets this variable, and Solder does not read the environment. Set it \
         above this line, or put the value in single quotes to keep the $"
    )]
    UnsetVariable,
    #[error("only some programs use the default of an empty variable. Write the value itself")]
    DefaultOfEmpty,
    #[error(
        "the variables insert more than {} MiB. Use fewer of them",
        INSERTED_BYTES_MAX >> 20
    )]
    TooLarge,
}

struct Parser<'a> {
    keys: &'a mut Keys,
    /// The index of each name in `keys.entries`.
    indexes: BTreeMap<&'a str, usize>,
    inserted_bytes: usize,
    line: usize,
    /// The first line whose single quotes keep a `${`, which python-dotenv would expand.
    kept_variable: Option<usize>,
}

pub(super) fn parse<'a>(text: &'a str, keys: &'a mut Keys) -> Result<(), PlainError> {
    let indexes = BTreeMap::new();
    let mut parser = Parser { keys, indexes, inserted_bytes: 0, line: 1, kept_variable: None };
    let mut rest = text;

    while !rest.is_empty() {
        let (current, mut next) = split_line(rest);
        if !is_blank_or_comment(current) {
            let line = parser.line;
            let at_line = |error| PlainError::Dotenv { line, error };
            let name = parse_name(current).map_err(at_line)?;
            let (_, after_sign) = rest.split_once('=').unwrap_or_default();
            let value;
            (value, next) = parser.parse_value(after_sign).map_err(at_line)?;
            parser.set(name, &value)?;
        }

        parser.line += rest[..rest.len() - next.len()].matches('\n').count();
        rest = next;
    }

    if let Some(line) = parser.kept_variable {
        let note = "kept ${...} in single quotes as text, although some programs expand it";
        parser.keys.notes.push(format!("line {line}: {note}"));
    }
    Ok(())
}

impl<'a> Parser<'a> {
    fn set(&mut self, name: &'a str, value: &str) -> Result<(), PlainError> {
        let line = Some(self.line);
        if let Some(&index) = self.indexes.get(name) {
            let entry = &mut self.keys.entries[index];
            entry.value = value.into();
            entry.line = line;
            return Ok(());
        }

        self.indexes.insert(name, self.keys.entries.len());
        self.keys.add(name.as_bytes(), value.as_bytes(), line)
    }

    fn get(&self, name: &str) -> Option<&str> {
        str::from_utf8(&self.keys.entries[*self.indexes.get(name)?].value).ok()
    }

    /// `text` is the rest of the file after `=`. Returns the value, and the text after its last
    /// line.
    fn parse_value(&mut self, text: &'a str) -> Result<(String, &'a str), DotenvError> {
        let start = text.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');

        let (value, after_quote) = if let Some(quoted) = start.strip_prefix('\'') {
            let (value, after) = parse_quoted(quoted, '\'')?;
            self.check_single_quoted(&value)?;
            (value, after)
        } else if let Some(quoted) = start.strip_prefix('"') {
            let (value, after) = parse_quoted(quoted, '"')?;
            (self.expand(&value)?, after)
        } else {
            let (line, next) = split_line(text);
            return Ok((self.expand(parse_unquoted(line)?)?, next));
        };

        let (line, next) = split_line(after_quote);
        if is_blank_or_comment(line) { Ok((value, next)) } else { Err(DotenvError::AfterQuote) }
    }

    /// Single quotes are the only way to write `${`, so that is an error only if the file itself
    /// has the variable.
    fn check_single_quoted(&mut self, value: &str) -> Result<(), ValueError> {
        for reference in value.split("${").skip(1) {
            let name = reference.split([':', '}']).next().unwrap_or_default();
            if self.indexes.contains_key(name) {
                return Err(ValueError::SingleQuotedVariable);
            }
            self.kept_variable.get_or_insert(self.line);
        }
        Ok(())
    }

    fn expand(&mut self, mut text: &str) -> Result<String, ValueError> {
        let mut value = String::new();
        while let Some((before, after)) = text.split_once('$') {
            value += before;
            if let Some(reference) = after.strip_prefix('{') {
                let variable;
                (variable, text) = reference.split_once('}').ok_or(ValueError::Dollar)?;
                let inserted = self.look_up(variable)?;
                value += inserted;
                self.inserted_bytes += inserted.len();
            } else if after.starts_with(|c: char| c.is_ascii_alphabetic() || "_$(".contains(c)) {
                // Compose has `$NAME` and `$$`, and a shell has `$(command)`.
                return Err(ValueError::Dollar);
            } else {
                value.push('$');
                text = after;
            }

            if self.inserted_bytes > INSERTED_BYTES_MAX {
                return Err(ValueError::TooLarge);
            }
        }
        Ok(value + text)
    }

    /// Returns the value of `NAME` or `NAME:-default`.
    fn look_up<'b>(&'b self, variable: &'b str) -> Result<&'b str, ValueError> {
        let (name, default) = match variable.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (variable, None),
        };
        let is_name = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_name || default.is_some_and(|default| default.contains(['$', '{', '\n'])) {
            return Err(ValueError::Dollar);
        }

        match (self.get(name), default) {
            (Some(""), Some(default)) if !default.is_empty() => Err(ValueError::DefaultOfEmpty),
            (value, default) => value.or(default).ok_or(ValueError::UnsetVariable),
        }
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn is_blank_or_comment(line: &str) -> bool {
    let line = line.trim();
    line.is_empty() || COMMENT_MARKERS.iter().any(|marker| line.starts_with(marker))
}

fn parse_name(line: &str) -> Result<&str, DotenvError> {
    if line.trim_start().starts_with('[') {
        return Err(DotenvError::Section);
    }

    let (left, _) = line.split_once('=').ok_or(DotenvError::NoAssignment)?;
    let is_name = |word: &str| word.chars().all(|c| c.is_alphanumeric() || "_-./[]".contains(c));
    match left.split_whitespace().take(3).collect::<Vec<_>>()[..] {
        [name] | ["export", name] if is_name(name) => Ok(name),
        _ => Err(DotenvError::NoAssignment),
    }
}

fn parse_unquoted(line: &str) -> Result<&str, DotenvError> {
    let mut signs = line.match_indices('#').map(|(index, _)| &line[..index]);
    let value = match signs.find(|before| before.ends_with(char::is_whitespace)) {
        // For Compose, a comment needs a value and then a plain space.
        Some(before) if before.trim().is_empty() || !before.ends_with(' ') => {
            return Err(ValueError::Comment.into());
        }
        before => before.unwrap_or(line).trim(),
    };

    if value.starts_with(['“', '„', '‘']) && value.ends_with(['”', '“', '’']) {
        return Err(DotenvError::CurlyQuotes);
    }
    // They are quotes in Node.js, and a command in a shell.
    if value.starts_with('`') {
        return Err(ValueError::Backticks.into());
    }
    Ok(value)
}

/// `text` follows the opening quote. Returns the value, and the text after the closing quote.
fn parse_quoted(text: &str, quote: char) -> Result<(String, &str), DotenvError> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next().ok_or(DotenvError::UnclosedQuote)? {
            '\\' => {
                let escaped = chars.next().ok_or(DotenvError::UnclosedQuote)?;
                match unescape(escaped, quote)? {
                    Some(char) => value.push(char),
                    None => value.extend(['\\', escaped]),
                }
            }
            char if char == quote => return Ok((value, chars.as_str())),
            char => value.push(char),
        }
    }
}

/// Returns what a backslash and this character stand for, or `None` if they are not an escape.
fn unescape(escaped: char, quote: char) -> Result<Option<char>, ValueError> {
    Ok(match (quote, escaped) {
        _ if escaped == quote => Some(quote),
        ('\'', '\\') => return Err(ValueError::SingleQuotedEscape),
        ('\'', _) => None,
        (_, '$' | '\'' | '0') => return Err(ValueError::Escape),
        (_, '\\') => Some('\\'),
        (_, 'a') => Some('\x07'),
        (_, 'b') => Some('\x08'),
        (_, 'f') => Some('\x0c'),
        (_, 'n') => Some('\n'),
        (_, 'r') => Some('\r'),
        (_, 't') => Some('\t'),
        (_, 'v') => Some('\x0b'),
        _ => None,
    })
}
