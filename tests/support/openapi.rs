//! Checks responses against the OpenAPI description. `http::Connection` does this for every
//! response that it parses.
//!
//! The check is stricter than the published schemas in one respect: it rejects fields that are not
//! described. The description itself allows them, so that generated clients keep working when a
//! later version adds a field.
//!
//! The description has two extensions for it. `x-multi-segment` marks a path parameter that may
//! contain slashes, and `x-stream: lines` marks a body with one JSON document in each line.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex};
use std::{env, fs};

use serde_json::Value;

use crate::http::find_header;
use crate::json_schema::{resolve, validate};
use crate::repo_path;

/// The published description. `tests/project/openapi` checks that it is current.
pub static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let text = fs::read_to_string(repo_path("docs/openapi.json")).expect("docs/openapi.json");
    serde_json::from_str(&text).expect("valid JSON")
});

/// Load tests receive thousands of large responses, and parsing them twice would distort their
/// timing. Above this size, only the first few bodies of each operation are parsed. The status and
/// headers are always checked.
const LARGE_BYTES: usize = 16 << 10;
const LARGE_BODIES_MAX: usize = 8;

/// A described operation, which is a method and a path.
#[derive(Clone, Copy, PartialEq)]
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
    find_header(headers, "date").is_some()
}

impl Operation {
    /// `target` is the path with its query. Returns `None` if the request is not described.
    pub fn find(method: &str, target: &str) -> Option<Operation> {
        let path = target.split('?').next()?;
        let path_item = find_path_item(path)?;

        // Methods are case-sensitive, but the description has them in lower case.
        if !method.bytes().all(|byte| byte.is_ascii_uppercase()) {
            return None;
        }
        let description = path_item.get(method.to_ascii_lowercase())?;

        // HEAD has the statuses and headers of GET.
        let is_head = method == "HEAD";
        Some(Operation {
            description: if is_head { &path_item["get"] } else { description },
            is_head,
        })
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

        let Some(response) = self.description["responses"].get(status.to_string()) else {
            return fail("is not described".to_owned());
        };
        let response = resolve(response);

        for (name, header) in response["headers"].as_object().into_iter().flatten() {
            if header["required"] == true && find_header(headers, name).is_none() {
                return fail(format!("lacks the header {name}"));
            }
        }

        let Some(content_type) = find_header(headers, "content-type") else {
            if is_allowed_empty_body(response, headers) {
                return Ok(None);
            }
            return fail("lacks a content type".to_owned());
        };
        let content_type = content_type.split(';').next().unwrap_or_default().trim();
        let Some(media) = response["content"].get(content_type) else {
            return fail(format!("has the content type {content_type}, which is not described"));
        };

        if self.is_head {
            return Ok(None);
        }
        Ok(Some(ExpectedBody { operation_id, media, is_json: content_type.ends_with("json") }))
    }
}

/// Returns whether the body is empty, and the description of the response allows that.
fn is_allowed_empty_body(response: &Value, headers: &[(String, String)]) -> bool {
    let may_be_empty = response.get("content").is_none();
    let is_empty = find_header(headers, "content-length").is_none_or(|length| length == "0");
    may_be_empty && is_empty
}

/// Returns the description of a path, which lists its operations by method.
fn find_path_item(path: &str) -> Option<&'static Value> {
    let paths = DOCUMENT["paths"].as_object()?;
    if let Some(item) = paths.get(path) {
        return Some(item);
    }
    let (_, item) = paths.iter().find(|(template, item)| matches_template(template, item, path))?;
    Some(item)
}

/// Returns whether `path` fits a template with one parameter, such as `/kv/{key}`.
fn matches_template(template: &str, item: &Value, path: &str) -> bool {
    let Some((before, rest)) = template.split_once('{') else { return false };
    let after = rest.split_once('}').expect("a closing brace").1;
    let Some(value) = path.strip_prefix(before).and_then(|rest| rest.strip_suffix(after)) else {
        return false;
    };
    if before == "/kv/" {
        return true;
    }

    // Outside `/kv/`, the server redirects or trims paths with such segments.
    let is_normalized = value.split('/').all(|segment| !matches!(segment, "" | "." | ".."));
    let may_have_slashes = item["parameters"][0]["x-multi-segment"] == true;
    is_normalized && (may_have_slashes || !value.contains('/'))
}

impl ExpectedBody {
    /// Checks a whole body, or whole lines of a stream.
    pub fn check(self, body: &[u8]) -> Result<(), String> {
        let Some(schema) = self.json_schema() else { return Ok(()) };
        if !self.is_sampled(body) {
            return Ok(());
        }
        if self.media["x-stream"] != "lines" {
            return self.check_document(schema, body);
        }

        for line in body.split(|&byte| byte == b'\n').filter(|line| !line.is_empty()) {
            self.check_document(schema, line)?;
        }
        Ok(())
    }

    /// A body can be JSON despite its content type, as that of `/health` is. Its schema is then a
    /// string whose `contentSchema` describes the JSON.
    fn json_schema(self) -> Option<&'static Value> {
        if self.is_json {
            self.media.get("schema")
        } else {
            self.media["schema"].get("contentSchema")
        }
    }

    fn check_document(self, schema: &'static Value, document: &[u8]) -> Result<(), String> {
        let id = self.operation_id;
        match serde_json::from_slice(document) {
            Ok(value) => validate(schema, &value).map_err(|problem| format!("{id}: body{problem}")),
            // The response to a deeply nested transaction is valid, but serde_json cannot parse it.
            Err(error) if error.to_string().starts_with("recursion limit") => Ok(()),
            Err(error) => Err(format!("{id}: the body is not JSON: {error}")),
        }
    }

    /// Returns whether to check this body: see `LARGE_BYTES`.
    fn is_sampled(self, body: &[u8]) -> bool {
        static LARGE_BODIES: Mutex<BTreeMap<&str, usize>> = Mutex::new(BTreeMap::new());
        if body.len() <= LARGE_BYTES {
            return true;
        }

        let mut counts = LARGE_BODIES.lock().expect("no thread panics with this lock");
        let count = counts.entry(self.operation_id).or_default();
        *count += 1;
        *count <= LARGE_BODIES_MAX
    }
}
