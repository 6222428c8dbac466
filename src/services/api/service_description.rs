//! Parses the description of a service in `PUT /services/NAME`. It can be in the query, in a form
//! or in a JSON object. JSON values keep their structure, so a tag or a metadata value may contain
//! commas.

use serde_json::{Map, Value};
use solder_base::secret::SecretUrl;
use solder_http::decode_query;
use solder_service_runtime::{Definition, DefinitionError};

/// Why the query and the body of a request do not describe a service.
#[derive(Debug, thiserror::Error)]
pub(super) enum DescriptionError {
    #[error("the description has an invalid %-escape")]
    BadEscape,
    #[error("{text:?} is not a service description. Example: port=8080&check=/health")]
    UnknownFormat { text: SecretUrl },
    #[error("the body is not a JSON object: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Definition(#[from] DefinitionError),
}

/// Merges the query and the body of a request, which may both describe the service `name`.
pub(super) fn parse_description(
    name: &str,
    query: Option<&str>,
    body: &str,
) -> Result<Definition, DescriptionError> {
    let mut fields = parse_form(query.unwrap_or_default())?;
    fields.extend(parse_body(body.trim())?);
    Ok(Definition::from_fields(name, &fields)?)
}

fn parse_body(text: &str) -> Result<Vec<(String, Value)>, DescriptionError> {
    if text.starts_with('{') {
        let object: Map<String, Value> = serde_json::from_str(text)?;
        Ok(object.into_iter().collect())
    } else if text.is_empty() || text.contains('=') {
        parse_form(text)
    } else {
        Err(DescriptionError::UnknownFormat { text: text.into() })
    }
}

/// Parses a form such as `port=8080&check=/health`.
fn parse_form(text: &str) -> Result<Vec<(String, Value)>, DescriptionError> {
    let pairs = decode_query(text).map_err(|_| DescriptionError::BadEscape)?;
    Ok(pairs.into_iter().map(|(key, value)| (key, Value::String(value))).collect())
}
