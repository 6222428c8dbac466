//! The OpenAPI description covers all of the server's routes, query parameters and methods.
//!
//! The router is a function and not a table, so two of these tests search its source code for
//! string literals.
//!
//! `DOCUMENT` is the generated description. `Operation::find` searches its published copy,
//! `docs/openapi.json`, against which the tests' HTTP client checks responses.

use std::fs;

use serde_json::{Map, Value};
use test_support::http::Connection;
use test_support::openapi::{self, Operation};
use test_support::{Server, repo_path, require};

use super::document::DOCUMENT;

/// The web UI's private routes, Consul's API, the 404 for etcd v2, and etcd's old prefix for `/v3/`.
const UNDESCRIBED_ROUTES: [&str; 5] = ["/page", "/page/past", "/v1", "/v2/keys", "/v3beta/"];

/// The files that map paths to handlers.
const ROUTERS: [&str; 3] =
    ["src/core/api/routes.rs", "src/devices/api/mod.rs", "src/services/api/mod.rs"];

/// Returns the code of a file, without comments and unit tests.
fn read_source(file: &str) -> String {
    let text = fs::read_to_string(repo_path(file)).expect(file);
    let lines = text.lines().take_while(|line| *line != "#[cfg(test)]");
    let code: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    code.join("\n")
}

/// Returns the text between each pair of double quotes.
fn string_literals(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).step_by(2)
}

fn described_paths() -> &'static Map<String, Value> {
    DOCUMENT["paths"].as_object().unwrap()
}

#[test]
fn every_public_route_is_described() {
    let source = ROUTERS.map(read_source).concat();
    let mut routes: Vec<&str> = string_literals(&source).collect();
    // Keep the literals that are paths, but not format strings.
    routes.retain(|text| text.starts_with('/') && !text.contains('{'));
    routes.retain(|route| !UNDESCRIBED_ROUTES.contains(route));
    for known in ["/metrics", "/kv/", "/devices", "/services"] {
        assert!(routes.contains(&known), "the route {known} has moved");
    }

    for route in routes {
        // A route such as `/kv/` is described as `/kv/{key}`.
        let prefix = format!("{}/", route.trim_end_matches('/'));
        let is_described =
            described_paths().keys().any(|path| path == route || path.starts_with(&prefix));
        assert!(is_described, "describe {route} in tests/project/openapi/rest");
    }
}

#[test]
fn every_readiness_check_is_described() {
    let source = read_source("src/core/api/routes.rs");

    for line in source.lines().filter(|line| line.trim_start().starts_with("ProbeCheck::")) {
        for check in string_literals(line) {
            let path = format!("/readyz/{check}");
            assert!(Operation::find("GET", &path).is_some(), "{path} is not described");
        }
    }
}

#[test]
fn every_v3_call_is_described() {
    for path in solder_api::paths() {
        assert!(Operation::find("POST", path).is_some(), "{path} is not described");
    }
}

/// Returns the query parameters that the description has for any path with this prefix.
fn described_parameters(prefix: &str) -> Vec<&'static str> {
    let mut names = Vec::new();
    for (path, operations) in described_paths() {
        if path.starts_with(prefix) {
            names.extend(operations.as_object().unwrap().values().flat_map(query_parameter_names));
        }
    }
    names
}

fn query_parameter_names(operation: &Value) -> Vec<&str> {
    let Some(parameters) = operation["parameters"].as_array() else { return Vec::new() };
    let in_query = parameters.iter().filter(|parameter| parameter["in"] == "query");
    in_query.map(|parameter| parameter["name"].as_str().unwrap()).collect()
}

/// Returns the names in all calls like `parse_strict(query, &["a", "b"])`.
fn accepted_parameters(source: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for arguments in source.split("parse_strict(").skip(1) {
        let up_to_list_end = arguments.split(']').next().unwrap();
        names.extend(string_literals(up_to_list_end));
    }
    names
}

#[test]
fn every_query_parameter_is_described() {
    for (prefix, file) in [
        ("/kv", "src/core/api/rest/keys.rs"),
        ("/services", "src/services/api/services.rs"),
        ("/services", "src/services/api/drains.rs"),
        ("/prometheus", "src/services/api/prometheus.rs"),
        ("/self", "src/services/api/self_info.rs"),
        ("/devices", "src/devices/api/routes/rest.rs"),
    ] {
        let source = read_source(file);
        let accepted = accepted_parameters(&source);
        assert!(!accepted.is_empty(), "the parameters of {file} have moved");

        let described = described_parameters(prefix);
        for name in accepted {
            assert!(described.contains(&name), "describe the parameter {name} of {prefix}");
        }
    }
}

#[test]
fn every_service_setting_is_described() {
    let described = described_parameters("/services");

    for name in solder_service_runtime::KEYS {
        // Only the config file can set `check-command`.
        assert!(name == "check-command" || described.contains(&name), "describe {name}");
    }
}

#[test]
fn the_server_accepts_exactly_the_described_methods() {
    require::solder();
    let server = Server::new().started();

    for (template, operations) in described_paths() {
        // The `/v3/` paths come from the server's own table, and `/metrics` ignores the method.
        if template.starts_with("/v3/") || template == "/metrics" {
            continue;
        }
        // A parameter's name serves as its value, so `/kv/{key}` becomes `/kv/key`. Any status
        // other than 405 (Method Not Allowed) means that the server accepts the method.
        let path = template.replace(['{', '}'], "");

        for method in ["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH"] {
            let is_described = operations.get(method.to_ascii_lowercase()).is_some();
            let response =
                Connection::open(server.address()).unwrap().send(method, &path, &[], b"");
            assert_eq!(
                response.status != 405,
                is_described,
                "{method} {path}: {}",
                response.status
            );

            // The tests' client must find the operation, and must not mistake Solder for etcd.
            // Otherwise it would not check the responses.
            assert_eq!(Operation::find(method, &path).is_some(), is_described, "{method} {path}");
            assert!(!openapi::is_from_etcd(&response.headers), "{method} {path}");
        }
    }
}
