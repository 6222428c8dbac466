//! Decides whether the responses of etcd and Solder to the same random request are equivalent.
//!
//! These may differ: cluster and member IDs, the Raft term, the order of unordered lists, the
//! remaining time of a lease, and the wording of JSON parse errors.

use std::fmt;

use serde_json::{Map, Value, json};
use test_support::http::Response;

use super::generator::Call;

/// The fields of a response header whose values depend on the cluster.
const CLUSTER_FIELDS: [&str; 3] = ["cluster_id", "member_id", "raft_term"];

/// gRPC's code `INVALID_ARGUMENT`.
const INVALID_ARGUMENT: i64 = 3;

/// A response without the fields that depend on the cluster.
pub(super) struct NormalizedResponse {
    status: u16,
    body: Value,
    /// Whether every header had all of [`CLUSTER_FIELDS`] before they were removed.
    had_cluster_fields: bool,
}

impl NormalizedResponse {
    pub(super) fn new(response: &Response) -> NormalizedResponse {
        let mut body = parse_body(response.text());

        let mut had_cluster_fields = true;
        for header in headers(&mut body) {
            for name in CLUSTER_FIELDS {
                had_cluster_fields &= header.remove(name).is_some();
            }
        }

        // Only etcd versions before 3.6 repeat an error's message in the field `error`.
        if let Some(fields) = body.as_object_mut()
            && fields.contains_key("code")
        {
            fields.remove("error");
        }

        NormalizedResponse { status: response.status, body, had_cluster_fields }
    }

    /// Returns the store's revision, or 0 if the response has no header.
    pub(super) fn revision(&self) -> i64 {
        let text = self.body["header"]["revision"].as_str();
        text.and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn is_success(&self) -> bool {
        self.status == 200
    }

    /// Returns whether the JSON parser has rejected the request, before it reached the store.
    fn is_parse_error(&self) -> bool {
        // In a stream, the error is one level deeper.
        let error = self.body.get("error").unwrap_or(&self.body);
        let message = error["message"].as_str().unwrap_or_default();
        let is_from_store = message.starts_with("etcdserver: ") || message.starts_with("grpc: ");
        self.status == 400 && error["code"] == INVALID_ARGUMENT && !is_from_store
    }
}

impl fmt::Display for NormalizedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.body)
    }
}

/// Parses one JSON document. A stream with no message, or with several, becomes an array.
fn parse_body(text: &str) -> Value {
    if let Ok(document) = serde_json::from_str(text) {
        return document;
    }
    match text.lines().map(serde_json::from_str).collect() {
        Ok(messages) => Value::Array(messages),
        Err(error) => Value::String(format!("{error}: {text}")),
    }
}

/// Returns the header of a response, or the headers of a stream's messages.
fn headers(body: &mut Value) -> Vec<&mut Map<String, Value>> {
    let messages = match body {
        Value::Array(messages) => messages.iter_mut().collect(),
        message => vec![message],
    };

    let mut headers = Vec::new();
    for message in messages {
        let pointer = if message.get("result").is_some() { "/result/header" } else { "/header" };
        if let Some(Value::Object(header)) = message.pointer_mut(pointer) {
            headers.push(header);
        }
    }
    headers
}

/// Returns how the two responses to `call` differ, or `None` if they are equivalent.
pub(super) fn difference(
    call: &Call,
    etcd: &NormalizedResponse,
    solder: &NormalizedResponse,
) -> Option<&'static str> {
    // etcd ends a keepalive stream silently if the request is malformed. Solder reports the error.
    let is_empty_stream = etcd.is_success() && etcd.body == json!([]);
    if call.path == "/v3/lease/keepalive" && is_empty_stream && solder.is_parse_error() {
        return None;
    }

    if etcd.status != solder.status {
        return Some("the status differs");
    }
    if !etcd.is_success() {
        let are_parse_errors = etcd.is_parse_error() && solder.is_parse_error();
        let is_same_error = are_parse_errors || etcd.body == solder.body;
        return if is_same_error { None } else { Some("the error differs") };
    }
    if etcd.had_cluster_fields != solder.had_cluster_fields {
        return Some("the header lacks a field");
    }
    if stable_body(call, etcd) != stable_body(call, solder) {
        return Some("the body differs");
    }
    None
}

/// Returns the body with unordered lists sorted, and without values that depend on the time.
fn stable_body(call: &Call, response: &NormalizedResponse) -> Value {
    let mut body = response.body.clone();
    sort_list(&mut body, "leases");

    if call.path.ends_with("/lease/timetolive") {
        sort_list(&mut body, "keys");
        // The remaining time varies, so keep only whether the lease exists.
        if let Some(ttl) = body.get_mut("TTL") {
            let is_lease_missing = ttl == "-1";
            *ttl = Value::Bool(is_lease_missing);
        }
    }
    body
}

fn sort_list(body: &mut Value, field: &str) {
    if let Some(Value::Array(list)) = body.get_mut(field) {
        list.sort_by_key(Value::to_string);
    }
}
