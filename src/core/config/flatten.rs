//! Rewrites the YAML constructs that may be mixed with TOML, as the first step of `repair.rs`.
//!
//! ```yaml
//! name: kitchen                  # repair.rs converts this
//! wal-dir:                       # not set
//! peer-transport-security:
//!   cert-file: /etc/peer.crt     # --peer-cert-file
//! log-outputs: [stderr]
//! ```

use std::borrow::Cow;
use std::str::Lines;

use solder_base::input;
use toml::Value;

use crate::repair::is_comment;

/// Returns the file's lines with nested keys moved to the top level. The number of lines stays the
/// same, to keep line numbers in errors correct.
pub(crate) fn flatten(file: &str) -> Vec<Cow<'_, str>> {
    let mut flattened = Vec::new();
    let mut prefix = None;

    let mut lines = file.lines();
    while let Some(line) = lines.next() {
        if is_comment(line) {
            flattened.push(Cow::Borrowed(line));
            continue;
        }

        // A top-level line ends the current section, and may begin another.
        let is_top_level = !is_indented(line) && !line.is_empty();
        if is_top_level {
            prefix = key_without_value(line).and_then(section_prefix);
        }

        match line.split_once(": [") {
            Some((key, first_items)) => {
                let list_lines = flatten_list(key, first_items, &mut lines);
                flattened.extend(list_lines);
            }
            None => flattened.push(flatten_line(line, prefix)),
        }
    }
    flattened
}

/// If `name` is a nested section of etcd's file, returns the prefix that turns its keys into flag
/// names.
fn section_prefix(name: &str) -> Option<&'static str> {
    match name {
        "client-transport-security" => Some(""),
        "peer-transport-security" => Some("peer-"),
        _ => None,
    }
}

/// Adds the current section's `prefix` to a nested key. A key without a value becomes an empty
/// line.
fn flatten_line<'a>(line: &'a str, prefix: Option<&str>) -> Cow<'a, str> {
    if key_without_value(line).is_some() {
        return Cow::Borrowed("");
    }

    match prefix {
        Some(prefix) if is_indented(line) => Cow::Owned(format!("{prefix}{}", line.trim_start())),
        _ => Cow::Borrowed(line),
    }
}

/// Reads the rest of a list in brackets from `lines`. Returns a line with a TOML array of strings,
/// followed by an empty line for each continuation line.
fn flatten_list(key: &str, first_items: &str, lines: &mut Lines<'_>) -> Vec<Cow<'static, str>> {
    let mut text = first_items.to_owned();
    let mut line_count = 1;
    while !text.contains(']') {
        let Some(line) = lines.next() else { break };
        text.push(' ');
        text.push_str(line);
        line_count += 1;
    }

    let items = text.split(']').next().unwrap_or_default();
    let array = Value::Array(input::split_commas(items).map(Value::from).collect());

    let mut flattened = vec![Cow::Owned(format!("{key} = {array}"))];
    flattened.resize(line_count, Cow::Borrowed(""));
    flattened
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

/// Returns the key if the line has a key but no value, such as `data-dir:`.
fn key_without_value(line: &str) -> Option<&str> {
    let (key, rest) = line.trim_start().split_once(':')?;
    let rest = rest.trim_start();

    let is_key = key.starts_with(|first: char| first.is_ascii_lowercase())
        && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let has_value = !rest.is_empty() && !rest.starts_with('#');
    if is_key && !has_value { Some(key) } else { None }
}
