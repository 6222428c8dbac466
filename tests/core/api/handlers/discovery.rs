//! etcd's v2 discovery service, with which new members find each other.
//!
//! `/new?size=N` creates a token for a cluster of N members. Each member registers at `/TOKEN/ID`,
//! and long-polls `/TOKEN?wait=true` for the others. Every token has its own index, which starts at
//! 1 and increases with each registration.
//!
//! `ApiFixture` runs the server in the test's process. It keeps each token as ordinary keys below
//! `/_etcd/registry/TOKEN/`, which share one lease. A waiting poll is a watch on these keys.
//! `is_quiet` checks that no response arrives for 150 ms.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use solder_api::DiscoveryOptions;
use test_support::golden;
use test_support::http::Response;

use super::client::items;
use super::fixture::ApiFixture;

const FORM: &str = "Content-Type: application/x-www-form-urlencoded";

// The error codes of etcd's v2 API.
const KEY_NOT_FOUND: u64 = 100;
const KEY_EXISTS: u64 = 105;
const READ_ONLY: u64 = 107;
const INDEX_NOT_A_NUMBER: u64 = 203;
const INVALID_FIELD: u64 = 209;
const INVALID_FORM: u64 = 210;

fn server_with(discovery: DiscoveryOptions) -> ApiFixture {
    ApiFixture::with_options(solder_api::Options { discovery, ..solder_api::Options::default() })
}

/// Creates a token, and returns its path: `/TOKEN`.
fn new_token(server: &ApiFixture, size: u8) -> String {
    token_path(&server.get(&format!("/new?size={size}")))
}

#[track_caller]
fn token_path(response: &Response) -> String {
    assert_eq!(response.status, 200, "{}", response.text());
    assert_eq!(response.header("content-type"), Some("text/plain; charset=utf-8"));
    // The URL uses the `Host` header of the request.
    response.text().strip_prefix("http://localhost").unwrap().to_owned()
}

/// Registers a member with the value `mID=http://127.0.0.1:ID`, which is its name and peer URL.
fn register(server: &ApiFixture, token: &str, id: u32) -> Response {
    let form = format!("value=m{id}%3Dhttp%3A%2F%2F127.0.0.1%3A{id}");
    server.send("PUT", &format!("{token}/{id}?prevExist=false"), &[FORM], form)
}

/// Returns the node that `register` creates at this index.
fn member_node(token: &str, id: u32, index: u64) -> Value {
    json!({
        "key": format!("{token}/{id}"),
        "value": format!("m{id}=http://127.0.0.1:{id}"),
        "modifiedIndex": index,
        "createdIndex": index,
    })
}

fn poll_path(token: &str, index: u64) -> String {
    format!("{token}?recursive=true&wait=true&waitIndex={index}")
}

fn v2_body(response: &Response) -> Value {
    assert_eq!(response.header("content-type"), Some("application/json"));
    response.json()
}

#[track_caller]
fn assert_status_and_index(response: &Response, status: u16, index: u64) {
    assert_eq!(response.status, status, "{}", response.text());
    assert_eq!(response.header("x-etcd-index"), Some(&*index.to_string()));
}

/// Checks an error response, and returns its `cause` field.
#[track_caller]
fn assert_error(response: &Response, status: u16, code: u64) -> String {
    let body = v2_body(response);
    assert_eq!(response.status, status, "{body}");
    assert_eq!(body["errorCode"], code, "{body}");
    assert!(body["message"].is_string() && body["index"].is_u64(), "{body}");
    body["cause"].as_str().unwrap().to_owned()
}

/// Sends the requests of etcd's client in order. That client accepts exactly these responses.
#[test]
fn serves_the_requests_of_the_first_etcd_member() {
    let server = ApiFixture::start();
    let token = new_token(&server, 2);
    assert_eq!(token.len(), 1 + 32, "{token}");
    assert!(token[1..].chars().all(|digit| "0123456789abcdef".contains(digit)), "{token}");
    let query = "quorum=false&recursive=false&sorted=false";

    let size = server.get(&format!("{token}/_config/size?{query}"));
    assert_status_and_index(&size, 200, 1);
    let expected = r#"{"action":"get","node":{"key":"/TOKEN/_config/size","value":"2","modifiedIndex":1,"createdIndex":1}}"#;
    assert_eq!(size.text().trim_end(), expected.replace("/TOKEN", &token));

    let members = server.get(&format!("{token}?{query}"));
    assert_status_and_index(&members, 200, 1);
    let expected =
        r#"{"action":"get","node":{"key":"/TOKEN","dir":true,"modifiedIndex":1,"createdIndex":1}}"#;
    assert_eq!(members.text().trim_end(), expected.replace("/TOKEN", &token));

    let created = register(&server, &token, 7001);
    assert_status_and_index(&created, 201, 2);
    let expected = r#"{"action":"create","node":{"key":"/TOKEN/7001","value":"m7001=http://127.0.0.1:7001","modifiedIndex":2,"createdIndex":2}}"#;
    let expected = expected.replace("/TOKEN", &token);
    assert_eq!(created.text().trim_end(), expected);

    // The member waits for its own registration, which has already happened.
    let poll = server.get(&format!("{token}/7001?recursive=false&wait=true&waitIndex=2"));
    assert_eq!(poll.status, 200);
    assert_eq!(poll.text(), expected + "\n");
}

