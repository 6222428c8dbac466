//! Converts the JSON of Consul's registration calls to Solder's definitions.
//!
//! Clients rely on how leniently Consul decodes: field names ignore case and underscores, and a
//! field with a zero value counts as absent. Each parser takes the fields that it knows, and then
//! rejects the rest.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value};
use solder_base::input;
use solder_base::secret::Secret;

use super::checks::{default_check_id, default_check_name};
use crate::{CheckDefinition, Definition, Status};

/// Consul's timeout for HTTP and TCP checks.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Fields that are accepted and not stored. None of them decides whether an instance gets traffic.
const IGNORED_FIELDS: [&str; 7] = [
    "DisableRedirects",
    "EnableTagOverride",
    "FailuresBeforeWarning",
    "Notes",
    "OutputMaxSize",
    "TaggedAddresses",
    "Token",
];

const PROGRAM_FIELDS: [&str; 5] = ["Args", "ScriptArgs", "Script", "Shell", "DockerContainerID"];

#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    #[error("the body is not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the field {field} is required")]
    Missing { field: &'static str },
    #[error("{field} must be {expected}")]
    Invalid { field: &'static str, expected: &'static str },
    #[error("Solder does not support the field {field:?}. Remove it")]
    UnsupportedField { field: String },
    #[error("a check needs exactly one of HTTP, TCP and TTL. Solder does not support other kinds")]
    CheckKind,
    #[error("a request cannot define a script check. Set `check-command` in the config file")]
    Program,
    #[error("Solder does not support checks of a whole node. Set ServiceID")]
    NodeCheck,
}

type Result<T> = std::result::Result<T, RegistrationError>;

/// Parses the body of `agent/service/register`.
pub(super) fn parse_service(body: &[u8]) -> Result<Definition> {
    let mut fields = Fields::parse(body)?;
    let name = fields.text("Name")?.ok_or(RegistrationError::Missing { field: "Name" })?;
    let id = fields.text("ID")?;
    let checks = take_checks(&mut fields, &name, id.as_deref().unwrap_or(&name))?;

    // Even an empty object asks for a sidecar: `"Connect": {"SidecarService": {}}`.
    if fields.object("Connect")?.values().any(|value| value.is_object() || !is_zero(value)) {
        return Err(RegistrationError::UnsupportedField { field: "Connect".into() });
    }

    let mut meta = BTreeMap::new();
    for (key, value) in fields.object("Meta")? {
        meta.insert(key, into_text("each value of Meta", value)?);
    }

    let mut tags = Vec::new();
    for tag in fields.list("Tags")? {
        tags.push(into_text("each tag", tag)?);
    }

    let definition = Definition {
        name,
        id,
        port: fields.number("Port")?.unwrap_or_default(),
        address: fields.text("Address")?,
        weight: Fields(fields.object("Weights")?).number("Passing")?,
        tags,
        meta,
        checks,
        allows_loopback: true,
        ..Definition::default()
    };
    fields.reject_rest()?;
    Ok(definition)
}

/// Parses the body of `agent/check/register`. Returns the instance's ID and its new check.
pub(super) fn parse_added_check(body: &[u8]) -> Result<(String, CheckDefinition)> {
    let mut fields = Fields::parse(body)?;
    let instance = fields.text("ServiceID")?;

    let mut check = parse_check(fields)?;
    if check.name.is_empty() {
        return Err(RegistrationError::Missing { field: "Name" });
    }
    if check.id.is_empty() {
        check.id = check.name.clone();
    }

    Ok((instance.ok_or(RegistrationError::NodeCheck)?, check))
}

/// Parses the body of `agent/check/update`. Returns the status and the output.
pub(super) fn parse_check_update(body: &[u8]) -> Result<(Status, String)> {
    let mut fields = Fields::parse(body)?;
    let status = fields.status()?.ok_or(RegistrationError::Missing { field: "Status" })?;
    Ok((status, fields.text("Output")?.unwrap_or_default()))
}

/// Takes `Check` and `Checks`, and gives the checks Consul's default IDs and names.
fn take_checks(fields: &mut Fields, service: &str, id: &str) -> Result<Vec<CheckDefinition>> {
    let mut values = Vec::from_iter(fields.take("Check"));
    values.extend(fields.list("Checks")?);
    values.retain(|value| !is_zero(value));
    if values.is_empty() {
        return Ok(vec![CheckDefinition { check: "off".into(), ..CheckDefinition::default() }]);
    }

    let is_numbered = values.len() > 1;
    let mut checks = Vec::new();
    for value in values {
        let mut check = parse_check(Fields(into_object("each check", value)?))?;
        if check.id.is_empty() {
            check.id = default_check_id(id);
            if is_numbered {
                check.id += &format!(":{}", checks.len() + 1);
            }
        }
        if check.name.is_empty() {
            check.name = default_check_name(service);
        }
        checks.push(check);
    }
    Ok(checks)
}

