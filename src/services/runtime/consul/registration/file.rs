//! Reads Consul's service definition file, and converts it to bodies for `agent/service/register`.
//!
//! ```text
//!   {"service": {...}, "services": [{...}], "checks": [{"service_id": "web", ...}]}
//! ```
//!
//! A file that is such a body itself is accepted too.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::{Map, Value};

use super::fields::{Fields, into_object};
use super::{RegistrationError, parse_service};
use crate::{Definition, DefinitionError, InstanceId};

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("the file is not a valid JSON object: {0}")]
    Json(#[from] serde_json::Error),
    #[error(
        r#"the file defines no service. Example: {{"service": {{"name": "web", "port": 80}}}}"#
    )]
    NoService,
    #[error("two services have the ID {id:?}. Give each service its own \"id\"")]
    DuplicateId { id: String },
    #[error("a check belongs to {id:?}, which the file does not define. Move it to that service")]
    UnknownService { id: String },
    #[error("service {number}: {source}")]
    InService { number: usize, source: Box<FileError> },
    #[error(transparent)]
    Registration(#[from] RegistrationError),
    #[error(transparent)]
    Definition(#[from] DefinitionError),
}

/// A valid service from a file.
pub struct FileService {
    pub id: InstanceId,
    pub definition: Definition,
    /// The body that registers the service.
    pub json: Value,
    /// The service had a token for Consul's ACLs. `json` omits it.
    pub had_token: bool,
}

/// Returns the services of a file, in their order.
pub fn parse_file(text: &str) -> Result<Vec<FileService>, FileError> {
    let (services, mut checks) = split_sections(serde_json::from_str(text)?)?;
    let is_numbered = services.len() > 1;

    let mut parsed: Vec<FileService> = Vec::new();
    for (number, service) in (1..).zip(services) {
        let service = convert_service(service, &mut checks).map_err(|error| {
            if is_numbered { FileError::InService { number, source: error.into() } } else { error }
        })?;
        if parsed.iter().any(|other| other.id.id == service.id.id) {
            return Err(FileError::DuplicateId { id: service.id.id });
        }
        parsed.push(service);
    }

    match checks.pop() {
        Some(SeparateCheck { service_id, .. }) => Err(FileError::UnknownService { id: service_id }),
        None if parsed.is_empty() => Err(FileError::NoService),
        None => Ok(parsed),
    }
}

/// A check that is defined outside its service.
struct SeparateCheck {
    service_id: String,
    fields: Value,
}

impl SeparateCheck {
    fn parse(check: Value) -> Result<SeparateCheck, RegistrationError> {
        let mut fields = Fields(into_object("each check", check)?);
        let service_id = fields.text("ServiceID")?.ok_or(RegistrationError::NodeCheck)?;

        // As in Consul, the ID of such a check defaults to its name.
        if let Some(name) = fields.peek("Name")
            && fields.peek("ID").or(fields.peek("CheckID")).is_none()
        {
            fields.0.insert("CheckID".to_owned(), name);
        }
        Ok(SeparateCheck { service_id, fields: fields.0.into() })
    }
}

fn split_sections(Sections(all): Sections) -> Result<(Vec<Value>, Vec<SeparateCheck>), FileError> {
    if all.iter().any(|(key, _)| key.eq_ignore_ascii_case("name")) {
        return Ok((vec![Map::from_iter(all).into()], Vec::new()));
    }

    let mut services = Vec::new();
    let mut checks = Vec::new();
    for (field, value) in all {
        let items = match value {
            Value::Array(items) => items,
            Value::Null => Vec::new(),
            item => vec![item],
        };
        match field.to_ascii_lowercase().as_str() {
            "service" | "services" => services.extend(items),
            "check" | "checks" => checks.extend(items.into_iter().map(SeparateCheck::parse)),
            _ => return Err(RegistrationError::UnsupportedField { field }.into()),
        }
    }
    Ok((services, checks.into_iter().collect::<Result<_, _>>()?))
}

/// Validates a service, after moving its checks from `separate` into it.
fn convert_service(
    service: Value,
    separate: &mut Vec<SeparateCheck>,
) -> Result<FileService, FileError> {
    let mut fields = Fields(into_object("each service", service)?);
    let had_token = fields.take("Token").is_some();

    let id = fields.peek("ID").or(fields.peek("Name")).unwrap_or_default();
    let mut checks = fields.list("Checks")?;
    checks.extend(separate.extract_if(.., |check| id == check.service_id).map(|it| it.fields));
    fields.0.insert("Checks".to_owned(), checks.into());

    // Unlike in a request, giving only the weight `passing` leaves the other weight at 1.
    let mut weights = fields.object("Weights")?;
    if !weights.keys().any(|key| key.eq_ignore_ascii_case("warning")) {
        weights.insert("Warning".to_owned(), 1.into());
    }
    fields.0.insert("Weights".to_owned(), weights.into());

    let json = Value::from(fields.0);
    let definition = parse_service(json.to_string().as_bytes())?;
    definition.validate()?;
    Ok(FileService { id: definition.instance_id()?, definition, json, had_token })
}

/// The fields of the file's object. A map would lose all but the last `service`, and Consul allows
/// a file to repeat that key.
struct Sections(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Sections {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Sections, D::Error> {
        deserializer.deserialize_map(Sections(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Sections {
    type Value = Sections;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object with the key \"service\" or \"services\"")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Sections, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes each service as `ID(CHECK IDS)`.
    fn summarize(text: &str) -> Result<String, FileError> {
        let describe = |service: &FileService| {
            let checks = Vec::from_iter(service.definition.checks.iter().map(|check| &*check.id));
            format!("{}({})", service.id.id, checks.join(" "))
        };
        Ok(Vec::from_iter(parse_file(text)?.iter().map(describe)).join(" "))
    }

    #[test]
    fn reads_each_layout_of_a_file() {
        for (text, expected) in [
            (r#"{"service": {"name": "a", "check": {"ttl": "1h"}}}"#, "a(service:a)"),
            (r#"{"Services": [{"Name": "a"}, {"Name": "a", "ID": "b"}]}"#, "a() b()"),
            (r#"{"service": {"name": "a"}, "service": {"name": "b"}}"#, "a() b()"),
            (r#"{"Name": "a", "Check": {"TTL": "1h", "service_id": "a"}}"#, "a(service:a)"),
            (
                r#"{"checks": [{"name": "c", "service_id": "b", "ttl": "1h"}],
                    "service": [{"name": "a"}, {"name": "a", "id": "b"}]}"#,
                "a() b(c)",
            ),
        ] {
            assert_eq!(summarize(text).expect(text), expected);
        }
    }

    #[test]
    fn the_warning_weight_defaults_to_one() {
        let services = parse_file(r#"{"service": {"name": "a", "weights": {"passing": 5}}}"#);

        let definition = &services.expect("a valid file")[0].definition;
        assert_eq!((definition.weight, &definition.consul), (Some(5), &None));
    }

    #[test]
    fn rejects_what_it_cannot_register() {
        for (text, expected) in [
            ("[]", "JSON object"),
            (r#"{"services": []}"#, "no service"),
            (r#"{"service": {"name": "a"}, "datacenter": "dc2"}"#, "datacenter"),
            (r#"{"services": [{"name": "a"}, {"name": "A"}]}"#, "two services"),
            (r#"{"services": [{"name": "a"}, {"name": "b", "kind": "x"}]}"#, "service 2: "),
            (r#"{"service": {"name": "a", "check": {"args": ["true"]}}}"#, "script"),
            (r#"{"service": {"name": "a", "tagged_addresses": {"wan": {"ip": "x"}}}}"#, "\"ip\""),
            (r#"{"service": {"name": "a"}, "check": {"ttl": "1h"}}"#, "whole node"),
            (r#"{"service": {"name": "a"}, "check": {"service_id": "b"}}"#, "does not define"),
            (r#"{"name": "a", "check": {"ttl": "1h", "service_id": "b"}}"#, "ServiceID"),
        ] {
            let error = summarize(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
