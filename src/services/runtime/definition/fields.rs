//! Parses a definition from the fields of a config table, a form or a JSON object.
//!
//! Every field is optional. A number or a boolean may also be written as a string. `tags` and
//! `meta` may be repeated. A string of them is split at commas, but an array or an object is taken
//! as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use solder_base::input;
use solder_base::secret::SecretUrl;

use super::lists::{split_meta, split_tags};
use super::{CheckDefinition, Definition, DefinitionError, ServiceValueError};

/// More frequent checks would use too much of a small board's CPU time.
pub(super) const INTERVAL_MIN: Duration = Duration::from_secs(1);

pub(super) const TIMEOUT_MIN: Duration = Duration::from_millis(1);

const FAILURES_MAX: u32 = 1000;

/// All keys that a service can have.
pub const KEYS: [&str; 13] = [
    "port",
    "udp",
    "address",
    "tags",
    "weight",
    "meta",
    "check",
    "check-command",
    "interval",
    "timeout",
    "failures",
    "temporary",
    "id",
];

const REPEATABLE_KEYS: [&str; 2] = ["tags", "meta"];

impl Definition {
    /// Parses and validates a client's form or flags.
    pub fn from_pairs(name: &str, pairs: &[(String, String)]) -> Result<Self, DefinitionError> {
        let fields: Vec<(String, Value)> =
            pairs.iter().map(|(key, text)| (key.clone(), text.as_str().into())).collect();
        Definition::from_fields(name, &fields)
    }

    /// Parses and validates a client's JSON object.
    pub fn from_json(name: &str, json: &Value) -> Result<Self, DefinitionError> {
        let object = json.as_object().ok_or(DefinitionError::NotAnObject)?;
        let fields: Vec<(String, Value)> = object.clone().into_iter().collect();
        Definition::from_fields(name, &fields)
    }

    /// Parses and validates a client's fields, which may come from both a form and JSON.
    pub fn from_fields(name: &str, fields: &[(String, Value)]) -> Result<Self, DefinitionError> {
        let parsed = ParsedFields::parse(name, fields)?;
        if parsed.command.is_some() {
            return Err(ServiceValueError::UntrustedProgram.at("check-command"));
        }

        parsed.definition.validate()?;
        Ok(parsed.definition)
    }
}

/// A check program is no part of a `Definition`, so that no request or saved file can carry one.
pub(super) struct ParsedFields {
    pub(super) definition: Definition,
    pub(super) command: Option<String>,
}

impl ParsedFields {
    pub(super) fn parse(name: &str, fields: &[(String, Value)]) -> Result<Self, DefinitionError> {
        let definition = Definition {
            name: input::unquote(name).to_owned(),
            checks: vec![CheckDefinition::default()],
            ..Definition::default()
        };
        let mut parsed = ParsedFields { definition, command: None };

        let mut seen = BTreeSet::new();
        for (key, value) in fields {
            let Some(key) = KEYS.into_iter().find(|known| known.eq_ignore_ascii_case(key)) else {
                return Err(DefinitionError::UnknownKey { key: key.clone() });
            };
            if !seen.insert(key) && !REPEATABLE_KEYS.contains(&key) {
                return Err(DefinitionError::Repeated { key });
            }
            parsed.set(key, value).map_err(|error| error.at(key))?;
        }

        if parsed.definition.checks == [CheckDefinition::default()] {
            parsed.definition.checks = Vec::new();
        }
        Ok(parsed)
    }

    fn set(&mut self, key: &str, value: &Value) -> Result<(), ServiceValueError> {
        let definition = &mut self.definition;
        let check = &mut definition.checks[0];
        let text = || scalar_text(value);

        match key {
            "id" => definition.id = Some(text()?),
            "port" => definition.port = parse_port(&text()?)?,
            "udp" => definition.udp = parse_bool(&text()?)?,
            "address" => definition.address = Some(input::unquote(&text()?).to_owned()),
            "tags" => definition.tags.extend(parse_tags(value)?),
            "weight" => definition.weight = Some(parse_weight(&text()?)?),
            "meta" => definition.meta.extend(parse_meta(value)?),
            "temporary" => definition.temporary = parse_bool(&text()?)?,
            "check" => check.check = parse_check(&text()?)?,
            "check-command" => self.command = Some(text()?),
            "interval" => check.interval = Some(parse_duration(&text()?, INTERVAL_MIN)?),
            "timeout" => check.timeout = Some(parse_duration(&text()?, TIMEOUT_MIN)?),
            "failures" => check.failures = Some(parse_failures(&text()?)?),
            _ => unreachable!("{key} is not in KEYS"),
        }
        Ok(())
    }
}

/// Returns a single value as text. An array with one item counts as that item.
fn scalar_text(value: &Value) -> Result<String, ServiceValueError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Array(items) if items.len() == 1 => scalar_text(&items[0]),
        _ => Err(ServiceValueError::NotScalar { json: value.to_string().into() }),
    }
}

fn parse_tags(value: &Value) -> Result<Vec<String>, ServiceValueError> {
    let mut tags = match value {
        Value::Array(items) => items.iter().map(scalar_text).collect::<Result<_, _>>()?,
        scalar => split_tags(&scalar_text(scalar)?),
    };

    tags.retain(|tag| !tag.is_empty());
    Ok(tags)
}

fn parse_meta(value: &Value) -> Result<BTreeMap<String, String>, ServiceValueError> {
    let mut meta = BTreeMap::new();
    match value {
        Value::Object(pairs) => {
            for (key, value) in pairs {
                meta.insert(key.clone(), scalar_text(value)?);
            }
        }
        Value::Array(items) => {
            for item in items {
                meta.extend(split_meta(&scalar_text(item)?)?);
            }
        }
        scalar => meta = split_meta(&scalar_text(scalar)?)?,
    }
    Ok(meta)
}

/// Rejects an empty check, which would silently select the default. `Probe` parses the others.
fn parse_check(text: &str) -> Result<SecretUrl, ServiceValueError> {
    match input::unquote(text) {
        "" => Err(ServiceValueError::InvalidCheck { text: SecretUrl::default() }),
        check => Ok(check.into()),
    }
}

/// Parses a port, written as `8080` or `:8080`.
pub(crate) fn parse_port(text: &str) -> Result<u16, ServiceValueError> {
    let text = input::unquote(text);
    let digits = text.trim_prefix(':');
    Ok(input::parse_integer(digits, 1..=u16::MAX.into())? as u16)
}

fn parse_weight(text: &str) -> Result<u16, ServiceValueError> {
    Ok(input::parse_integer(text, 0..=u16::MAX.into())? as u16)
}

fn parse_failures(text: &str) -> Result<u32, ServiceValueError> {
    Ok(input::parse_integer(text, 1..=FAILURES_MAX.into())? as u32)
}

fn parse_bool(text: &str) -> Result<bool, ServiceValueError> {
    input::parse_bool(text).ok_or_else(|| ServiceValueError::NotBool { text: text.into() })
}

fn parse_duration(text: &str, min: Duration) -> Result<Duration, ServiceValueError> {
    let duration = input::parse_duration(text, input::SECOND)?;
    if duration < min {
        return Err(ServiceValueError::TooShort { text: text.into(), min });
    }

    Ok(duration)
}
