//! Compares what the server sent in one step of a conformance case with what etcd sent when the
//! case was recorded. Each function returns a description of every difference.
//!
//! The recording of a response is JSON such as `{"status": 200, "body": {..}}`. The recording of a
//! stream is an array of items: `{"watch_id": ID, "event": EVENT}` or `{"msg": MESSAGE}`.
//!
//! A recording has placeholders such as `{{rev}}` for the values that differ between runs. A step
//! can also *capture* a value of the response, such as a new lease ID, as a placeholder.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use test_support::http::Response;

use super::compare::{self, Leniency, truncate, value_at};
use super::placeholders::Placeholders;
use super::step::Step;

#[derive(Clone, Copy, PartialEq)]
enum BodyFormat {
    Json,
    JsonLines,
    Text,
}

impl BodyFormat {
    /// Returns the field in which a recording stores a body of this format.
    fn field(self) -> &'static str {
        match self {
            BodyFormat::Json => "body",
            BodyFormat::JsonLines => "messages",
            BodyFormat::Text => "text",
        }
    }
}

/// Compares the status, the headers and the body of a response.
pub(super) fn response_differences(
    step: &Step,
    response: &Response,
    placeholders: &mut Placeholders,
) -> Vec<String> {
    let excerpt = truncate(response.text());
    let (format, body) = match parse_body(step, response) {
        Ok(parsed) => parsed,
        Err(error) => return vec![format!("{error}: {excerpt}")],
    };
    // Capture first, so that this step's own recording can use the captured values.
    capture_placeholders(step, &body, placeholders);

    let status = response.status;
    let expected_status = &step.expected()["status"];
    if *expected_status != status {
        return vec![format!("status: expected {expected_status}, got {status}: {excerpt}")];
    }

    let mut differences = header_differences(step, response);
    for recorded_format in [BodyFormat::Json, BodyFormat::JsonLines, BodyFormat::Text] {
        let field = recorded_format.field();
        let Some(recorded) = step.expected().get(field) else { continue };
        let expected = placeholders.expand(recorded);

        if recorded_format != format {
            differences
                .push(format!("expected {field} {expected}, got {} {excerpt}", format.field()));
        } else if format == BodyFormat::Json && status >= 400 {
            differences.extend(error_differences(&step.leniency(), &expected, &body));
        } else {
            differences.extend(compare::differences(&step.leniency(), &expected, &body));
        }
    }
    differences
}

/// Compares the items that a stream has delivered: watch events, or whole messages.
pub(super) fn stream_differences(
    step: &Step,
    items: &[Value],
    placeholders: &mut Placeholders,
) -> Vec<String> {
    capture_placeholders(step, &json!(items), placeholders);
    let expected = placeholders.expand(step.expected());
    differences_by_watch(&step.leniency(), expected.as_array().unwrap(), items)
}

fn capture_placeholders(step: &Step, response: &Value, placeholders: &mut Placeholders) {
    for (name, path) in step.captures() {
        placeholders.capture(name, value_at(response, path).clone());
    }
}

fn parse_body(step: &Step, response: &Response) -> serde_json::Result<(BodyFormat, Value)> {
    if step.expects_json_lines() {
        let mut messages = Vec::new();
        for line in response.text().lines().filter(|line| !line.trim().is_empty()) {
            messages.push(serde_json::from_str(line)?);
        }
        return Ok((BodyFormat::JsonLines, Value::Array(messages)));
    }

    let has_json_type = response.header("content-type").is_some_and(|value| value.contains("json"));
    if (has_json_type || response.body.starts_with(b"{"))
        && let Ok(value) = serde_json::from_slice(&response.body)
    {
        return Ok((BodyFormat::Json, value));
    }
    Ok((BodyFormat::Text, response.text().into()))
}

fn header_differences(step: &Step, response: &Response) -> Vec<String> {
    let mut differences = Vec::new();
    for (name, expected) in step.expected_headers() {
        let actual = response.header(name).unwrap_or_default();
        if expected != actual {
            differences.push(format!("header {name}: expected {expected:?}, got {actual:?}"));
        }
    }
    differences
}

/// Compares only the code and the message of two errors.
fn error_differences(leniency: &Leniency, expected: &Value, actual: &Value) -> Vec<String> {
    compare::differences(leniency, &code_and_message(expected), &code_and_message(actual))
}

fn code_and_message(error: &Value) -> Value {
    let (Some(code), Some(message)) = (error.get("code"), error.get("message")) else {
        return error.clone();
    };
    // Go's protobuf library randomly uses a non-breaking space in its errors.
    let message = message.as_str().map(|text| text.replace('\u{a0}', " "));
    json!({"code": code, "message": message})
}

/// If a stream has several watches, the order of the items matters only within each watch.
fn differences_by_watch(leniency: &Leniency, expected: &[Value], actual: &[Value]) -> Vec<String> {
    let mut watch_ids: BTreeSet<&str> = expected.iter().map(watch_id).collect();
    if watch_ids.len() < 2 {
        return compare::differences(leniency, &json!(expected), &json!(actual));
    }

    watch_ids.extend(actual.iter().map(watch_id));
    let mut differences = Vec::new();
    for id in watch_ids {
        let expected = items_of_watch(expected, id);
        differences.extend(compare::differences(leniency, &expected, &items_of_watch(actual, id)));
    }
    differences
}

fn items_of_watch(items: &[Value], id: &str) -> Value {
    items.iter().filter(|item| watch_id(item) == id).cloned().collect()
}

/// The ID 0 is a default value, so JSON omits it.
fn watch_id(item: &Value) -> &str {
    item["watch_id"].as_str().or(item["msg"]["result"]["watch_id"].as_str()).unwrap_or("0")
}
