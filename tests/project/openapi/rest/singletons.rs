//! Builds the part of `docs/openapi.json` that describes `/singletons`. A singleton is a systemd
//! unit that runs only on the board that holds its lock.

use serde_json::{Value, json};

use super::operation::Operation;
use crate::project::openapi::builders::{
    Annotate as _, array_of, boolean, map_of, nullable_string, object, string,
};

pub(super) fn add_paths(paths: &mut Value) {
    let list = Operation::new("Services_Singletons", "Lists all singletons")
        .returns_json(array_of(singleton_schema()))
        .build();
    paths["/singletons"] = json!({"get": list});
}

fn singleton_schema() -> Value {
    let properties = json!({
        "unit": string().doc("The systemd unit."),
        "holder": nullable_string().doc("The board that holds the lock, if it is known."),
        "is_running": boolean().doc("The unit is known to run."),
        "is_unknown": boolean().doc("This board is cut off, so `holder` may be out of date."),
        "boards": map_of(string()).doc("The boards that can run the unit, with their last errors."),
        "drained": array_of(string()).doc("The boards on which the singleton is drained."),
        "has_standby": boolean().doc("A board that is not drained waits for the lock."),
        "is_moving": boolean().doc("The holder is drained, and must give up the lock."),
    });
    object(properties).required(&["unit", "is_running"])
}
