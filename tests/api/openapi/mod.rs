//! `docs/openapi.json` is current and complete, and the tests' HTTP client rejects responses that
//! contradict it.

mod document;
mod rest;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::{fs, thread};

use serde_json::Value;
use test_support::http::{Connection, Request, Stream};
use test_support::openapi::Operation;
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::{golden, openapi, skip};

use self::document::DOCUMENT;

#[test]
fn the_published_description_is_current() {
    let advice = "Run `UPDATE_GOLDENFILES=1 cargo test --test integration api::openapi`.";
    golden::assert_file("docs/openapi.json", &document::text(), advice);
}

/// The code of a file in `src/server/api`, without comments and unit tests.
fn source(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/server/api").join(file);
    let text =
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let code = text.lines().take_while(|line| *line != "#[cfg(test)]");
    code.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

fn string_literals(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).step_by(2)
}

fn described_paths() -> impl Iterator<Item = (&'static String, &'static Value)> {
    DOCUMENT["paths"].as_object().expect("an object").iter()
}

/// The router is a function and not a table, so this test reads the paths from its source. The web
/// UI's paths are private. The discovery service and `/v1` implement the protocols of etcd and
/// Consul, and have their own routers.
#[test]
fn every_public_route_is_described() {
    const NOT_DESCRIBED: [&str; 3] = ["/page", "/v1", "/v3beta/"];
    let routes = source("routes.rs");
    let literals =
        string_literals(&routes).filter(|text| text.starts_with('/') && !text.contains('{'));
    let paths: Vec<&str> = literals.filter(|path| !NOT_DESCRIBED.contains(path)).collect();
    assert!(
        paths.contains(&"/metrics") && paths.contains(&"/kv/"),
        "the paths have moved: {paths:?}"
    );
    for path in paths {
        let prefix = format!("{}/", path.trim_end_matches('/'));
        let is_described =
            described_paths().any(|(other, _)| other == path || other.starts_with(&prefix));
        assert!(is_described, "describe {path} in tests/support/openapi_rest.rs");
    }
    for line in routes.lines().filter(|line| line.trim_start().starts_with("ProbeCheck::")) {
        for check in string_literals(line) {
            assert!(
                Operation::find("GET", &format!("/readyz/{check}")).is_some(),
                "describe {check}"
            );
        }
    }
    for path in solder_server::api::paths() {
        assert!(Operation::find("POST", path).is_some(), "{path} is not described");
    }
}

#[test]
fn every_query_parameter_is_described() {
    let described = |prefix: &str, name: &str| {
        let items = described_paths().filter(|(path, _)| path.starts_with(prefix));
        let operations = items.flat_map(|(_, item)| item.as_object().expect("an object").values());
        let mut parameters =
            operations.filter_map(|operation| operation["parameters"].as_array()).flatten();
        parameters.any(|parameter| parameter["in"] == "query" && parameter["name"] == name)
    };
    for (prefix, file) in [
        ("/kv", "rest/keys.rs"),
        ("/services", "rest/services.rs"),
        ("/services", "rest/drains.rs"),
        ("/prometheus", "rest/prometheus.rs"),
        ("/self", "rest/self_info.rs"),
        ("/devices", "devices/rest.rs"),
    ] {
        let code = source(file);
        let lists = code.split("parse_strict(").skip(1).filter_map(|call| call.split(']').next());
        let names: Vec<&str> = lists.flat_map(string_literals).collect();
        assert!(!names.is_empty(), "the parameters of {file} have moved");
        for name in names {
            assert!(described(prefix, name), "describe the parameter {name} of {prefix}");
        }
    }
    // Only the config file can set `check-command`.
    for name in solder_edge::services::KEYS.into_iter().filter(|name| *name != "check-command") {
        assert!(described("/services", name), "describe the service setting {name}");
    }
}

#[test]
fn the_server_accepts_exactly_the_described_methods() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    // The calls come from the server's own table, and `/metrics` ignores the method.
    for (template, item) in
        described_paths().filter(|(path, _)| !path.starts_with("/v3/") && *path != "/metrics")
    {
        let path = template.replace(['{', '}'], "");
        for method in ["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH"] {
            let response =
                Connection::open(server.address()).unwrap().send(method, &path, &[], b"");
            let is_described = item.get(method.to_ascii_lowercase()).is_some();
            assert_eq!(
                response.status != 405,
                is_described,
                "{method} {path}: {}",
                response.status
            );
            assert_eq!(Operation::find(method, &path).is_some(), is_described, "{method} {path}");
            assert!(
                !openapi::is_from_etcd(&response.headers),
                "Solder's responses would not be checked"
            );
        }
    }
}

