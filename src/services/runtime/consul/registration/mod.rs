//! Converts the JSON of Consul's registration calls to Solder's definitions.
//!
//! Each parser takes the fields that it knows, and then rejects the rest.

mod check;
mod fields;
mod file;

use std::collections::BTreeMap;

use self::check::parse_check;
use self::fields::{Fields, into_object, into_text, is_zero};
pub use self::file::{FileError, FileService, parse_file};
use super::checks::{default_check_id, default_check_name};
use crate::definition::{ConsulSettings, TaggedAddress};
use crate::instance::DEFAULT_WEIGHT;
use crate::{CheckDefinition, Definition, Status};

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

    let (weight, warning_weight) = take_weights(&mut fields)?;
    let settings = ConsulSettings {
        warning_weight,
        enables_tag_override: fields.flag("EnableTagOverride")?,
        tagged_addresses: take_tagged_addresses(&mut fields)?,
    };

    let definition = Definition {
        name,
        id,
        port: fields.number("Port")?.unwrap_or_default(),
        address: fields.text("Address")?,
        weight,
        tags,
        meta,
        checks,
        allows_loopback: true,
        consul: (settings != ConsulSettings::default()).then(|| Box::new(settings)),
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
        return Ok(vec![CheckDefinition::off()]);
    }

    let is_numbered = values.len() > 1;
    let mut checks = Vec::new();
    for value in values {
        let mut check_fields = Fields(into_object("each check", value)?);
        if check_fields.text("ServiceID")?.is_some_and(|owner| owner != id) {
            return Err(invalid("the ServiceID of a check", "the ID of its service"));
        }

        let mut check = parse_check(check_fields)?;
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

/// Returns the weights of a passing instance and of an instance with a warning.
fn take_weights(fields: &mut Fields) -> Result<(Option<u16>, Option<u16>)> {
    let mut weights = Fields(fields.object("Weights")?);
    let passing = weights.number("Passing")?;
    // As in Consul, giving only `Passing` makes the other weight 0.
    let warning = weights.number("Warning")?.or(passing.and(Some(0)));

    weights.reject_rest()?;
    Ok((passing, warning.filter(|&weight| weight != DEFAULT_WEIGHT)))
}

fn take_tagged_addresses(fields: &mut Fields) -> Result<BTreeMap<String, TaggedAddress>> {
    let mut addresses = BTreeMap::new();
    for (tag, value) in fields.object("TaggedAddresses")? {
        let mut tagged = Fields(into_object("each tagged address", value)?);
        let address = tagged.text("Address")?.unwrap_or_default();
        let port = tagged.number("Port")?.unwrap_or_default();
        tagged.reject_rest()?;
        addresses.insert(tag, TaggedAddress { address, port });
    }
    Ok(addresses)
}

fn invalid(field: &'static str, expected: &'static str) -> RegistrationError {
    RegistrationError::Invalid { field, expected }
}
