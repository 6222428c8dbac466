//! Describes the monitoring routes that Solder shares with etcd: `/version`, `/metrics`, `/health`,
//! and the probes `/livez` and `/readyz`.
//!
//! This file has no tests. It builds a part of `docs/openapi.json`, the OpenAPI description of the
//! HTTP API, against which the tests' HTTP client checks responses. The last argument of a builder
//! such as `string` is the description, and `object` takes the required fields first.

use serde_json::{Value, json};

use super::operation;
use crate::api::openapi::builders::{
    JSON, TEXT, boolean, enumeration, list, object, parameter, query, response, string,
    text_response,
};
use crate::api::openapi::errors::text_errors;

pub(super) fn add_paths(paths: &mut Value) {
    paths["/version"] = version();
    paths["/metrics"] = metrics();
    paths["/health"] = health();

    add_probe(paths, "livez", "Checks that the process is working", &["serializable_read"]);
    let checks = ["data_corruption", "serializable_read", "linearizable_read", "non_learner"];
    add_probe(paths, "readyz", "Checks that the board can serve requests", &checks);
}

/// Describes a path that has only the method GET.
fn get_only(name: &str, summary: &str, parameters: Value, responses: Value) -> Value {
    let id = format!("Monitoring_{name}");
    let errors = text_errors(&[400, 401, 403, 429, 503]);
    json!({"get": operation(&id, summary, parameters, errors, responses)})
}

fn exclude(description: &str) -> Value {
    parameter("query", "exclude", list(string(""), ""), description)
}

fn version() -> Value {
    let versions = json!({
        "etcdserver": string("The etcd version whose API Solder implements."),
        "etcdcluster": string("etcd's cluster version, or `not_decided`."),
    });
    let mut success = response("Success.", JSON, object(&["etcdserver", "etcdcluster"], versions));
    success["headers"]["Solder-Version"] =
        json!({"description": "Solder's own version.", "required": true, "schema": string("")});
    get_only("Version", "Returns the versions", json!([]), json!({"200": success}))
}

fn metrics() -> Value {
    let success = text_response("The metrics in the Prometheus text format.");
    get_only("Metrics", "Returns the metrics", json!([]), json!({"200": success}))
}

fn health() -> Value {
    let properties = json!({"health": enumeration(&["true"], ""), "reason": string("")});
    let content = object(&["health", "reason"], properties);
    let body = json!({"type": "string", "contentMediaType": JSON, "contentSchema": content});
    let healthy = "The member is healthy. As in etcd, the body is JSON despite its content type.";
    let unhealthy = "The member is unhealthy. The body is JSON in which `health` is `\"false\"`, \
        unless there are too many connections.";
    let responses = json!({"200": response(healthy, TEXT, body), "503": text_response(unhealthy)});

    let serializable = "Checks only this member, so that no leader is needed.";
    let parameters = json!([
        parameter("query", "serializable", boolean(""), serializable),
        exclude("Alarms to ignore: `NOSPACE` or `CORRUPT`."),
    ]);
    get_only("Health", "Runs etcd's health check", parameters, responses)
}

/// Adds `/PROBE`, which runs all checks, and `/PROBE/CHECK` for each check.
fn add_probe(paths: &mut Value, probe: &str, summary: &str, checks: &[&str]) {
    let mut verbose = query("verbose", "If present, lists the checks even if all pass.");
    verbose["allowEmptyValue"] = true.into();
    let responses = json!({
        "200": text_response("`ok`."),
        "503": text_response("The results of the checks, with the reason for each failure."),
    });

    let parameters = json!([verbose, exclude("Checks to skip.")]);
    paths[format!("/{probe}")] = get_only(probe, summary, parameters, responses.clone());

    let summary = format!("Runs one check of `/{probe}`");
    for check in checks {
        let name = format!("{probe}_{check}");
        paths[format!("/{probe}/{check}")] =
            get_only(&name, &summary, json!([verbose]), responses.clone());
    }
}
