//! Accepts etcd's YAML config file by rewriting the few constructs in it that TOML lacks.
//!
//! ```yaml
//! name: kitchen                  # file.rs parses this
//! wal-dir:                       # not set
//! peer-transport-security:
//!   cert-file: /etc/peer.crt     # --peer-cert-file
//! log-outputs: [stderr]
//! ```

use std::borrow::Cow;

use solder_base::input;

/// The nested sections of etcd's file, each with the prefix that turns its keys into flag names.
const SECTIONS: [(&str, &str); 2] =
    [("client-transport-security", ""), ("peer-transport-security", "peer-")];

/// Returns the file's lines with nested keys moved to the top level. Keys without a value become
/// empty lines.
pub(super) fn flatten(file: &str) -> Vec<Cow<'_, str>> {
    let mut section = None;
    let mut lines = file.lines();
    let mut plain = Vec::new();
    while let Some(line) = lines.next() {
        let key = key_without_value(line);
        let is_nested = line.starts_with([' ', '\t']);
        // A top-level line ends the current section, and may begin one of `SECTIONS`.
        if !is_nested && !line.is_empty() && !line.starts_with('#') {
            section = key.and_then(|key| SECTIONS.iter().find(|(name, _)| *name == key));
        }
        plain.push(match (key, section) {
            (Some(_), _) => Cow::Borrowed(""),
            (None, Some((_, prefix))) if is_nested && !line.trim_start().starts_with('#') => {
                Cow::Owned(format!("{prefix}{}", line.trim_start()))
            }
            _ => Cow::Borrowed(line),
        });
        // A list in brackets may span lines. It becomes a TOML array of strings on its first line.
        if let Some((key, first)) = line.split_once(": [") {
            let last = plain.len() - 1;
            let mut items = first.to_owned();
            // Replace the list's continuation lines with empty lines, to keep line numbers in
            // errors correct.
            while !items.contains(']')
                && let Some(more) = lines.next()
            {
                items = format!("{items} {more}");
                plain.push(Cow::Borrowed(""));
            }
            let items = items.split(']').next().unwrap_or_default();
            let items: Vec<toml::Value> =
                input::split_commas(items).map(toml::Value::from).collect();
            plain[last] = Cow::Owned(format!("{key} = {}", toml::Value::Array(items)));
        }
    }
    plain
}

/// Returns the key if the line has a key but no value, such as `data-dir:`.
fn key_without_value(line: &str) -> Option<&str> {
    let (key, rest) = line.trim_start().split_once(':')?;
    let is_key = key.starts_with(|first: char| first.is_ascii_lowercase())
        && key.chars().all(|char| char.is_ascii_alphanumeric() || char == '-');
    let rest = rest.trim_start();
    (is_key && (rest.is_empty() || rest.starts_with('#'))).then_some(key)
}
