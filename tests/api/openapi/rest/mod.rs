//! Describes the routes outside `/v3/`. Unlike the calls, they are described by hand.
//!
//! This file has no tests. It builds a part of `docs/openapi.json`, the OpenAPI description of the
//! HTTP API, against which the tests' HTTP client checks responses. Each submodule adds its routes
//! to `paths`, and supplies the schemas that they refer to by name.

mod board;
mod devices;
mod keys;
mod monitoring;
mod services;

use serde_json::{Value, json};

use crate::api::openapi::builders::{JSON, described, response, text_response};
use crate::api::openapi::errors::{ErrorFormat, error_responses};

pub(super) fn paths() -> Value {
    let mut paths = json!({});
    keys::add_paths(&mut paths);
    devices::add_paths(&mut paths);
    services::add_paths(&mut paths);
    board::add_paths(&mut paths);
    add_head_and_post(&mut paths);

    // These are described only for GET.
    monitoring::add_paths(&mut paths);
    paths
}

pub(super) fn schemas() -> Value {
    json!({
        "KeyLine": keys::key_line(),
        "Device": devices::device(),
        "DeviceList": devices::device_list(),
        "OutputControl": devices::output_control(),
        "CommandResult": devices::command_result(),
        "ServiceDefinition": services::service_definition(),
        "ServiceInstance": services::service_instance(),
        "Board": board::board(),
    })
}

/// Adds HEAD wherever there is GET, and POST for clients that cannot send PUT.
fn add_head_and_post(paths: &mut Value) {
    for (path, item) in paths.as_object_mut().unwrap() {
        if let Some(get) = item.get("get") {
            item["head"] =
                variant_of(get, "Head", "The same as GET, but the response has no body.");
        }
        // `/kv/` rejects POST, because `curl -d` sends it by accident.
        if let Some(put) = item.get("put")
            && !path.starts_with("/kv/")
        {
            item["post"] = variant_of(put, "Post", "The same as PUT.");
        }
    }
}

/// Copies an operation for another method.
fn variant_of(operation: &Value, id_suffix: &str, description: &str) -> Value {
    let id = operation["operationId"].as_str().unwrap();
    let mut variant = described(operation.clone(), description);
    variant["operationId"] = format!("{id}_{id_suffix}").into();
    variant
}

/// Describes one method of a path. `id` is a tag and a name, such as `Keys_Get`. `errors` and
/// `responses` are both objects by status, and `responses` takes precedence.
fn operation(id: &str, summary: &str, parameters: Value, errors: Value, responses: Value) -> Value {
    let mut all_responses = errors;
    for (status, response) in responses.as_object().unwrap() {
        all_responses[status] = response.clone();
    }

    json!({
        "operationId": id,
        "tags": [id.split('_').next()],
        "summary": summary,
        "parameters": parameters,
        "responses": all_responses,
    })
}

/// Describes an operation whose errors are plain text.
fn text_operation(id: &str, summary: &str, parameters: Value, responses: Value) -> Value {
    operation(id, summary, parameters, error_responses(ErrorFormat::Text), responses)
}

/// The responses of an operation that returns JSON.
fn json_success(body: Value) -> Value {
    json!({"200": response("Success.", JSON, body)})
}

/// The responses of an operation that only confirms its success.
fn text_success() -> Value {
    json!({"200": text_response("A confirmation.")})
}
