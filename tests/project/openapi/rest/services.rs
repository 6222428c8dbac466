//! Builds the part of `docs/openapi.json` that describes `/services`, the service registry.
//!
//! An *instance* is one copy of a service on one board.

use serde_json::{Value, json};

use super::operation::Operation;
use crate::project::openapi::builders::{
    Annotate as _, JSON, array_of, boolean, header_parameter, integer, map_of, object,
    path_parameter, query_flag, query_parameter, schema_ref, string, string_enum,
};

pub(super) fn add_paths(paths: &mut Value) {
    paths["/services"] = json!({"get": list_services()});
    paths["/services/{name}"] = json!({
        "parameters": [service_name()],
        "get": list_instances(),
        "put": register(),
        "delete": remove(),
    });
    paths["/services/{name}/pass"] = json!({"parameters": [service_name()], "put": report_pass()});
    paths["/services/{name}/fail"] = json!({"parameters": [service_name()], "put": report_fail()});
}

// Operations.

fn list_services() -> Value {
    Operation::new("Services_List", "Lists all services")
        .parameters([tag_filter(), health_filter()])
        .returns_json(map_of(instances_schema()).doc("The services by lower-case name."))
        .build()
}

fn list_instances() -> Value {
    Operation::new("Services_Get", "Lists the instances of a service")
        .parameters([tag_filter(), health_filter()])
        .returns_json(instances_schema())
        .build()
}

fn register() -> Value {
    // Every field of the body can also be a query parameter.
    let mut parameters = Vec::new();
    for (name, field) in service_definition_schema()["properties"].as_object().unwrap() {
        let description = field["description"].as_str().unwrap();
        let schema = match field["type"].as_str() {
            Some("integer") => integer(),
            Some("boolean") => boolean(),
            _ => string(),
        };
        parameters.push(query_parameter(name, schema).doc(description));
    }

    let body_description = "Each setting may be in the body or in the query. The body may also be a \
        form, such as `port=8080&check=/health`. In a form or query, separate list items with \
        commas.";

    parameters.push(registrant());
    Operation::new("Services_Register", "Registers a service on this board")
        .parameters(parameters)
        .request_body(body_description, JSON, schema_ref("ServiceDefinition"))
        .returns_confirmation()
        .build()
}

fn registrant() -> Value {
    header_parameter("Solder-Registrant").doc(
        "A random text for each run of a program. With it, a removal of a temporary service does \
         not remove what a later run has registered.",
    )
}

fn remove() -> Value {
    let temporary = query_flag("temporary").doc("Removes the service only if it is temporary.");
    Operation::new("Services_Remove", "Removes a service from this board")
        .parameters([instance_id(), temporary, registrant()])
        .returns_confirmation()
        .build()
}

fn report_pass() -> Value {
    Operation::new("Services_Pass", "Reports that a service is healthy")
        .parameters([instance_id()])
        .returns_confirmation()
        .build()
}

fn report_fail() -> Value {
    Operation::new("Services_Fail", "Reports that a service is unhealthy")
        .parameters([instance_id()])
        .text_request_body("The reason.")
        .returns_confirmation()
        .build()
}

// Parameters.

pub(super) fn service_name() -> Value {
    path_parameter("name").doc("The service's name.")
}

fn instance_id() -> Value {
    query_parameter("id", string()).doc("The instance's ID. The default is the service's name.")
}

pub(super) fn tag_filter() -> Value {
    query_parameter("tag", array_of(string()))
        .doc("Lists only instances that have all of these tags, ignoring ASCII case.")
}

fn health_filter() -> Value {
    query_flag("healthy").doc("Lists only the instances that clients should use.")
}

// Schemas.

fn instances_schema() -> Value {
    map_of(schema_ref("ServiceInstance"))
        .doc("The instances by `BOARD`, or by `BOARD/ID` if they have their own ID.")
}

pub(super) fn service_definition_schema() -> Value {
    let properties = json!({
        "id": string()
            .doc("The instance's ID, unique on its board. The default is the service's name."),
        "port": integer().doc("The port that the service listens on."),
        "udp": boolean().doc("The service uses UDP."),
        "address": string()
            .doc("The IP address or host name, if the service runs on another machine."),
        "tags": array_of(string())
            .doc("Any text. A tag that is a valid DNS label is also a DNS name."),
        "weight": integer()
            .doc("How often DNS lists this instance first, relative to other instances. \
                With 0, the instance is a standby."),
        "meta": map_of(string())
            .doc("Key-value pairs for the service's clients. In a form or query, write \
                `KEY=VALUE`."),
        "check": string().doc("The health check: an HTTP path or URL, `tcp`, `HOST:PORT`, `dns`, \
            `dns:NAME`, `unit:NAME`, `heartbeat` or `off`."),
        "interval": string().doc("The time between checks, such as `10s`."),
        "timeout": string().doc("The time limit for one check."),
        "failures": integer()
            .doc("The number of consecutive failed checks that makes the service unhealthy."),
        "temporary": boolean()
            .doc("The board does not save the service, as with `solder service run`. It removes \
                the service when a heartbeat is overdue."),
    });
    object(properties)
}

pub(super) fn service_instance_schema() -> Value {
    let check = json!({
        "id": string(),
        "name": string(),
        "notes": string(),
        "kind": string(),
        "status": string_enum(&["passing", "warning", "critical"]),
        "output": string(),
    });
    let consul = json!({
        "warning_weight": integer(),
        "enables_tag_override": boolean(),
        "tagged_addresses": map_of(object(json!({"Address": string(), "Port": integer()}))),
    });
    let properties = json!({
        "addresses": array_of(string())
            .doc("The IP addresses, starting with the one that most machines can reach."),
        "port": integer().doc("0 means no port."),
        "udp": boolean(),
        "healthy": boolean(),
        "tags": array_of(string()),
        "weight": integer().doc("Absent if it is 1."),
        "meta": map_of(string()),
        "error": string().doc("Why the instance is unhealthy."),
        "since": string().doc("When the instance became unhealthy, in UTC."),
        "web": boolean().doc("The instance has an HTTP check, so a browser can open it."),
        "name": string().doc("The service's name as it was typed, if it has upper-case letters."),
        // `/self` describes the local board. It has this field if the instance's ID is not the
        // service's name.
        "service": string().doc("The service's name. Only in `/self`, if the ID differs from it."),
        "host": string().doc("The address, if it was given as a host name."),
        "drained": string().doc("Present while the instance is drained. The reason may be empty."),
        "checks": array_of(object(check))
            .doc("Absent if `healthy` and `error` have the same facts."),
        "check": string().doc("The type of the only check, if `checks` and `web` are absent."),
        "singleton": boolean().doc("The instance is a singleton, and its board is the holder."),
        "consul": object(consul).doc("The settings that only Consul's API can set."),
    });
    object(properties).required(&["addresses", "port", "healthy"])
}
