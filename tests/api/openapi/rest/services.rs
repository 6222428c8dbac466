//! Describes the routes of the service registry: `/services`, `/drains`, `/singletons` and
//! `/prometheus`.
//!
//! This file has no tests. It builds a part of `docs/openapi.json`, the OpenAPI description of the
//! HTTP API, against which the tests' HTTP client checks responses.
//!
//! `text_operation(id, summary, parameters, responses)` describes an operation whose *errors* are
//! plain text. Its successful response may still be JSON. `parameter` describes a parameter in any
//! location, `segment` one in the path, and `query` one in the query string. A `flag` is a boolean
//! query parameter that needs no value. The last argument of most builders is the description, and
//! `object` takes the required fields first.
//!
//! An *instance* is one copy of a service on one board. A *drain* takes instances out of use, as
//! for maintenance. A *singleton* is a systemd unit that runs on only one board at a time: the
//! *holder* of the singleton's lock.

use serde_json::{Value, json};

use super::{json_success, text_operation, text_success};
use crate::api::openapi::builders::{
    JSON, TEXT, boolean, enumeration, flag, integer, list, map, nullable_string, object, parameter,
    query, schema_ref, segment, string,
};

pub(super) fn add_paths(paths: &mut Value) {
    add_services(paths);
    add_health_reports(paths);
    add_service_drains(paths);
    add_board_drains(paths);
    add_singletons(paths);
    add_prometheus(paths);
}

fn add_services(paths: &mut Value) {
    let instances = map(
        schema_ref("ServiceInstance"),
        "The instances by `BOARD`, or by `BOARD/ID` if they have their own ID.",
    );
    let services = map(instances.clone(), "The services by lower-case name.");
    let filters =
        json!([tag_filter(), flag("healthy", "Lists only the instances that clients should use.")]);

    let list = text_operation(
        "Services_List",
        "Lists all services",
        filters.clone(),
        json_success(services),
    );
    paths["/services"] = json!({"get": list});

    let get = text_operation(
        "Services_Get",
        "Lists the instances of a service",
        filters,
        json_success(instances),
    );
    paths["/services/{name}"] = json!({
        "parameters": [service_name()], "get": get, "put": register(), "delete": remove(),
    });
}

fn register() -> Value {
    // Every field of the body can also be a query parameter.
    let mut parameters = Vec::new();
    for (name, field) in service_definition()["properties"].as_object().unwrap() {
        parameters.push(query(name, field["description"].as_str().unwrap()));
    }

    let summary = "Registers a service on this board";
    let mut register =
        text_operation("Services_Register", summary, parameters.into(), text_success());
    register["requestBody"] = json!({
        "description": "Each setting may be in the body or in the query. In a form or query, \
            separate list items with commas.",
        "content": {
            JSON: {"schema": schema_ref("ServiceDefinition")},
            "application/x-www-form-urlencoded": {"schema": schema_ref("ServiceDefinition")},
        },
    });
    register
}

fn remove() -> Value {
    let temporary = flag("temporary", "Removes the service only if it is temporary.");
    let parameters = json!([instance_id(), temporary]);
    text_operation(
        "Services_Remove",
        "Removes a service from this board",
        parameters,
        text_success(),
    )
}

fn add_health_reports(paths: &mut Value) {
    let report = |id, summary| text_operation(id, summary, json!([instance_id()]), text_success());

    let pass = report("Services_Pass", "Reports that a service is healthy");
    paths["/services/{name}/pass"] = json!({"parameters": [service_name()], "put": pass});

    let fail = with_reason(report("Services_Fail", "Reports that a service is unhealthy"));
    paths["/services/{name}/fail"] = json!({"parameters": [service_name()], "put": fail});
}

fn add_service_drains(paths: &mut Value) {
    let name = json!([service_name()]);
    let target = json!([
        query("board", "The instance's board. The default is this board."),
        query("id", "The instance's ID. The default is all of the service's instances there."),
    ]);
    let drain =
        text_operation("Services_Drain", "Drains instances", target.clone(), text_success());
    let undrain =
        text_operation("Services_Undrain", "Ends the drain of instances", target, text_success());
    paths["/services/{name}/drain"] = json!({"parameters": name, "put": with_reason(drain)});
    paths["/services/{name}/undrain"] = json!({"parameters": name, "put": undrain});
}

fn add_board_drains(paths: &mut Value) {
    let drain =
        text_operation("Services_DrainBoard", "Drains a whole board", json!([]), text_success());
    let undrain = text_operation(
        "Services_UndrainBoard",
        "Ends the drain of a board",
        json!([]),
        text_success(),
    );
    paths["/drains/{board}"] = json!({
        "parameters": [segment("board", "The board's name.")],
        "put": with_reason(drain),
        "delete": undrain,
    });

    let properties = json!({
        "board": string(""),
        "id": nullable_string("The instance's ID, or null for the whole board."),
        "reason": string(""),
    });
    let drains = list(object(&["board", "id", "reason"], properties), "");
    let get =
        text_operation("Services_Drains", "Lists all drains", json!([]), json_success(drains));
    paths["/drains"] = json!({"get": get});
}

