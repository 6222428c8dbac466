//! Builds the part of `docs/openapi.json` that describes `/prometheus`. These routes list boards
//! and service instances as scrape targets, for the HTTP service discovery of Prometheus.

use serde_json::{Value, json};

use super::operation::Operation;
use super::services::{service_name, tag_filter};
use crate::project::openapi::builders::{Annotate as _, array_of, map_of, object, string};

pub(super) fn add_paths(paths: &mut Value) {
    let boards = Operation::new("Prometheus_Boards", "Lists all boards")
        .returns_json(target_groups_schema())
        .build();
    paths["/prometheus/boards"] = json!({"get": boards});

    let all_services = Operation::new("Prometheus_Services", "Lists all instances")
        .parameters([tag_filter()])
        .returns_json(target_groups_schema())
        .build();
    paths["/prometheus/services"] = json!({"get": all_services});

    let one_service = Operation::new("Prometheus_Service", "Lists the instances of a service")
        .parameters([tag_filter()])
        .returns_json(target_groups_schema())
        .build();
    paths["/prometheus/services/{name}"] =
        json!({"parameters": [service_name()], "get": one_service});
}

fn target_groups_schema() -> Value {
    let properties = json!({"targets": array_of(string()), "labels": map_of(string())});
    let group = object(properties).required(&["targets", "labels"]);
    array_of(group).doc("Targets for `http_sd_configs`.")
}