fn parse_check(mut fields: Fields) -> Result<CheckDefinition> {
    if PROGRAM_FIELDS.iter().any(|field| fields.take(field).is_some()) {
        return Err(RegistrationError::Program);
    }
    if fields.number("SuccessBeforePassing")?.is_some_and(|successes| successes > 1) {
        return Err(invalid("SuccessBeforePassing", "0 or 1. Solder does not support more"));
    }

    let check = CheckDefinition {
        id: fields.text("CheckID")?.or(fields.text("ID")?).unwrap_or_default(),
        name: fields.text("Name")?.unwrap_or_default(),
        initial: Some(fields.status()?.unwrap_or(Status::Critical)),
        method: fields.text("Method")?.unwrap_or_default(),
        headers: Secret::new(take_headers(&mut fields)?),
        skips_tls_verify: fields.flag("TLSSkipVerify")?,
        deregister_after: fields.duration("DeregisterCriticalServiceAfter")?,
        ..take_target_and_timing(&mut fields)?
    };
    fields.reject_rest()?;
    Ok(check)
}

fn take_target_and_timing(fields: &mut Fields) -> Result<CheckDefinition> {
    let mut interval = fields.duration("Interval")?;
    let mut failures = fields.number("FailuresBeforeCritical")?.unwrap_or(1);

    let check = match (fields.text("HTTP")?, fields.text("TCP")?, fields.duration("TTL")?) {
        (Some(url), None, None) if is_http_url(&url) => url,
        // Solder would read other text as another kind of check, such as `unit:ssh`.
        (Some(_), None, None) => return Err(invalid("HTTP", "an http:// or https:// URL")),
        (None, Some(target), None) => format!("tcp:{target}"),
        (None, None, Some(ttl)) => {
            interval = Some(ttl);
            failures = 1;
            "heartbeat".to_owned()
        }
        _ => return Err(RegistrationError::CheckKind),
    };

    let interval = interval.ok_or(RegistrationError::Missing { field: "Interval" })?;
    Ok(CheckDefinition {
        check: check.into(),
        interval: Some(interval),
        timeout: Some(fields.duration("Timeout")?.unwrap_or(DEFAULT_TIMEOUT)),
        failures: Some(failures.into()),
        ..CheckDefinition::default()
    })
}

fn is_http_url(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    lower.starts_with("http://") || lower.starts_with("https://")
}

fn take_headers(fields: &mut Fields) -> Result<Vec<(String, String)>> {
    let mut headers = Vec::new();
    for (name, values) in fields.object("Header")? {
        let Value::Array(values) = values else {
            return Err(invalid("each header", "a list of strings"));
        };
        for value in values {
            headers.push((name.clone(), into_text("each value of a header", value)?));
        }
    }
    Ok(headers)
}

/// The fields of a JSON object that have not been taken yet.
struct Fields(Map<String, Value>);

impl Fields {
    fn parse(body: &[u8]) -> Result<Fields> {
        Ok(Fields(into_object("the body", serde_json::from_slice(body)?)?))
    }

    /// Removes a field in all its spellings. Returns its value, unless that is a zero value.
    fn take(&mut self, field: &str) -> Option<Value> {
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

    fn text(&mut self, field: &'static str) -> Result<Option<String>> {
        self.take(field).map(|value| into_text(field, value)).transpose()
    }

    fn flag(&mut self, field: &'static str) -> Result<bool> {
        let Some(value) = self.take(field) else { return Ok(false) };
        value.as_bool().ok_or(invalid(field, "true or false"))
    }

    fn number(&mut self, field: &'static str) -> Result<Option<u16>> {
        let Some(value) = self.take(field) else { return Ok(None) };

        let number = value.as_u64().and_then(|number| u16::try_from(number).ok());
        number.map(Some).ok_or(invalid(field, "a number from 0 to 65535"))
    }

    /// Takes a duration, which is text or a number of nanoseconds.
    fn duration(&mut self, field: &'static str) -> Result<Option<Duration>> {
        let duration = match self.take(field) {
            None => return Ok(None),
            Some(Value::String(text)) => input::parse_duration(&text, input::SECOND).ok(),
            Some(number) => number.as_u64().map(Duration::from_nanos),
        };

        let duration = duration.ok_or(invalid(field, "a duration such as \"10s\""))?;
        Ok(if duration.is_zero() { None } else { Some(duration) })
    }

    fn status(&mut self) -> Result<Option<Status>> {
        match self.text("Status")?.as_deref() {
            None => Ok(None),
            Some("passing") => Ok(Some(Status::Passing)),
            Some("warning") => Ok(Some(Status::Warning)),
            Some("critical") => Ok(Some(Status::Critical)),
            Some(_) => Err(invalid("Status", "passing, warning or critical")),
        }
    }

    fn list(&mut self, field: &'static str) -> Result<Vec<Value>> {
        match self.take(field) {
            None => Ok(Vec::new()),
            Some(Value::Array(values)) => Ok(values),
            Some(_) => Err(invalid(field, "a list")),
        }
    }

    fn object(&mut self, field: &'static str) -> Result<Map<String, Value>> {
        let Some(value) = self.take(field) else { return Ok(Map::new()) };
        into_object(field, value)
    }

    fn reject_rest(mut self) -> Result<()> {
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
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

fn into_text(field: &'static str, value: Value) -> Result<String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Null => Ok(String::new()),
        _ => Err(invalid(field, "a string")),
    }
}

fn into_object(field: &'static str, value: Value) -> Result<Map<String, Value>> {
    match value {
        Value::Object(object) => Ok(object),
        _ => Err(invalid(field, "a JSON object")),
    }
}

fn invalid(field: &'static str, expected: &'static str) -> RegistrationError {
    RegistrationError::Invalid { field, expected }
}