#[test]
fn lists_members_in_the_order_of_registration() {
    let server = ApiFixture::start();
    let token = new_token(&server, 2);
    assert_eq!(register(&server, &token, 7001).status, 201);
    assert_eq!(register(&server, &token, 7000).status, 201);
    let first = member_node(&token, 7001, 2);
    let second = member_node(&token, 7000, 3);

    for suffix in ["", "/", "?quorum=false&recursive=false&sorted=false"] {
        let members = server.get(&format!("{token}{suffix}"));
        assert_status_and_index(&members, 200, 3);
        assert_eq!(v2_body(&members)["node"]["nodes"], json!([first, second]));
    }
    assert_status_and_index(&server.send("HEAD", &token, &[], ""), 200, 3);

    let by_index = server.get(&poll_path(&token, 3));
    assert_eq!(v2_body(&by_index), json!({"action": "create", "node": second}));
    let by_id = server.get(&format!("{token}/7000"));
    assert_eq!(v2_body(&by_id), json!({"action": "get", "node": second}));
}

#[test]
fn the_cluster_size_is_1_to_9_and_defaults_to_3() {
    let server = ApiFixture::start();
    let size_of = |created: Response| {
        let size = server.get(&format!("{}/_config/size", token_path(&created)));
        v2_body(&size)["node"]["value"].take()
    };

    for (query, size) in
        [("", "3"), ("?size=", "3"), ("?size=1", "1"), ("?size=9", "9"), ("?size=09", "9")]
    {
        assert_eq!(size_of(server.get(&format!("/new{query}"))), size, "{query}");
    }
    assert_eq!(size_of(server.send("POST", "/new", &[FORM], "size=5")), "5");

    for invalid in ["0", "10", "-1", "x", "3.0", "%2B3", "99999999999999999999"] {
        let response = server.get(&format!("/new?size={invalid}"));
        assert_eq!(response.status, 400, "{invalid}");
        golden::assert_message(invalid, response.text());
    }
    assert_eq!(server.get("/new?sise=5").status, 400);
}

#[test]
fn new_rejects_other_methods_and_cross_site_requests() {
    let server = ApiFixture::start();

    for method in ["HEAD", "PUT", "DELETE"] {
        let response = server.send(method, "/new", &[], "");
        assert_eq!(response.status, 405, "{method}");
        assert_eq!(response.header("allow"), Some("GET, POST"));
    }

    assert_eq!(server.send("GET", "/new", &["Sec-Fetch-Site: cross-site"], "").status, 403);
    assert_eq!(server.send("GET", "/new", &["Sec-Fetch-Site: none"], "").status, 200);
}

const MEMBER_FORM: &str = "value=a%3Dhttp://b:1";

/// The method, path and body of a request, and the expected status and error code. `/TOKEN` stands
/// for a token that has the member 1, and `/UNKNOWN` for a token that does not exist.
const INVALID_REQUESTS: &[(&str, &str, &str, u16, u64)] = &[
    ("GET", "/UNKNOWN", "", 404, KEY_NOT_FOUND),
    ("GET", "/UNKNOWN/_config/size", "", 404, KEY_NOT_FOUND),
    ("GET", "/UNKNOWN?wait=true&waitIndex=2", "", 404, KEY_NOT_FOUND),
    ("PUT", "/UNKNOWN/1?prevExist=false", MEMBER_FORM, 404, KEY_NOT_FOUND),
    ("GET", "/TOKEN/2", "", 404, KEY_NOT_FOUND),
    ("GET", "/TOKEN/_config", "", 404, KEY_NOT_FOUND),
    ("GET", "/TOKEN/a/b", "", 404, KEY_NOT_FOUND),
    ("PUT", "/TOKEN/1?prevExist=false", MEMBER_FORM, 412, KEY_EXISTS),
    ("PUT", "/TOKEN/1", MEMBER_FORM, 412, KEY_EXISTS),
    ("PUT", "/TOKEN/1?prevExist=true", MEMBER_FORM, 400, INVALID_FIELD),
    ("PUT", "/TOKEN/2", "", 400, INVALID_FORM),
    ("PUT", "/TOKEN/2", "value=a%3Dhttp://b:1&ttl=5", 400, INVALID_FORM),
    ("PUT", "/TOKEN/2", "value=%zz", 400, INVALID_FORM),
    ("PUT", "/TOKEN/2", "value=a", 400, INVALID_FIELD),
    ("PUT", "/TOKEN/a%20b", MEMBER_FORM, 400, INVALID_FIELD),
    ("PUT", "/TOKEN", MEMBER_FORM, 403, READ_ONLY),
    ("PUT", "/TOKEN/_config/size", "value=5", 403, READ_ONLY),
    ("DELETE", "/TOKEN/1", "", 403, READ_ONLY),
    ("DELETE", "/TOKEN", "", 403, READ_ONLY),
    ("POST", "/TOKEN", "", 405, READ_ONLY),
    ("GET", "/TOKEN?wait=yes", "", 400, INVALID_FIELD),
    ("GET", "/TOKEN?wait=true&waitIndex=-1", "", 400, INDEX_NOT_A_NUMBER),
];

