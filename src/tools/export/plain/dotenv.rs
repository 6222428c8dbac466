//! Parses an `.env` file.
//!
//! ```text
//!   # a comment
//!   export HOST=nas        # `export` is optional, and a comment needs a space before it
//!   PASSWORD='a $b #c'     # single quotes keep everything
//!   MOTD="two\nlines"      # double quotes have the escapes \n \" \\ and \$
//! ```
//!
//! A quoted value may span lines. The format has no standard: a shell, systemd, Docker and the
//! dotenv libraries disagree about variables and other escapes, so those are errors.

use super::{Keys, PlainError};

/// Lines that start with one of these are comments, or the fences of pasted text.
const COMMENT_MARKERS: [&str; 4] = ["#", ";", "//", "```"];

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
    #[error(
        "Solder does not expand variables. Write the value itself, or put it in single quotes to \
         keep the $"
    )]
    Variable,
    #[error("programs read this backslash differently. Put the value in single quotes to keep it")]
    Escape,
}

pub(super) fn parse(text: &str, keys: &mut Keys) -> Result<(), PlainError> {
    let mut rest = text;
    let mut line = 1;

    while !rest.is_empty() {
        let (current, mut next) = split_line(rest);
        if !is_blank_or_comment(current) {
            let at_line = |error| PlainError::Dotenv { line, error };
            let name = parse_name(current).map_err(at_line)?;
            let (_, after_sign) = rest.split_once('=').unwrap_or_default();
            let value;
            (value, next) = parse_value(after_sign).map_err(at_line)?;
            keys.add(name.as_bytes(), value.as_bytes(), Some(line))?;
        }

        line += rest[..rest.len() - next.len()].matches('\n').count();
        rest = next;
    }
    Ok(())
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
    let is_name = |word: &str| word.chars().all(|c| c.is_alphanumeric() || "_-./".contains(c));
    match left.split_whitespace().collect::<Vec<_>>()[..] {
        [name] | ["export", name] if is_name(name) => Ok(name),
        _ => Err(DotenvError::NoAssignment),
    }
}

/// `text` is the rest of the file after `=`. Returns the value, and the text after its last line.
fn parse_value(text: &str) -> Result<(String, &str), DotenvError> {
    let start = text.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');

    let (value, after_quote) = if let Some(quoted) = start.strip_prefix('\'') {
        let (value, after) = quoted.split_once('\'').ok_or(DotenvError::UnclosedQuote)?;
        (value.to_owned(), after)
    } else if let Some(quoted) = start.strip_prefix('"') {
        parse_double_quoted(quoted)?
    } else {
        let (line, next) = split_line(text);
        return Ok((parse_unquoted(line)?.to_owned(), next));
    };

    let (line, next) = split_line(after_quote);
    if is_blank_or_comment(line) { Ok((value, next)) } else { Err(DotenvError::AfterQuote) }
}

fn parse_unquoted(line: &str) -> Result<&str, DotenvError> {
    let mut signs = line.match_indices('#').map(|(index, _)| &line[..index]);
    let value = signs.find(|before| before.ends_with(char::is_whitespace)).unwrap_or(line).trim();

    if value.starts_with(['“', '„', '‘']) && value.ends_with(['”', '“', '’']) {
        return Err(DotenvError::CurlyQuotes);
    }
    if value.split('$').skip(1).any(is_variable) {
        return Err(DotenvError::Variable);
    }
    Ok(value)
}

/// `text` follows the opening quote. Returns the value, and the text after the closing quote.
fn parse_double_quoted(text: &str) -> Result<(String, &str), DotenvError> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next().ok_or(DotenvError::UnclosedQuote)? {
            '"' => return Ok((value, chars.as_str())),
            '$' if is_variable(chars.as_str()) => return Err(DotenvError::Variable),
            '\\' => match chars.next() {
                Some('n') => value.push('\n'),
                Some(escaped @ ('"' | '\\' | '$')) => value.push(escaped),
                _ => return Err(DotenvError::Escape),
            },
            other => value.push(other),
        }
    }
}

/// Recognizes what follows the `$` in `${name}`, `$(command)` and `$HOME`. Any other `$` is more
/// likely to be part of a password.
fn is_variable(text: &str) -> bool {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let name = text.split(|c| !is_name_char(c)).next().unwrap_or_default();

    let is_uppercase_name = name.len() > 1
        && name.starts_with(|c: char| c.is_ascii_uppercase())
        && !name.contains(|c: char| c.is_ascii_lowercase());
    is_uppercase_name || text.starts_with(['{', '('])
}
