//! Builds the part of `docs/openapi.json` that describes `/openapi.json`, where a board serves that
//! file.

use serde_json::{Value, json};

use super::operation::Operation;
use crate::project::openapi::builders::{Annotate as _, map_of};

pub(super) fn add_paths(paths: &mut Value) {
    let document = map_of(json!({})).doc("An OpenAPI 3.1 document.");
    let get = Operation::new("Description_Get", "Returns this description of the API")
        .returns_json(document)
        .build();
    paths["/openapi.json"] = json!({"get": get});
}