fn add_singletons(paths: &mut Value) {
    let properties = json!({
        "unit": string("The systemd unit."),
        "holder": nullable_string("The board that holds the lock, if it is known."),
        "is_running": boolean(""),
        "boards": map(string(""), "The boards that can run the unit, with their last errors."),
    });
    let singletons = list(object(&["unit", "is_running"], properties), "");
    let get = text_operation(
        "Services_Singletons",
        "Lists all singletons",
        json!([]),
        json_success(singletons),
    );
    paths["/singletons"] = json!({"get": get});
}

fn add_prometheus(paths: &mut Value) {
    let boards = prometheus_operation("Prometheus_Boards", "Lists all boards", json!([]));
    paths["/prometheus/boards"] = json!({"get": boards});

    let all =
        prometheus_operation("Prometheus_Services", "Lists all instances", json!([tag_filter()]));
    paths["/prometheus/services"] = json!({"get": all});

    let summary = "Lists the instances of a service";
    let one = prometheus_operation("Prometheus_Service", summary, json!([tag_filter()]));
    paths["/prometheus/services/{name}"] = json!({"parameters": [service_name()], "get": one});
}

fn prometheus_operation(id: &str, summary: &str, parameters: Value) -> Value {
    let properties = json!({"targets": list(string(""), ""), "labels": map(string(""), "")});
    let groups = list(object(&["targets", "labels"], properties), "Targets for `http_sd_configs`.");
    text_operation(id, summary, parameters, json_success(groups))
}

// Shared parameters.

fn service_name() -> Value {
    segment("name", "The service's name.")
}

fn instance_id() -> Value {
    query("id", "The instance's ID. The default is the service's name.")
}

fn tag_filter() -> Value {
    let description = "Lists only instances that have all of these tags, ignoring ASCII case.";
    parameter("query", "tag", list(string(""), ""), description)
}

/// Adds a request body in which the client gives its reason.
fn with_reason(mut operation: Value) -> Value {
    operation["requestBody"] =
        json!({"description": "The reason.", "content": {TEXT: {"schema": string("")}}});
    operation
}

// Schemas.

pub(super) fn service_definition() -> Value {
    let properties = json!({
        "id": string("The instance's ID, unique on its board. The default is the service's name."),
        "port": integer("The port that the service listens on."),
        "udp": boolean("The service uses UDP."),
        "address": string("The IP address or host name, if the service runs on another machine."),
        "tags": list(string(""), "Any text. A tag that is a valid DNS label is also a DNS name."),
        "weight": integer("How often DNS lists this instance first, relative to other instances."),
        "meta": map(
            string(""),
            "Key-value pairs for the service's clients. In a form or query, write `KEY=VALUE`."
        ),
        "check": string("The health check: an HTTP path or URL, `tcp`, `HOST:PORT`, `dns`, \
            `dns:NAME`, `unit:NAME`, `heartbeat` or `off`."),
        "interval": string("The time between checks, such as `10s`."),
        "timeout": string("The time limit for one check."),
        "failures": integer(
            "The number of consecutive failed checks that makes the service unhealthy."
        ),
        // A service that is not saved does not survive a restart.
        "temporary": boolean("The board does not save the service, as with `solder service run`."),
    });
    object(&[], properties)
}

pub(super) fn service_instance() -> Value {
    let check = json!({
        "id": string(""),
        "name": string(""),
        "kind": string(""),
        "status": enumeration(&["passing", "warning", "critical"], ""),
        "output": string(""),
    });
    let properties = json!({
        "addresses": list(
            string(""),
            "The IP addresses, starting with the one that most machines can reach."
        ),
        "port": integer("0 means no port."),
        "udp": boolean(""),
        "healthy": boolean(""),
        "tags": list(string(""), ""),
        "weight": integer("Absent if it is 1."),
        "meta": map(string(""), ""),
        "error": string("Why the instance is unhealthy."),
        "since": string("When the instance became unhealthy, in UTC."),
        "web": boolean("The instance has an HTTP check, so a browser can open it."),
        "name": string("The service's name as it was typed, if it has upper-case letters."),
        // `/self` describes the local board. It has this field if the instance's ID is not the
        // service's name.
        "service": string("The service's name. Only in `/self`, if the ID differs from it."),
        "host": string("The address, if it was given as a host name."),
        "drained": string("Present while the instance is drained. The reason may be empty."),
        // The list is omitted if it would add nothing to `healthy` and `error`.
        "checks": list(object(&[], check), "Absent if `healthy` and `error` have the same facts."),
        "singleton": boolean("The instance is a singleton, and its board is the holder."),
    });
    object(&["addresses", "port", "healthy"], properties)
}
