//! Flattens JSON and TOML. Each level of nesting becomes a part of the key.
//!
//! A list is one value, in JSON without spaces, so that a new layout is not a change. But if it
//! holds a table, its items are numbered from 0, as in `servers/0/host`.

use serde::de::IgnoredAny;
use serde_json::Value;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{Keys, PlainError, consul};
use crate::export::file::{LineIndex, compact};

struct Flattener<'a> {
    text: &'a str,
    lines: LineIndex<'a>,
    keys: &'a mut Keys,
}

pub(super) fn parse_json(text: &str, keys: &mut Keys) -> Result<(), PlainError> {
    if let Err(error) = serde_json::from_str::<IgnoredAny>(text) {
        let before = text.lines().take(error.line()).collect::<String>();
        let has_comma = [",}", ",]"].iter().any(|end| compact(&before).contains(end));
        return Err(if has_comma {
            PlainError::Comma { line: error.line() }
        } else {
            error.into()
        });
    }

    let root = text.trim();
    match root.chars().next() {
        Some('{') => Flattener::new(text, keys).add_json_members("", root),
        Some('[') => consul::parse(root, keys),
        _ => Err(PlainError::NotAnObject),
    }
}

pub(super) fn parse_toml(text: &str, keys: &mut Keys) -> Result<(), PlainError> {
    keys.limit.check_tokens(text)?;
    let mut flattener = Flattener::new(text, keys);
    let root = DeTable::parse(text).map_err(|error| {
        let line = flattener.lines.line_at(error.span().map_or(0, |span| span.start));
        if text.lines().nth(line - 1).is_some_and(lacks_quotes) {
            return PlainError::Unquoted { line };
        }
        PlainError::Toml { line, message: error.message().to_owned() }
    })?;

    for (name, value) in root.get_ref() {
        flattener.add_toml(name.get_ref(), value)?;
    }
    Ok(())
}

/// Recognizes `host = nas` and `zip = 007`, which the parser reports as invalid numbers.
fn lacks_quotes(line: &str) -> bool {
    line.split_once('=').is_some_and(|(_, value)| {
        let is_delimited = value.trim_start().starts_with(['"', '\'', '[', '{']);
        !is_delimited && DeTable::parse(&format!("name = {value}")).is_err()
    })
}

impl<'a> Flattener<'a> {
    fn new(text: &'a str, keys: &'a mut Keys) -> Flattener<'a> {
        Flattener { text, lines: LineIndex::new(text), keys }
    }

    fn add_toml(&mut self, name: &str, value: &Spanned<DeValue<'_>>) -> Result<(), PlainError> {
        self.keys.check_name(name.as_bytes())?;
        let offset = value.span().start;

        match value.get_ref() {
            DeValue::Table(table) if table.is_empty() => {
                self.keys.skip(name.as_bytes(), "is empty")
            }
            DeValue::Table(table) => {
                for (child, value) in table {
                    self.add_toml(&format!("{name}/{}", child.get_ref()), value)?;
                }
            }
            DeValue::Array(items) if items.iter().any(|item| item.get_ref().is_table()) => {
                for (index, item) in items.iter().enumerate() {
                    self.add_toml(&format!("{name}/{index}"), item)?;
                }
            }
            DeValue::Array(_) => self.add(name, &self.toml_to_json(value), offset)?,
            DeValue::String(text) => self.add(name, text, offset)?,
            _ => self.add(name, &self.text[value.span()], offset)?,
        }
        Ok(())
    }

    /// Converts a list or its item. Numbers stay as typed.
    fn toml_to_json(&self, value: &Spanned<DeValue<'_>>) -> String {
        let typed = &self.text[value.span()];
        match value.get_ref() {
            DeValue::Array(items) => {
                let items: Vec<String> = items.iter().map(|item| self.toml_to_json(item)).collect();
                format!("[{}]", items.join(","))
            }
            DeValue::String(text) => Value::from(&**text).to_string(),
            _ if serde_json::from_str::<IgnoredAny>(typed).is_ok() => typed.to_owned(),
            // JSON has no dates, and no numbers such as `0x1F`.
            _ => Value::from(typed).to_string(),
        }
    }

    /// Adds the members of an object, or the items of a list, which are named by their index.
    fn add_json_members(&mut self, parent: &str, container: &str) -> Result<(), PlainError> {
        let mut values = split_json(container).enumerate();
        while let Some((index, first)) = values.next() {
            let (name, value) = if container.starts_with('{') {
                (serde_json::from_str(first)?, values.next().unwrap_or_default().1)
            } else {
                (index.to_string(), first)
            };
            self.add_json(&format!("{parent}{name}"), value)?;
        }
        Ok(())
    }

    /// `value` is a part of `self.text`.
    fn add_json(&mut self, name: &str, value: &str) -> Result<(), PlainError> {
        self.keys.check_name(name.as_bytes())?;
        let offset = value.as_ptr().addr() - self.text.as_ptr().addr();

        if value.starts_with(['{', '[']) {
            let is_object = value.starts_with('{');
            if is_object && split_json(value).next().is_none() {
                self.keys.skip(name.as_bytes(), "is empty");
            }
            if is_object || split_json(value).any(|item| item.starts_with('{')) {
                return self.add_json_members(&format!("{name}/"), value);
            }
        }

        if value == "null" {
            self.keys.skip(name.as_bytes(), "is null");
            Ok(())
        } else if value.starts_with('"') {
            self.add(name, &serde_json::from_str::<String>(value)?, offset)
        } else {
            self.add(name, &compact(value), offset)
        }
    }

    fn add(&mut self, name: &str, value: &str, offset: usize) -> Result<(), PlainError> {
        self.keys.add(name.as_bytes(), value.as_bytes(), Some(self.lines.line_at(offset)))
    }
}

/// Returns the items of a valid JSON list, or each name and value of an object. Deserializing it
/// would turn `1.10` into `1.1`, and hide a name that appears twice.
fn split_json(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = &text[1..text.len() - 1];
    std::iter::from_fn(move || take_json_value(&mut rest))
}

/// Removes the next value from `rest`, with the separator before it.
fn take_json_value<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let text = rest.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, ',' | ':'));
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;

    let value;
    (value, *rest) = text.split_at(values.byte_offset());
    Some(value)
}
