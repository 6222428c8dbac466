//! Builds the part of `docs/openapi.json` that describes the routes outside `/v3/`.
//!
//! Each submodule adds its routes to `paths`, and supplies the schemas that they refer to by name.

mod board;
mod description;
mod devices;
mod drains;
mod keys;
mod monitoring;
mod operation;
mod prometheus;
mod services;
mod singletons;

use serde_json::{Value, json};

use super::builders::Annotate as _;

pub(super) fn paths() -> Value {
    let mut paths = json!({});
    keys::add_paths(&mut paths);
    devices::add_paths(&mut paths);
    services::add_paths(&mut paths);
    drains::add_paths(&mut paths);
    singletons::add_paths(&mut paths);
    prometheus::add_paths(&mut paths);
    board::add_paths(&mut paths);
    description::add_paths(&mut paths);
    add_head_and_post(&mut paths);

    // These are described only for GET.
    monitoring::add_paths(&mut paths);
    paths
}

pub(super) fn schemas() -> Value {
    json!({
        "KeyLine": keys::key_line_schema(),
        "Device": devices::device_schema(),
        "DeviceList": devices::device_list_schema(),
        "OutputControl": devices::output_control_schema(),
        "CommandResult": devices::command_result_schema(),
        "ServiceDefinition": services::service_definition_schema(),
        "ServiceInstance": services::service_instance_schema(),
        "Board": board::board_schema(),
    })
}

/// Adds HEAD wherever there is GET, and POST for clients that cannot send PUT.
fn add_head_and_post(paths: &mut Value) {
    for (path, item) in paths.as_object_mut().unwrap() {
        if let Some(get) = item.get("get") {
            item["head"] = head_operation(get);
        }
        // `/kv/` rejects POST, because `curl -d` sends it by accident.
        if let Some(put) = item.get("put")
            && !path.starts_with("/kv/")
        {
            item["post"] = copy_operation(put, "Post", "The same as PUT.");
        }
    }
}

/// A generated client would try to parse the bodies of GET's responses.
fn head_operation(get: &Value) -> Value {
    let mut head = copy_operation(get, "Head", "The same as GET, but the response has no body.");
    head["responses"] = json!({
        "200": {"description": "Success."},
        "default": {"description": "The status and headers that GET would return."},
    });
    head
}

/// Copies an operation for another method.
fn copy_operation(operation: &Value, id_suffix: &str, description: &str) -> Value {
    let id = operation["operationId"].as_str().unwrap();
    let mut variant = operation.clone().doc(description);
    variant["operationId"] = format!("{id}_{id_suffix}").into();
    variant
}
