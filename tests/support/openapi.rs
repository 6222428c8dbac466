//! Checks responses against the OpenAPI description. `http::Connection` does this for every
//! response that it parses.
//!
//! The check is stricter than the published schemas in one respect: it rejects fields that are not
//! described. The description itself allows them, so that generated clients keep working when a
//! later version adds a field.
//!
//! The description uses three extensions. `x-optional-body` marks a response that may be empty,
//! `x-multi-segment` marks a path parameter that may contain slashes, and `x-stream: lines` marks a
//! body with one JSON document in each line.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex};
use std::{env, fs};

use serde_json::Value;

use crate::repo_path;

/// The published description. `tests/api/openapi` checks that it is current.
pub static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let text = fs::read_to_string(repo_path("docs/openapi.json")).expect("docs/openapi.json");
    serde_json::from_str(&text).expect("valid JSON")
});

/// Load tests receive thousands of large responses, and parsing them twice would distort their
/// timing. Above this size, only the first few bodies of each operation are parsed. The status and
/// headers are always checked.
const LARGE_BYTES: usize = 16 << 10;
const LARGE_BODIES_MAX: usize = 8;

/// Only the beginning of a base64 string is checked for invalid characters.
const BASE64_CHARS_MAX: usize = 256;

/// A described operation, which is a method and a path.
#[derive(Clone, Copy)]
pub struct Operation {
    description: &'static Value,
    is_head: bool,
}

/// What the description says about the body of a response.
#[derive(Clone, Copy)]
pub struct ExpectedBody {
    operation_id: &'static str,
    /// OpenAPI's "media type object".
    media: &'static Value,
    is_json: bool,
}

/// Returns whether the servers under test are this version of Solder. `SOLDER_UNDER_TEST` may name
/// etcd or an older version.
pub fn is_enabled() -> bool {
    static IS_ENABLED: LazyLock<bool> =
        LazyLock::new(|| env::var_os("SOLDER_UNDER_TEST").is_none());
    *IS_ENABLED
}

/// Recognizes the responses of a real etcd. Go's HTTP server always sends `Date`, and Solder never
/// does.
pub fn is_from_etcd(headers: &[(String, String)]) -> bool {
    header(headers, "date").is_some()
}

impl Operation {
    /// `target` is the path with its query. Returns `None` if the request is not described.
    pub fn find(method: &str, target: &str) -> Option<Operation> {
        let path = target.split('?').next()?;
        let paths = DOCUMENT["paths"].as_object()?;
        let item = paths.get(path).or_else(|| {
            paths
                .iter()
                .find(|(template, item)| matches_template(template, item, path))
                .map(|(_, item)| item)
        })?;
        // Methods are case-sensitive.
        let method = method
            .bytes()
            .all(|byte| byte.is_ascii_uppercase())
            .then(|| method.to_ascii_lowercase())?;
        Some(Operation { description: item.get(&method)?, is_head: method == "head" })
    }

    /// Checks the status and headers. Returns `None` if there is no body to check.
    pub fn check_head(
        self,
        status: u16,
        headers: &[(String, String)],
    ) -> Result<Option<ExpectedBody>, String> {
        let operation_id =
            self.description["operationId"].as_str().expect("each operation has an ID");
        let fail = |problem: String| Err(format!("{operation_id}: status {status} {problem}"));
        let Some(response) = self.description["responses"].get(status.to_string()).map(resolve)
        else {
            return fail("is not described".to_owned());
        };
        for (name, described) in response["headers"].as_object().into_iter().flatten() {
            if described["required"] == true && header(headers, name).is_none() {
                return fail(format!("lacks the header {name}"));
            }
        }
        let Some(content_type) = header(headers, "content-type") else {
            let may_be_empty =
                response.get("content").is_none() || response["x-optional-body"] == true;
            let is_empty = header(headers, "content-length").is_none_or(|length| length == "0");
            return if may_be_empty && is_empty {
                Ok(None)
            } else {
                fail("lacks a content type".to_owned())
            };
        };
        let content_type = content_type.split(';').next().unwrap_or_default().trim();
        let Some(media) = response["content"].get(content_type) else {
            return fail(format!("has the content type {content_type}, which is not described"));
        };
        Ok((!self.is_head).then_some(ExpectedBody {
            operation_id,
            media,
            is_json: content_type.ends_with("json"),
        }))
    }
}

fn header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers
        .iter()
        .find(|(other, _)| other.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.as_str())
}

/// Returns whether `path` fits a template with one parameter, such as `/kv/{key}`.
fn matches_template(template: &str, item: &Value, path: &str) -> bool {
    let Some((before, rest)) = template.split_once('{') else { return false };
    let after = rest.split_once('}').expect("a closing brace").1;
    let Some(value) = path.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)) else {
        return false;
    };
    // Outside `/kv/`, the server redirects or trims paths with such segments.
    let is_normalized = value.split('/').all(|segment| !matches!(segment, "" | "." | ".."));
    let is_multi_segment = item["parameters"][0]["x-multi-segment"] == true;
    before == "/kv/" || is_normalized && (is_multi_segment || !value.contains('/'))
}

