//! Decides how to read a config file. Its name says nothing about its format.
//!
//! 1. Valid TOML is read as TOML.
//! 2. Otherwise, `repair.rs` turns each line into TOML. That covers simple YAML, and mixtures of
//!    both formats.
//! 3. If the result is unusable and the file starts like YAML, the YAML parser reads the file.
//!
//! Step 2 comes before step 3 because the two disagree about some files that are in use. For
//! example, `data-dir: /data ; on USB` must keep naming `/data`.

use crate::file::{FileEntry, FileError};
use crate::pieces::parse_toml;
use crate::{Handling, Sections, repair, yaml};

/// The keys of config files and profiles for which even `&x` is a usable value.
const FREE_TEXT_KEYS: [&str; 7] = [
    "name",
    "data-dir",
    "initial-cluster-token",
    "replace",
    "host-whitelist",
    "description",
    "models",
];

pub(crate) fn parse(file: &str, sections: Sections) -> Result<Vec<FileEntry>, FileError> {
    if let Ok(entries) = parse_toml(file, sections) {
        return Ok(entries);
    }

    let repaired = parse_repaired(file, sections);
    let is_misread = |entry: &FileEntry| is_misread(entry, sections);
    let is_usable = repaired.as_ref().is_ok_and(|entries| !entries.iter().any(is_misread));
    if is_usable || !starts_like_yaml(file) {
        return repaired;
    }

    match (repaired, yaml::parse(file, sections)) {
        (_, Ok(entries)) | (Ok(entries), Err(_)) => Ok(entries),
        // The parser that has read further is probably the right one.
        (Err(toml), Err(yaml)) if toml.line() > yaml.line() && !has_document_marker(file) => {
            Err(toml)
        }
        (Err(_), Err(yaml)) => Err(yaml),
    }
}

fn parse_repaired(file: &str, sections: Sections) -> Result<Vec<FileEntry>, FileError> {
    let mut entries = parse_toml(&repair::to_toml(file, sections), sections)?;

    let lines: Vec<&str> = file.lines().collect();
    for entry in &mut entries {
        if let Some(line) = lines.get(entry.line - 1).filter(|line| is_yaml_setting(line)) {
            entry.is_null = is_unquoted_null(line, &entry.text);
            yaml::mark_nanoseconds(entry, sections);
        }
    }
    Ok(entries)
}

/// `text` is the value in `line`, without any quotation marks.
fn is_unquoted_null(line: &str, text: &str) -> bool {
    let (_, value) = line.split_once(':').unwrap_or_default();
    yaml::NULL_WORDS.contains(&text) && value.trim_start().starts_with(text)
}

/// Returns true if a repaired line has an unknown key, or YAML syntax in place of a valid value.
fn is_misread(entry: &FileEntry, sections: Sections) -> bool {
    if FREE_TEXT_KEYS.iter().any(|key| key.eq_ignore_ascii_case(&entry.key)) {
        return false;
    }

    match sections.find_key(&entry.key).map(|key| &key.handling) {
        None => true,
        Some(Handling::Ignored { .. }) => false,
        Some(_) => has_yaml_syntax(&entry.text) || ends_inside_brackets(&entry.text),
    }
}

/// Looks for a null, an anchor, an alias, a tag, a block scalar, or a comment inside a list.
fn has_yaml_syntax(text: &str) -> bool {
    let has_indicator =
        |item: &str| item != "*" && item.starts_with(['&', '*', '!', '|', '>', '#']);
    yaml::NULL_WORDS.contains(&text) || text.contains(" #") || text.split(',').any(has_indicator)
}

/// The repair ends a list at the first `]`, even if that belongs to an IPv6 address.
fn ends_inside_brackets(text: &str) -> bool {
    text.rmatches(['[', ']']).next() == Some("[")
}

fn starts_like_yaml(file: &str) -> bool {
    let line = first_line(file);
    has_document_marker(file) || line.starts_with('{') || is_yaml_setting(line)
}

fn has_document_marker(file: &str) -> bool {
    let line = first_line(file);
    line.starts_with("---") || line.starts_with("%YAML")
}

/// Skips blank lines and comments.
fn first_line(file: &str) -> &str {
    let mut lines = file.lines().map(str::trim_start);
    lines.find(|line| !line.is_empty() && !repair::is_comment(line)).unwrap_or_default()
}

/// Returns true for `key: value`, and false for `key = value`.
fn is_yaml_setting(line: &str) -> bool {
    line.matches([':', '=']).next() == Some(":")
}
