//! Builds the part of `docs/openapi.json` that describes drains. A drain takes the instances of a
//! service, or of a whole board, out of use for maintenance.

use serde_json::{Value, json};

use super::operation::Operation;
use super::services::service_name;
use crate::project::openapi::builders::{
    Annotate as _, array_of, nullable_string, object, path_parameter, query_parameter, string,
};

pub(super) fn add_paths(paths: &mut Value) {
    paths["/services/{name}/drain"] =
        json!({"parameters": [service_name()], "put": drain_instances()});
    paths["/services/{name}/undrain"] =
        json!({"parameters": [service_name()], "put": undrain_instances()});

    paths["/drains"] = json!({"get": list_drains()});
    paths["/drains/{board}"] = json!({
        "parameters": [path_parameter("board").doc("The board's name.")],
        "put": drain_board(),
        "delete": undrain_board(),
    });
}

fn drain_instances() -> Value {
    Operation::new("Services_Drain", "Drains instances")
        .parameters(instance_selectors())
        .text_request_body("The reason.")
        .returns_confirmation()
        .build()
}

fn undrain_instances() -> Value {
    Operation::new("Services_Undrain", "Ends the drain of instances")
        .parameters(instance_selectors())
        .returns_confirmation()
        .build()
}

fn instance_selectors() -> [Value; 2] {
    [
        query_parameter("board", string()).doc("The instance's board. The default is this board."),
        query_parameter("id", string())
            .doc("The instance's ID. The default is all of the service's instances there."),
    ]
}

fn drain_board() -> Value {
    Operation::new("Services_DrainBoard", "Drains a whole board")
        .text_request_body("The reason.")
        .returns_confirmation()
        .build()
}

fn undrain_board() -> Value {
    Operation::new("Services_UndrainBoard", "Ends the drain of a board")
        .returns_confirmation()
        .build()
}

fn list_drains() -> Value {
    let properties = json!({
        "board": string(),
        "id": nullable_string().doc("The instance's ID, or null for the whole board."),
        "reason": string(),
    });
    let drain = object(properties).required(&["board", "id", "reason"]);

    Operation::new("Services_Drains", "Lists all drains").returns_json(array_of(drain)).build()
}