impl ExpectedBody {
    /// Checks a whole body, or whole lines of a stream.
    pub fn check(self, body: &[u8]) -> Result<(), String> {
        // A body can be JSON despite its content type, as that of `/health` is. Its schema is then
        // a string whose `contentSchema` describes the JSON. Without one, the body is not checked.
        let schema = if self.is_json {
            self.media.get("schema")
        } else {
            self.media["schema"].get("contentSchema")
        };
        let Some(schema) = schema.filter(|_| self.is_sampled(body)) else { return Ok(()) };
        let check = |document: &[u8]| match serde_json::from_slice(document) {
            Ok(value) => validate(schema, &value)
                .map_err(|problem| format!("{}: body{problem}", self.operation_id)),
            // The response to a deeply nested transaction is valid, but serde_json cannot parse it.
            Err(error) if error.to_string().starts_with("recursion limit") => Ok(()),
            Err(error) => Err(format!("{}: the body is not JSON: {error}", self.operation_id)),
        };
        if self.media["x-stream"] == "lines" {
            body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).try_for_each(check)
        } else {
            check(body)
        }
    }

    /// Returns whether to check this body: see `LARGE_BYTES`.
    fn is_sampled(self, body: &[u8]) -> bool {
        static LARGE_BODIES: Mutex<BTreeMap<&str, usize>> = Mutex::new(BTreeMap::new());
        body.len() <= LARGE_BYTES || {
            let mut counts = LARGE_BODIES.lock().expect("no thread panics with this lock");
            let count = counts.entry(self.operation_id).or_default();
            *count += 1;
            *count <= LARGE_BODIES_MAX
        }
    }
}

fn resolve(value: &'static Value) -> &'static Value {
    let Some(reference) = value["$ref"].as_str() else { return value };
    // Much faster than `Value::pointer`, which allocates for each step.
    let found = reference.split('/').skip(1).try_fold(&*DOCUMENT, |parent, name| parent.get(name));
    found.unwrap_or_else(|| panic!("{reference} does not exist"))
}

/// Implements the JSON Schema keywords that the description uses. An error starts with the path of
/// the wrong value.
fn validate(schema: &'static Value, value: &Value) -> Result<(), String> {
    let schema = resolve(schema);
    if let Some(choices) = schema["anyOf"].as_array() {
        let problems: Option<Vec<String>> =
            choices.iter().map(|choice| validate(choice, value).err()).collect();
        return problems.map_or(Ok(()), |problems| Err(problems.join(", or")));
    }
    let Some(kind) = schema["type"].as_str() else { return Ok(()) };
    let format = schema["format"].as_str().unwrap_or_default();
    let is_valid = match (kind, value) {
        ("object", Value::Object(_)) => return validate_object(schema, value),
        ("array", Value::Array(items)) => {
            return items.iter().enumerate().try_for_each(|(index, item)| {
                validate(&schema["items"], item).map_err(|problem| format!("[{index}]{problem}"))
            });
        }
        ("string", Value::String(text)) => {
            has_format(format, text)
                && schema["enum"].as_array().is_none_or(|names| names.contains(value))
        }
        ("integer", Value::Number(number)) => has_format(format, &number.to_string()),
        ("boolean", Value::Bool(_)) | ("null", Value::Null) => true,
        _ => false,
    };
    if is_valid {
        Ok(())
    } else {
        Err(format!(" is {:.80}, which does not match {schema}", value.to_string()))
    }
}

fn validate_object(schema: &'static Value, value: &Value) -> Result<(), String> {
    let fields = value.as_object().expect("an object");
    let mut required =
        schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    if let Some(name) = required.find(|name| !fields.contains_key(*name)) {
        return Err(format!(".{name} is missing"));
    }
    if schema["maxProperties"].as_u64().is_some_and(|max| fields.len() as u64 > max) {
        return Err(" has too many fields".to_owned());
    }
    fields.iter().try_for_each(|(name, field)| {
        let described =
            schema["properties"].get(name).or_else(|| schema.get("additionalProperties"));
        let described = described.ok_or_else(|| format!(".{name} is not described"))?;
        validate(described, field).map_err(|problem| format!(".{name}{problem}"))
    })
}

fn has_format(format: &str, text: &str) -> bool {
    match format {
        "" => true,
        "int32" => text.parse::<i32>().is_ok(),
        "uint32" => text.parse::<u32>().is_ok(),
        "int64" => text.parse::<i64>().is_ok(),
        "uint64" => text.parse::<u64>().is_ok(),
        "byte" => {
            let mut start = text.trim_end_matches('=').bytes().take(BASE64_CHARS_MAX);
            text.len().is_multiple_of(4)
                && start.all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
        }
        _ => panic!("the check does not know the format {format}"),
    }
}