/// Runs a client against a server that sends one fixed response. Returns the client's panic
/// message, if any.
fn client_panic(head: &str, body: &str, client: impl FnOnce(Connection) + Send) -> Option<String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connection = Connection::open(listener.local_addr().unwrap()).unwrap();
    let (mut socket, _) = listener.accept().unwrap();
    thread::scope(|scope| {
        let client = scope.spawn(|| client(connection));
        BufReader::new(&socket)
            .lines()
            .map(Result::unwrap)
            .find(String::is_empty)
            .expect("a request");
        write!(socket, "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        client.join().err().map(|panic| *panic.downcast::<String>().expect("a message"))
    })
}

const JSON_OK: &str = "200 OK\r\nContent-Type: application/json";

#[test]
fn the_client_rejects_responses_that_contradict_the_description() {
    if !openapi::is_enabled() {
        return skip::unsupported("responses are checked only for the binary that Cargo builds");
    }
    let json_error = "400 Bad Request\r\nContent-Type: application/json";
    let from_etcd =
        "200 OK\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\nContent-Type: application/json";
    let lines = "200 OK\r\nContent-Type: application/x-ndjson";
    let range = "POST /v3/kv/range";
    let cases = [
        (range, JSON_OK, r#"{"kvs":[{"key":"YQ==","version":"1"}],"count":"1"}"#, None),
        (
            range,
            JSON_OK,
            r#"{"kvs":[{"colour":"red"}]}"#,
            Some("body.kvs[0].colour is not described"),
        ),
        (range, JSON_OK, r#"{"count":1}"#, Some("body.count is 1")),
        (range, JSON_OK, r#"{"count":"many"}"#, Some("body.count is \"many\"")),
        (range, JSON_OK, r#"{"kvs":[{"key":"a b!"}]}"#, Some("body.kvs[0].key is")),
        (range, JSON_OK, "{", Some("not JSON")),
        (range, "418 Teapot", "", Some("status 418 is not described")),
        (range, "200 OK\r\nContent-Type: text/html", "", Some("text/html")),
        (range, json_error, r#"{"code":3,"message":"no key"}"#, None),
        (range, json_error, r#"{"message":"no key"}"#, Some("body.code is missing")),
        (range, from_etcd, r#"{"colour":"red"}"#, None),
        (
            "POST /v3/kv/txn",
            JSON_OK,
            r#"{"responses":[{"response_put":{},"response_txn":{}}]}"#,
            Some("too many"),
        ),
        (
            "POST /v3/maintenance/alarm",
            JSON_OK,
            r#"{"alarms":[{"alarm":"FIRE"}]}"#,
            Some("alarm is \"FIRE\""),
        ),
        ("PUT /kv/a/b", "200 OK", "", Some("lacks the header ETag")),
        (
            "GET /kv/?prefix",
            lines,
            "{\"key\":\"a\",\"rev\":1}\n{\"key\":\"b\"}\n",
            Some("body.rev is missing"),
        ),
        ("GET /devices/hall/lamp", JSON_OK, "{}", Some("body.kind is missing")),
        ("GET /services/web", JSON_OK, r#"{"hall":[]}"#, Some("body.hall is []")),
        ("GET /undescribed", "418 Teapot", "", None),
    ];
    for (request, head, body, expected) in cases {
        let (method, path) = request.split_once(' ').unwrap();
        let panic =
            client_panic(head, body, |mut client| drop(client.send(method, path, &[], b"")));
        match (&panic, expected) {
            (None, None) => {}
            (Some(message), Some(expected)) if message.contains(expected) => {}
            _ => panic!("{request} with {body}: expected {expected:?}, got {panic:?}"),
        }
    }

    let panic = client_panic(
        JSON_OK,
        "{\"result\":{\"created\":true}}\n{\"result\":{\"created\":1}}\n",
        |client| {
            let mut stream = Stream::open(client, &Request::post("/v3/watch", b"")).unwrap();
            while stream.message().unwrap().is_some() {}
        },
    );
    assert!(
        panic.as_ref().is_some_and(|message| message.contains("body.result.created is 1")),
        "{panic:?}"
    );
}