#[test]
fn rejects_invalid_requests_without_changing_the_token() {
    let server = ApiFixture::start();
    let token = new_token(&server, 1);
    assert_eq!(register(&server, &token, 1).status, 201);
    let unknown = format!("/{}", "0".repeat(32));

    for &(method, template, body, status, code) in INVALID_REQUESTS {
        let path = template.replace("/TOKEN", &token).replace("/UNKNOWN", &unknown);
        let response = server.send(method, &path, &[FORM], body);

        let cause = assert_error(&response, status, code).replace(&token, "/TOKEN");
        golden::assert_message(&format!("{method} {template} {body}"), &cause);
    }
    assert_eq!(server.send("POST", &token, &[FORM], "").header("allow"), Some("GET, HEAD, PUT"));
    // This form exceeds the size limit for a registration.
    let too_long = server.send("PUT", &format!("{token}/2"), &[FORM], "a".repeat(5000));
    assert_eq!(v2_body(&too_long)["errorCode"], INVALID_FORM);

    assert_status_and_index(&server.get(&token), 200, 2);
}

/// A surplus member may register, because its position in the list shows it that the cluster is
/// full. But a token must not grow without bound.
#[test]
fn limits_the_registrations_of_a_token() {
    let server = ApiFixture::start();
    let token = new_token(&server, 2);
    // A token accepts 16 registrations more than its size.
    for id in 1..=18 {
        assert_eq!(register(&server, &token, id).status, 201, "{id}");
    }

    let response = register(&server, &token, 19);

    golden::assert_message("cause", &assert_error(&response, 403, READ_ONLY));
    // The index is 1 plus the 18 accepted registrations.
    assert_status_and_index(&server.get(&token), 200, 19);
}

#[test]
fn polls_return_when_a_member_registers() {
    let server = ApiFixture::start();
    let token = new_token(&server, 3);
    assert_eq!(register(&server, &token, 1).status, 201);
    let paths = [
        poll_path(&token, 3),
        format!("{token}?wait=true"),
        format!("{token}/2?recursive=false&wait=true&waitIndex=3"),
    ];
    let mut polls = paths.map(|path| server.start_request("GET", &path, &[], ""));
    // The poll without an index would miss a member that registers before the poll has started.
    server.wait_for_watch_streams(3);

    // Other keys below the token's prefix are not registrations.
    for key in ["_config/note", "members/_config", "other"] {
        server.put(&format!("/_etcd/registry{token}/{key}"), "x=http://x");
    }
    for poll in &mut polls {
        assert!(poll.is_quiet());
    }

    assert_eq!(register(&server, &token, 2).status, 201);
    for poll in &mut polls {
        let response = poll.receive();
        assert_status_and_index(&response, 200, 3);
        assert_eq!(
            v2_body(&response),
            json!({"action": "create", "node": member_node(&token, 2, 3)})
        );
    }

    // The connection is still usable.
    assert_status_and_index(&polls[0].send("GET", &token, &[], b""), 200, 3);
}

#[test]
fn a_poll_times_out_with_an_empty_body() {
    let poll_timeout = Duration::from_millis(300);
    let server = server_with(DiscoveryOptions { poll_timeout, ..DiscoveryOptions::default() });
    let token = new_token(&server, 3);
    assert_eq!(register(&server, &token, 1).status, 201);

    for path in [poll_path(&token, 3), format!("{token}/1?wait=true&waitIndex=3")] {
        let start = Instant::now();
        let response = server.get(&path);

        assert!(start.elapsed() >= poll_timeout, "{path}: {:?}", start.elapsed());
        assert_status_and_index(&response, 200, 2);
        assert_eq!(response.text(), "");
    }
}

