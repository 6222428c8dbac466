//! Parses the description of a service in `PUT /services/NAME`. It can be in the query, in a form
//! or in a JSON object. The result is a map from lowercase parameter names to their values as text,
//! which the service agent validates.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::http::decode_query;

/// Why the query and the body of a request do not describe a service.
#[derive(Debug, thiserror::Error)]
pub(super) enum DescriptionError {
    #[error("{key} is given twice")]
    Repeated { key: String },
    #[error("the description has an invalid %-escape")]
    BadEscape,
    #[error("{text:?} is not a service description. Example: port=8080&check=/health")]
    UnknownFormat { text: String },
    #[error("the body is not a JSON object: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid value for {key}: {value}")]
    InvalidValue { key: String, value: Value },
}

/// The parameters that may be repeated, as in `curl -d tags=a -d tags=b`.
const LIST_PARAMETERS: [&str; 2] = ["tags", "meta"];

/// Merges the query and the body of a request, which may both describe the service.
pub(super) fn parse_description(
    query: Option<&str>,
    body: &str,
) -> Result<BTreeMap<String, String>, DescriptionError> {
    let from_query = parse_form(query.unwrap_or_default())?;
    let from_body = parse_body(body.trim())?;

    let mut description: BTreeMap<String, String> = BTreeMap::new();
    for (key, value) in from_query.into_iter().chain(from_body) {
        match description.get_mut(&key) {
            None => {
                description.insert(key, value);
            }
            Some(list) if LIST_PARAMETERS.contains(&key.as_str()) => {
                list.push(',');
                list.push_str(&value);
            }
            Some(_) => return Err(DescriptionError::Repeated { key }),
        }
    }
    Ok(description)
}

fn parse_body(text: &str) -> Result<Vec<(String, String)>, DescriptionError> {
    if text.starts_with('{') {
        parse_json(text)
    } else if text.is_empty() || text.contains('=') {
        parse_form(text)
    } else {
        Err(DescriptionError::UnknownFormat { text: text.to_owned() })
    }
}

/// Parses a form such as `port=8080&check=/health`.
fn parse_form(text: &str) -> Result<Vec<(String, String)>, DescriptionError> {
    let pairs = decode_query(text).map_err(|_| DescriptionError::BadEscape)?;
    Ok(pairs.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value)).collect())
}

/// Parses an object such as `{"port": 8080, "tags": ["v2"]}`.
fn parse_json(text: &str) -> Result<Vec<(String, String)>, DescriptionError> {
    let object: Map<String, Value> = serde_json::from_str(text)?;

    let mut pairs = Vec::new();
    for (key, value) in object {
        let Some(text) = form_value(&value) else {
            return Err(DescriptionError::InvalidValue { key, value });
        };
        pairs.push((key.to_ascii_lowercase(), text));
    }
    Ok(pairs)
}

/// Writes a JSON value as a form would: an array becomes `a,b`, and an object becomes `x=1,y=2`.
/// Returns `None` for null and for deeper nesting.
fn form_value(value: &Value) -> Option<String> {
    let mut parts = Vec::new();
    match value {
        Value::Array(items) => {
            for item in items {
                parts.push(scalar_text(item)?);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                parts.push(format!("{name}={}", scalar_text(field)?));
            }
        }
        scalar => return scalar_text(scalar),
    }
    Some(parts.join(","))
}

fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the parameters in `body` separated by spaces, or the error message.
    fn parse(body: &str) -> String {
        match parse_description(None, body) {
            Ok(description) => {
                let pairs: Vec<String> =
                    description.iter().map(|(key, value)| format!("{key}={value}")).collect();
                pairs.join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn parses_a_form_or_json() {
        assert_eq!(parse("port=8080&check=%2Fhealth\n"), "check=/health port=8080");
        assert_eq!(parse(""), "");

        let json = r#"{"Port": 8080, "udp": true, "tags": ["a", "b"], "meta": {"path": "/x"}}"#;
        assert_eq!(parse(json), "meta=path=/x port=8080 tags=a,b udp=true");
    }

    #[test]
    fn explains_a_malformed_body() {
        assert_eq!(parse(r#"{"port": null}"#), "invalid value for port: null");
        assert!(parse("{port: 1}").starts_with("the body is not a JSON object"));
        assert!(parse("a=%zz").contains("%-escape"));
        assert!(
            parse("port: 80")
                .starts_with("\"port: 80\" is not a service description. Example: port=8080")
        );
    }

    #[test]
    fn only_list_parameters_may_repeat() {
        assert_eq!(parse("tags=a&meta=x=1&Tags=b&meta=y=2"), "meta=x=1,y=2 tags=a,b");
        assert_eq!(parse("port=80&port=81"), "port is given twice");
    }

    #[test]
    fn merges_the_query_and_the_body() {
        let merged =
            parse_description(Some("port=80&tags=a"), r#"{"tags": ["b"]}"#).expect("valid");
        assert_eq!(merged["port"], "80");
        assert_eq!(merged["tags"], "a,b");

        assert!(parse_description(Some("port=80"), "port=81").is_err());
    }
}
