//! Builds the part of `docs/openapi.json` that describes the monitoring routes that Solder shares
//! with etcd: `/version`, `/debug/vars`, `/metrics`, `/health`, `/livez` and `/readyz`.

use serde_json::{Value, json};

use super::operation::Operation;
use crate::project::openapi::builders::{
    Annotate as _, JSON, TEXT, array_of, boolean, object, query_parameter, response, string,
    string_enum, text_response,
};
use crate::project::openapi::errors::text_errors;

/// A route that runs several health checks. Each check also has its own route below it.
struct Probe {
    name: &'static str,
    summary: &'static str,
    checks: &'static [&'static str],
}

const PROBES: [Probe; 2] = [
    Probe {
        name: "livez",
        summary: "Checks that the process is working",
        checks: &["serializable_read"],
    },
    Probe {
        name: "readyz",
        summary: "Checks that the board can serve requests",
        checks: &["data_corruption", "serializable_read", "linearizable_read", "non_learner"],
    },
];

/// The error statuses that a monitoring route can return.
const ERROR_STATUSES: [u16; 5] = [400, 401, 403, 429, 503];

pub(super) fn add_paths(paths: &mut Value) {
    paths["/version"] = json!({"get": get_version()});
    paths["/debug/vars"] = json!({"get": get_debug_vars()});
    paths["/metrics"] = json!({"get": get_metrics()});
    paths["/health"] = json!({"get": get_health()});
    for probe in PROBES {
        add_probe(paths, probe);
    }
}

fn monitoring_operation(name: &str, summary: &str) -> Operation {
    Operation::with_errors(&format!("Monitoring_{name}"), summary, text_errors(&ERROR_STATUSES))
}

fn get_version() -> Value {
    let properties = json!({
        "etcdserver": string().doc("The etcd version whose API Solder implements."),
        "etcdcluster": string().doc("etcd's cluster version, or `not_decided`."),
        "storage": string().doc("The etcd version whose data model the store has."),
    });
    let versions = object(properties).required(&["etcdserver", "etcdcluster"]);

    let mut success = response("Success.", JSON, versions);
    success["headers"]["Solder-Version"] =
        json!({"description": "Solder's own version.", "required": true, "schema": string()});

    monitoring_operation("Version", "Returns the versions").response(200, success).build()
}

fn get_debug_vars() -> Value {
    let properties = json!({"file_descriptor_limit": {"type": "integer"}});
    let variables = object(properties).required(&["file_descriptor_limit"]);

    monitoring_operation("DebugVars", "Returns the limit on open files")
        .response(200, response("Success.", JSON, variables))
        .build()
}

fn get_metrics() -> Value {
    monitoring_operation("Metrics", "Returns the metrics")
        .response(200, text_response("The metrics in the Prometheus text format."))
        .build()
}

fn get_health() -> Value {
    let serializable = query_parameter("serializable", boolean())
        .doc("Checks only this member, so that no leader is needed.");
    let exclude = query_parameter("exclude", array_of(string()))
        .doc("Alarms to ignore: `NOSPACE` or `CORRUPT`.");

    let properties = json!({"health": string_enum(&["true"]), "reason": string()});
    let result = object(properties).required(&["health", "reason"]);
    let json_as_text = json!({"type": "string", "contentMediaType": JSON, "contentSchema": result});

    let healthy = "The member is healthy. As in etcd, the body is JSON despite its content type.";
    let unhealthy = "The member is unhealthy. The body is JSON in which `health` is `\"false\"`, \
        unless there are too many connections.";

    monitoring_operation("Health", "Runs etcd's health check")
        .parameters([serializable, exclude])
        .response(200, response(healthy, TEXT, json_as_text))
        .response(503, text_response(unhealthy))
        .build()
}

fn add_probe(paths: &mut Value, Probe { name, summary, checks }: Probe) {
    let exclude = query_parameter("exclude", array_of(string())).doc("Checks to skip.");
    let all_checks = probe_operation(name, summary).parameters([verbose(), exclude]).build();
    paths[format!("/{name}")] = json!({"get": all_checks});

    for check in checks {
        let summary = format!("Runs one check of `/{name}`");
        let one_check =
            probe_operation(&format!("{name}_{check}"), &summary).parameters([verbose()]).build();
        paths[format!("/{name}/{check}")] = json!({"get": one_check});
    }
}

fn probe_operation(name: &str, summary: &str) -> Operation {
    let failure = "The results of the checks, with the reason for each failure.";
    monitoring_operation(name, summary)
        .response(200, text_response("`ok`."))
        .response(503, text_response(failure))
}

fn verbose() -> Value {
    query_parameter("verbose", string())
        .allow_empty()
        .doc("If present, lists the checks even if all pass.")
}
