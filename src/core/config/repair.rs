//! Corrects common mistakes in a config file that is not valid TOML.
//!
//! Each line is repaired separately and keeps its line number. A line that cannot be repaired is
//! left for the TOML parser to report.
//!
//! The repairs allow unquoted values, `name: kitchen`, and comments that start with `;` or `//`.
//! They do not look for quotes. So if a word in a quoted value starts with a comment marker, only a
//! `#` comment can follow that value.

use std::borrow::Cow;

use solder_base::input;
use toml::Value;
use toml::de::DeTable;

use crate::Sections;
use crate::flatten::flatten;

const COMMENT_MARKERS: [&str; 3] = ["#", ";", "//"];

/// Rewrites `file` as TOML, as far as that is possible. It may be in etcd's YAML format, so nested
/// YAML keys are first moved to the top level.
pub(crate) fn to_toml(file: &str, sections: Sections) -> String {
    let lines = flatten(file);
    let repaired: Vec<_> = lines.iter().map(|line| repair_line(line, sections)).collect();
    repaired.join("\n")
}

/// Repairs a table header or a setting. Drops comment lines, and Markdown fences around pasted text.
fn repair_line(line: &str, sections: Sections) -> Cow<'_, str> {
    if line.starts_with("```") || is_comment(line) {
        return Cow::Borrowed("");
    }

    let line = input::straighten_quotes(line);
    if let Some(header) = quote_table_header(line.trim_start(), sections) {
        return Cow::Owned(header);
    }
    if let Some(setting) = repair_setting(&line) {
        return Cow::Owned(setting);
    }
    line
}

/// Rewrites `[devices.küche]` as `[devices."küche"]`, because TOML allows few characters in
/// unquoted keys.
fn quote_table_header(text: &str, sections: Sections) -> Option<String> {
    let (prefix, rest) = text.strip_prefix('[')?.split_once('.')?;
    let (name, _) = rest.split_once(']')?;
    let prefix = prefix.trim();
    let name = name.trim();

    let is_plain_name = !name.contains(['"', '\'', '[', '.']) && !name.is_empty();
    if !is_plain_name || sections.find_table_kind(prefix).is_none() || is_valid_toml(text) {
        return None;
    }
    Some(format!("[{prefix}.{}]", Value::from(name)))
}

/// Converts `key = text`, `key: text` and `key = "text";` to valid TOML. Returns `None` if the line
/// has no value, is valid already, or would still be invalid.
fn repair_setting(line: &str) -> Option<String> {
    let (key, value) = split_setting(line.trim_start())?;
    let value = without_comment(value);
    if value.is_empty() || is_valid_toml(line) {
        return None;
    }

    let has_delimiter = value.starts_with(['"', '\'', '[', '{']);
    let repaired = if has_delimiter {
        format!("{key} = {value}")
    } else {
        format!("{key} = {}", Value::from(value))
    };
    if is_valid_toml(&repaired) { Some(repaired) } else { None }
}

/// Splits `key = value` or `key: value`.
fn split_setting(text: &str) -> Option<(&str, &str)> {
    let is_key_char = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let key_len = text.find(|c| !is_key_char(c)).unwrap_or(text.len());
    let (key, rest) = text.split_at(key_len);

    let value = rest.trim_start().strip_prefix('=').or_else(|| rest.strip_prefix(": "))?;
    Some((key, value))
}

pub(crate) fn is_comment(line: &str) -> bool {
    COMMENT_MARKERS.iter().any(|marker| line.trim_start().starts_with(marker))
}

/// Removes a trailing comment and a trailing `;` or `,`.
fn without_comment(value: &str) -> &str {
    let end = comment_start(value).unwrap_or(value.len());
    value[..end].trim().trim_end_matches([',', ';'])
}

/// Returns the offset of the first comment marker that starts a word, so the `#` in a URL is kept.
fn comment_start(value: &str) -> Option<usize> {
    let mut starts_word = true;
    for (offset, character) in value.char_indices() {
        let rest = &value[offset..];
        if starts_word && COMMENT_MARKERS.iter().any(|marker| rest.starts_with(marker)) {
            return Some(offset);
        }
        starts_word = character.is_whitespace();
    }
    None
}

fn is_valid_toml(text: &str) -> bool {
    DeTable::parse(text).is_ok()
}
