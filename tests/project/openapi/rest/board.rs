//! Builds the part of `docs/openapi.json` that describes `/self`, which tells a program about the
//! board that it runs on.

use serde_json::{Value, json};

use super::operation::Operation;
use crate::project::openapi::builders::{
    Annotate as _, JSON, TEXT, array_of, boolean, integer, map_of, object,
    path_parameter_with_slashes, query_parameter, response, schema_ref, string,
};
use crate::project::openapi::pretty::PREFERRED;

pub(super) fn add_paths(paths: &mut Value) {
    paths["/self"] = json!({"get": get_board()});

    let field = path_parameter_with_slashes("field")
        .doc("A path in the response of `/self`, such as `board` or `settings/interval`.");
    paths["/self/{field}"] = json!({"parameters": [field], "get": get_field()});
}

fn get_board() -> Value {
    let formats = "JSON. With `Accept: text/plain`, one `PATH=VALUE` line for each value.";
    Operation::new("Self_Get", "Returns this board's details and settings")
        .parameters([wait_parameter()])
        .response(200, json_or_text_response(formats, schema_ref("Board")))
        .build()
}

fn get_field() -> Value {
    let formats = "A string is returned as plain text. Other values have the same formats as \
        `/self`.";
    let any_value = json!({});
    let mut success = json_or_text_response(formats, any_value);
    // Only text can be parsed whichever field is requested.
    success["content"][TEXT][PREFERRED] = true.into();

    Operation::new("Self_GetField", "Returns one part of `/self`")
        .parameters([wait_parameter()])
        .response(200, success)
        .build()
}

fn wait_parameter() -> Value {
    let description = "Responds when something has changed after this revision. Without a value, \
        waits for the next change.";
    query_parameter("wait", integer()).allow_empty().doc(description)
}

fn json_or_text_response(description: &str, json_schema: Value) -> Value {
    let mut success = response(description, JSON, json_schema);
    success["content"][TEXT] = json!({"schema": string()});
    success
}

/// The schema of the response of `/self`.
pub(super) fn board_schema() -> Value {
    let properties = json!({
        "board": string().doc("The board's name."),
        "member": string().doc("The member ID in hexadecimal."),
        "addresses": array_of(string()).doc("The board's IP addresses."),
        "hasLeader": boolean(),
        "services": map_of(schema_ref("ServiceInstance")).doc("This board's instances by ID."),
        "settings": map_of(string())
            .doc("The keys under `settings/BOARD/`, with defaults from `settings/all/`."),
        "revision": integer().doc("The value for `wait` in the next request."),
    });
    object(properties).required(&[
        "board",
        "member",
        "addresses",
        "hasLeader",
        "services",
        "settings",
        "revision",
    ])
}
