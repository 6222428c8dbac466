//! Converts between one instance and its TOML tables.

use std::collections::BTreeMap;
use std::sync::Arc;

use toml::{Table, Value};

use super::migrate::Definitions;
use crate::{DefinitionError, Service};

/// Why one entry of the file is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EntryError {
    /// Only the message, because the parser's error holds a copy of the entry.
    #[error("{0}")]
    Toml(String),
    #[error(transparent)]
    Definition(#[from] DefinitionError),
    #[error("the name of the table is not the ID of the instance")]
    WrongId,
}

/// The tables of one instance, as text, which is compact. No value spans several lines.
#[derive(derive_more::Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SavedEntry(#[debug(skip)] pub(super) Arc<str>);

/// TOML tables by section, and then by instance ID.
pub(super) type Sections = BTreeMap<String, BTreeMap<String, Table>>;

impl SavedEntry {
    pub(crate) fn new(service: &Service) -> SavedEntry {
        let table = Table::try_from(service.definition()).expect("a definition always serializes");
        let mut entry = SavedEntry::default();
        entry.merge_table("instances", &service.id.id, table);
        entry
    }

    pub(super) fn merge_table(&mut self, section: &str, id: &str, table: Table) {
        let mut sections: Sections = toml::from_str(&self.0).unwrap_or_default();
        let tables = sections.entry(section.to_owned()).or_default();
        tables.entry(id.to_owned()).or_default().extend(table);

        let mut lines = Vec::new();
        for (section, tables) in &sections {
            lines.push(format!("[{section}.{}]", format_key(id)));
            lines.extend(tables.values().flat_map(format_pairs));
        }
        self.0 = (lines.join("\n") + "\n").into();
    }

    pub(crate) fn parse(&self, id: &str) -> Result<Service, EntryError> {
        let tables: Definitions = toml::from_str(&self.0)
            .map_err(|error| EntryError::Toml(error.message().to_owned()))?;
        let definition = tables.take(id)?.ok_or(EntryError::WrongId)?;

        let service = Service::requested(definition)?;
        if service.id.id == id { Ok(service) } else { Err(EntryError::WrongId) }
    }
}

/// Returns the ID in a line such as `[instances.web]`, but not in the header of a nested table.
pub(super) fn table_id(line: &[u8]) -> Option<String> {
    if !line.trim_ascii_start().starts_with(b"[") {
        return None;
    }

    let mut sections: Sections = toml::from_slice(line).ok()?;
    let (_, mut tables) = sections.pop_first()?;
    let (id, nested) = tables.pop_first()?;
    nested.is_empty().then_some(id)
}

fn format_pairs(table: &Table) -> Vec<String> {
    let pairs = table.iter();
    pairs.map(|(key, value)| format!("{} = {}", format_key(key), format_value(value))).collect()
}

/// Formats a value on one line. The `toml` crate would keep the line breaks in a string.
fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) => quote(text),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(format_value).collect();
            format!("[{}]", items.join(","))
        }
        Value::Table(table) => format!("{{ {} }}", format_pairs(table).join(", ")),
        other => other.to_string(),
    }
}

fn format_key(key: &str) -> String {
    let is_bare = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_bare && !key.is_empty() { key.to_owned() } else { quote(key) }
}

/// A JSON string is a TOML string, except that TOML also escapes DEL.
fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\x7f', "\\u007f")
}