#[test]
fn a_poll_returns_an_empty_body_when_the_server_stops() {
    let server = ApiFixture::start();
    let token = new_token(&server, 3);
    let mut poll = server.start_request("GET", &poll_path(&token, 2), &[], "");
    server.wait_for_watch_streams(1);
    assert!(poll.is_quiet());

    server.signal_stop();

    let response = poll.receive();
    assert_eq!(response.status, 200);
    assert_eq!(response.text(), "");
}

#[test]
fn concurrent_registrations_get_consecutive_indexes() {
    let server = &ApiFixture::start();
    let token = &new_token(server, 9);

    let responses = thread::scope(|scope| {
        let mut threads = Vec::new();
        for id in 1..=9 {
            threads.push(scope.spawn(move || register(server, token, id)));
        }
        threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });

    let mut nodes_by_index = BTreeMap::new();
    for (id, response) in (1..).zip(responses) {
        assert_eq!(response.status, 201, "{}", response.text());
        let index = v2_body(&response)["node"]["createdIndex"].as_u64().unwrap();
        nodes_by_index.insert(index, member_node(token, id, index));
    }
    assert!(nodes_by_index.keys().copied().eq(2..=10), "{nodes_by_index:?}");

    // The list and the polls report the same order.
    let nodes: Vec<_> = nodes_by_index.values().collect();
    assert_eq!(v2_body(&server.get(token))["node"]["nodes"], json!(nodes));
    for (index, node) in nodes_by_index {
        assert_eq!(v2_body(&server.get(&poll_path(token, index)))["node"], node);
    }
}

#[test]
fn a_token_is_deleted_with_its_one_week_lease() {
    let server = ApiFixture::start();
    let token = new_token(&server, 3);
    assert_eq!(register(&server, &token, 1).status, 201);

    let [lease_id] = server.lease_ids()[..] else { panic!("expected exactly one lease") };
    let lease =
        server.call("/v3/lease/timetolive", json!({"ID": lease_id.to_string(), "keys": true}));
    assert_eq!(lease["grantedTTL"], (7 * 24 * 60 * 60).to_string());
    // The keys are the token's size, a marker that the server stores for each token, and the
    // member.
    assert_eq!(items(&lease["keys"]).len(), 3, "{lease}");

    let mut poll = server.start_request("GET", &poll_path(&token, 3), &[], "");
    assert!(poll.is_quiet());
    server.revoke_lease(lease_id);

    assert_eq!(assert_error(&poll.receive(), 404, KEY_NOT_FOUND), format!("{token}/_config/size"));
    assert_error(&server.get(&token), 404, KEY_NOT_FOUND);
    assert_error(&register(&server, &token, 2), 404, KEY_NOT_FOUND);
    assert_eq!(server.get("/kv/?prefix").text(), "", "keys were left behind");
}

#[test]
fn limits_the_number_of_tokens() {
    let server = server_with(DiscoveryOptions { tokens_max: 2, ..DiscoveryOptions::default() });
    let first = new_token(&server, 3);
    // Members do not count as tokens.
    assert_eq!(register(&server, &first, 1).status, 201);
    new_token(&server, 3);

    let response = server.get("/new");
    assert_eq!(response.status, 503);
    golden::assert_message("third token", response.text());
    let leases = server.lease_ids();
    assert_eq!(leases.len(), 2, "the rejected request leaked a lease");

    server.revoke_lease(leases[0]);
    new_token(&server, 3);
}

#[test]
fn a_standalone_discovery_service_does_not_expose_the_store() {
    let server = server_with(DiscoveryOptions { standalone: true, ..DiscoveryOptions::default() });
    let token = new_token(&server, 3);
    assert_eq!(register(&server, &token, 1).status, 201);

    for path in ["/health", "/version", "/metrics", "/readyz", &token] {
        assert_eq!(server.get(path).status, 200, "{path}");
    }
    for (method, path) in [
        ("POST", "/v3/kv/range"),
        ("POST", "/v3/kv/put"),
        ("POST", "/v3/watch"),
        ("POST", "/v3/maintenance/snapshot"),
        ("POST", "/v3beta/kv/range"),
        ("GET", "/kv/a"),
        ("PUT", "/kv/a"),
        ("GET", "/v3/"),
        ("GET", "/v3/kv/../kv/range"),
    ] {
        assert_eq!(server.send(method, path, &[], "{}").status, 404, "{method} {path}");
    }
}
