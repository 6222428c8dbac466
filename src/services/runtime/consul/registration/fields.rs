//! Reads the fields of a JSON object as leniently as Consul does, because clients rely on that.
//!
//! Field names ignore case and underscores, and a field with a zero value counts as absent.

use std::time::Duration;

use serde_json::{Map, Value};
use solder_base::input;

use super::{RegistrationError, Result, invalid};
use crate::Status;

/// Fields that are accepted and not stored. They do not affect the status of a check.
const IGNORED_FIELDS: [&str; 2] = ["OutputMaxSize", "Token"];

/// The fields of a JSON object that have not been taken yet.
pub(super) struct Fields(pub(super) Map<String, Value>);

impl Fields {
    pub(super) fn parse(body: &[u8]) -> Result<Fields> {
        Ok(Fields(into_object("the body", serde_json::from_slice(body)?)?))
    }

    /// Removes a field in all its spellings. Returns its value, unless that is a zero value.
    pub(super) fn take(&mut self, field: &str) -> Option<Value> {
        let mut found = None;
        self.0.retain(|name, value| {
            let is_match = name.replace('_', "").eq_ignore_ascii_case(field);
            // The content of an object is kept as it is: `{"key": ""}` is valid metadata.
            let has_content = value.as_object().is_some_and(|object| !object.is_empty());
            if is_match && (has_content || !is_zero(value)) {
                found = Some(value.take());
            }
            !is_match
        });
        found
    }

    /// Like `take`, but keeps the field.
    pub(super) fn peek(&self, field: &str) -> Option<Value> {
        Fields(self.0.clone()).take(field)
    }

    pub(super) fn text(&mut self, field: &'static str) -> Result<Option<String>> {
        self.take(field).map(|value| into_text(field, value)).transpose()
    }

    pub(super) fn flag(&mut self, field: &'static str) -> Result<bool> {
        let Some(value) = self.take(field) else { return Ok(false) };
        value.as_bool().ok_or(invalid(field, "true or false"))
    }

    pub(super) fn number(&mut self, field: &'static str) -> Result<Option<u16>> {
        let Some(value) = self.take(field) else { return Ok(None) };

        let number = value.as_u64().and_then(|number| u16::try_from(number).ok());
        number.map(Some).ok_or(invalid(field, "a number from 0 to 65535"))
    }

    /// Takes a duration, which is text or a number of nanoseconds.
    pub(super) fn duration(&mut self, field: &'static str) -> Result<Option<Duration>> {
        let duration = match self.take(field) {
            None => return Ok(None),
            Some(Value::String(text)) => input::parse_duration(&text, input::SECOND).ok(),
            Some(number) => number.as_u64().map(Duration::from_nanos),
        };

        let duration = duration.ok_or(invalid(field, "a duration such as \"10s\""))?;
        Ok(if duration.is_zero() { None } else { Some(duration) })
    }

    pub(super) fn status(&mut self) -> Result<Option<Status>> {
        match self.text("Status")?.as_deref() {
            None => Ok(None),
            Some("passing") => Ok(Some(Status::Passing)),
            Some("warning") => Ok(Some(Status::Warning)),
            Some("critical") => Ok(Some(Status::Critical)),
            Some(_) => Err(invalid("Status", "passing, warning or critical")),
        }
    }

    pub(super) fn list(&mut self, field: &'static str) -> Result<Vec<Value>> {
        match self.take(field) {
            None => Ok(Vec::new()),
            Some(Value::Array(values)) => Ok(values),
            Some(_) => Err(invalid(field, "a list")),
        }
    }

    pub(super) fn object(&mut self, field: &'static str) -> Result<Map<String, Value>> {
        let Some(value) = self.take(field) else { return Ok(Map::new()) };
        into_object(field, value)
    }

    pub(super) fn reject_rest(mut self) -> Result<()> {
        for field in IGNORED_FIELDS {
            self.take(field);
        }

        match self.0.into_iter().find(|(_, value)| !is_zero(value)) {
            Some((field, _)) => Err(RegistrationError::UnsupportedField { field }),
            None => Ok(()),
        }
    }
}

/// Returns whether `value` is what a client sends for a field that is not set.
pub(super) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

pub(super) fn into_text(field: &'static str, value: Value) -> Result<String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Null => Ok(String::new()),
        _ => Err(invalid(field, "a string")),
    }
}

pub(super) fn into_object(field: &'static str, value: Value) -> Result<Map<String, Value>> {
    match value {
        Value::Object(object) => Ok(object),
        _ => Err(invalid(field, "a JSON object")),
    }
}
