//! Describes `/self`, which tells a program about the board that it runs on.
//!
//! This file has no tests. It builds a part of `docs/openapi.json`, the OpenAPI description of the
//! HTTP API, against which the tests' HTTP client checks responses. The last argument of a builder
//! such as `string` is the description, and `object` takes the required fields first.

use serde_json::{Value, json};

use super::text_operation;
use crate::api::openapi::builders::{
    JSON, TEXT, boolean, integer, list, map, multi_segment, object, parameter, response,
    schema_ref, string,
};

pub(super) fn add_paths(paths: &mut Value) {
    let formats = "JSON. With `Accept: text/plain`, one `PATH=VALUE` line for each value.";
    let success = json_or_text(formats, schema_ref("Board"));
    let summary = "Returns this board's details and settings";
    let get = text_operation("Self_Get", summary, json!([wait_parameter()]), success);
    paths["/self"] = json!({"get": get});

    let formats = "A string is returned as plain text. Other values have the same formats as \
        `/self`.";
    let success = json_or_text(formats, json!({}));
    let summary = "Returns one part of `/self`";
    let get = text_operation("Self_GetField", summary, json!([wait_parameter()]), success);
    let field = multi_segment(
        "field",
        "A path in the response of `/self`, such as `board` or `settings/interval`.",
    );
    paths["/self/{field}"] = json!({"parameters": [field], "get": get});
}

fn wait_parameter() -> Value {
    let description = "Responds when something has changed after this revision. Without a value, \
        waits for the next change.";
    let mut wait = parameter("query", "wait", integer(""), description);
    wait["allowEmptyValue"] = true.into();
    wait
}

/// The responses of an operation whose result is JSON with this schema, or plain text.
fn json_or_text(description: &str, schema: Value) -> Value {
    let mut success = response(description, JSON, schema);
    success["content"][TEXT] = json!({"schema": string("")});
    json!({"200": success})
}

/// The schema of the response of `/self`.
pub(super) fn board() -> Value {
    let properties = json!({
        "board": string("The board's name."),
        "member": string("The member ID in hexadecimal."),
        "addresses": list(string(""), "The board's IP addresses."),
        "hasLeader": boolean(""),
        "services": map(schema_ref("ServiceInstance"), "This board's instances by ID."),
        "settings": map(
            string(""),
            "The keys under `settings/BOARD/`, with defaults from `settings/all/`."
        ),
        "revision": integer("The value for `wait` in the next request."),
    });
    object(
        &["board", "member", "addresses", "hasLeader", "services", "settings", "revision"],
        properties,
    )
}
