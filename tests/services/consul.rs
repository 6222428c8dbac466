//! Consul's service discovery API under `/v1`. A Consul *node* is a board.
//!
//! Each response has an index. A *blocking query* sends it back as `?index=N`, and the server then
//! waits until the result has changed. Some tests add an instance of a service directly, by writing
//! its address to the key `services/NAME/BOARD`.

use std::net::TcpListener;

use serde_json::{Value, json};
use solder_base::input::percent_encode;
use test_support::client::{b64, prefix_end};
use test_support::http::{Connection, Response};
use test_support::wait::{TIMEOUT, until};
use test_support::{Cluster, Server, golden, require};

pub(super) const REGISTER: &str = "/v1/agent/service/register";

/// The status of a failed member in Serf, the gossip protocol of Consul.
const SERF_FAILED: u64 = 4;

fn connect(server: &Server) -> Connection {
    Connection::open_with_timeout(server.address(), TIMEOUT).unwrap()
}

fn send(server: &Server, method: &str, path: &str, body: &str) -> Response {
    connect(server).send(method, path, &[], body.as_bytes())
}

#[track_caller]
pub(super) fn put(server: &Server, path: &str, body: &str) {
    let response = send(server, "PUT", path, body);
    assert_eq!(response.status, 200, "{path}: {}", response.text());
}

#[track_caller]
pub(super) fn get(server: &Server, path: &str) -> Value {
    send(server, "GET", path, "").ok_json()
}

fn consul_index(response: &Response) -> u64 {
    response.header("x-consul-index").unwrap().parse().unwrap()
}

/// Waits until the list at `path` has `count` items.
#[track_caller]
fn wait_for_count(server: &Server, path: &str, count: usize) {
    until(&format!("{path} has {count} items"), || {
        get(server, path).as_array().unwrap().len() == count
    });
}

/// Starts a blocking query. Returns its connection and the current index.
fn start_blocking_query(server: &Server, path: &str) -> (Connection, u64) {
    let mut connection = connect(server);
    let current = consul_index(&connection.send("GET", path, &[], b""));

    connection.request("GET", &format!("{path}?index={current}"), &[], b"");
    (connection, current)
}

#[test]
fn a_registered_service_is_checked_and_survives_a_restart() {
    require::solder();
    let mut server = Server::new().started();

    // Register a service with a TCP check. No other test listens at this address, so the port stays
    // closed once the listener is dropped.
    let listener = TcpListener::bind("127.0.0.85:0").unwrap();
    let check = json!({"TCP": listener.local_addr().unwrap(), "Interval": "1s"});
    let service = json!({"Name": "web", "ID": "Web:1", "Tags": ["A=b,c"], "Check": check});
    put(&server, REGISTER, &service.to_string());
    wait_for_count(&server, "/v1/health/service/web?passing", 1);

    // After the restart, the service is still registered, but its check fails.
    server.kill();
    drop(listener);
    server.start();

    wait_for_count(&server, "/v1/health/service/web?passing", 0);
    assert_eq!(get(&server, "/v1/agent/service/Web:1")["Tags"], json!(["A=b,c"]));
    assert_eq!(send(&server, "GET", "/v1/agent/health/service/name/web", "").status, 503);

    put(&server, "/v1/agent/service/deregister/Web:1", "");
    wait_for_count(&server, "/v1/catalog/service/web", 0);
}

#[test]
fn a_blocking_query_wakes_only_when_its_result_changes() {
    require::solder();
    let server = Server::new().started();
    put(&server, REGISTER, r#"{"Name": "job", "Check": {"TTL": "1h"}}"#);
    until("the check is published", || get(&server, "/v1/health/checks/job")[0]["Type"] == "ttl");
    let (mut names, _) = start_blocking_query(&server, "/v1/catalog/services");
    let (mut checks, first_index) = start_blocking_query(&server, "/v1/health/checks/job");

    // A passing check wakes the query for checks.
    put(&server, "/kv/unrelated", "1");
    // Consul names a service's check `service:ID`. A TTL check passes when a client reports that.
    put(&server, "/v1/agent/check/pass/service:job", "");
    let passed = checks.receive();
    assert_eq!(passed.ok_json()[0]["Status"], "passing");
    assert!(consul_index(&passed) > first_index);

    // The query for names has ignored both writes, and wakes only for a new service.
    put(&server, REGISTER, r#"{"Name": "web"}"#);
    assert_eq!(names.receive().ok_json(), json!({"job": [], "web": []}));

    // Without a change, a query times out and returns the same index.
    let expiring = format!("/v1/health/checks/job?index={}&wait=10ms", consul_index(&passed));
    assert_eq!(consul_index(&send(&server, "GET", &expiring, "")), consul_index(&passed));
}

#[test]
fn lists_a_passing_check_that_was_added_by_solders_own_command() {
    require::solder();
    let server = Server::new().started();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();

    for (name, check, kinds) in [
        ("web", listener.local_addr().unwrap().to_string(), vec!["tcp"]),
        ("job", "heartbeat".to_owned(), vec!["ttl"]),
        ("plain", "off".to_owned(), vec![]),
    ] {
        server.cli().ok(format!("service add {name} --check {check} --interval 1h"));
        wait_for_count(&server, &format!("/v1/health/service/{name}?passing"), 1);

        let checks = get(&server, &format!("/v1/health/checks/{name}"));
        assert_eq!(Vec::from_iter(checks.as_array().unwrap().iter().map(|it| &it["Type"])), kinds);
    }
}

/// Traefik reloads only if this list or the names of the services change.
#[test]
fn the_list_of_all_checks_changes_even_with_an_instance_that_has_no_check() {
    require::solder();
    let server = Server::new().started();
    put(&server, REGISTER, r#"{"Name": "web", "Port": 1}"#);

    for (path, body) in [
        (REGISTER, r#"{"Name": "web", "ID": "second", "Port": 2}"#),
        (REGISTER, r#"{"Name": "web", "ID": "second", "Port": 3}"#),
        ("/kv/services/web/nas", "192.0.2.7:80"),
        ("/v1/agent/service/deregister/web", ""),
    ] {
        let before = get(&server, "/v1/health/state/any");
        let (mut waiter, _) = start_blocking_query(&server, "/v1/health/state/any");
        put(&server, path, body);
        assert_ne!(waiter.receive().ok_json(), before, "{path} {body}");
    }
}

#[test]
fn removing_the_last_instance_raises_the_index() {
    require::solder();
    let server = Server::new().started();
    put(&server, "/kv/services/web/nas", "127.0.0.1:80");
    let (mut waiter, first_index) = start_blocking_query(&server, "/v1/catalog/service/web");

    assert_eq!(send(&server, "DELETE", "/kv/services/web/nas", "").status, 200);

    let response = waiter.receive();
    assert_eq!(response.ok_json(), json!([]));
    assert!(consul_index(&response) > first_index);
}

/// After a restore, a client may send an index that is newer than the store. It must not block.
#[test]
#[ignore = "slow"]
fn an_index_from_before_a_restore_does_not_hide_the_result() {
    require::solder();
    let server = Server::new().started();

    // A blocked query would wait for ten minutes, and exceed the timeout of the connection.
    assert_eq!(get(&server, "/v1/catalog/services?index=999999&wait=10m"), json!({}));
}

#[test]
fn a_long_result_is_complete() {
    require::solder();
    let server = Server::new().started();
    for number in 0..50 {
        put(&server, &format!("/kv/services/web/nas-{number}"), "127.0.0.1:80");
    }

    let response = send(&server, "GET", "/v1/health/service/web", "");

    assert_eq!(response.ok_json().as_array().map(Vec::len), Some(50));
    assert_eq!(get(&server, "/v1/catalog/node/nas-7")["Services"]["web"]["Port"], 80);
}

#[test]
#[ignore = "slow"]
fn an_offline_board_stays_listed_with_a_critical_check() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    put(cluster.server(2), REGISTER, r#"{"Name": "web", "Tags": ["v2"]}"#);
    wait_for_count(cluster.server(0), "/v1/health/service/web?passing", 1);
    // An offline instance stays listed only if its board has stored a key without a lease for it.
    // This call succeeds once that key exists.
    until("the instance is registered", || {
        let path = "/v1/agent/service/maintenance/web?enable=false";
        send(cluster.server(2), "PUT", path, "").status == 200
    });

    cluster.kill(2);

    let server = cluster.server(0);
    until("the instance is offline", || {
        let check = &get(server, "/v1/health/service/web?tag=v2")[0]["Checks"][0];
        check["CheckID"] == "serfHealth" && check["Status"] == "critical"
    });
    assert_eq!(get(server, "/v1/health/service/web?passing"), json!([]));
    until("the node is offline", || get(server, "/v1/health/node/m2")[0]["Status"] == "critical");
    until("the member has failed", || get(server, "/v1/agent/members")[2]["Status"] == SERF_FAILED);
    until("the leader is a peer", || {
        let leader = get(server, "/v1/status/leader");
        get(server, "/v1/status/peers").as_array().unwrap().contains(&leader)
    });
}

#[test]
#[ignore = "slow"]
fn a_user_reaches_only_the_services_that_its_role_covers() {
    require::solder();
    let server = Server::new().started();
    put(&server, REGISTER, r#"{"Name": "db", "ID": "db-1", "Check": {"TTL": "1h"}}"#);
    let header = format!("X-Consul-Token: {}", log_in_for_prefix(&server, b"services/web/"));

    let with_check = |fields: &str| {
        let target = r#""HTTP": "http://127.0.0.1:1/", "Interval": "1h""#;
        format!(r#"{{"Name": "web", "Check": {{{target}, {fields}}}}}"#)
    };

    // The user may use the service `web` (in any case). It may not touch `db`, take over its ID, or
    // use the calls that cover all services.
    for (method, path, body, status) in [
        ("PUT", REGISTER, r#"{"Name": "web"}"#, 200),
        ("GET", "/v1/health/service/Web", "", 200),
        ("GET", "/v1/agent/self", "", 200),
        ("PUT", REGISTER, r#"{"Name": "db"}"#, 403),
        ("PUT", REGISTER, r#"{"Name": "web", "ID": "db-1"}"#, 403),
        ("PUT", "/v1/agent/service/deregister/db-1", "", 403),
        ("PUT", "/v1/agent/service/maintenance/db-1?enable=true", "", 403),
        ("PUT", "/v1/agent/maintenance?enable=true", "", 403),
        ("PUT", "/v1/agent/check/pass/service:db-1", "", 403),
        ("PUT", "/v1/agent/check/register", r#"{"Name":"c","ServiceID":"db-1","TTL":"1h"}"#, 403),
        ("GET", "/v1/health/service/db", "", 403),
        ("GET", "/v1/health/state/any", "", 403),
        ("GET", "/v1/agent/service/db-1", "", 403),
        ("GET", "/v1/agent/checks", "", 403),
        // A check must not let the user give orders to other programs on the board.
        ("PUT", REGISTER, &with_check(r#""Method": "POST""#), 200),
        ("PUT", REGISTER, &with_check(r#""Method": "POST", "Body": "{}""#), 403),
        ("PUT", REGISTER, &with_check(r#""Method": "delete""#), 403),
    ] {
        let response = connect(&server).send(method, path, &[&header], body.as_bytes());
        assert_eq!(response.status, status, "{path} {body}: {}", response.text());
    }

    // Without the token, even this service is forbidden.
    assert_eq!(send(&server, "GET", "/v1/health/service/web", "").status, 403);
}

/// Enables authentication, and returns the token of a user who may use only the keys at `prefix`.
fn log_in_for_prefix(server: &Server, prefix: &[u8]) -> String {
    let mut client = server.client().with_timeout(TIMEOUT);
    let mut call = |path: &str, body| client.call(&format!("/v3/auth/{path}"), &body).expect(path);

    for name in ["root", "app"] {
        call("role/add", json!({"name": name}));
        call("user/add", json!({"name": name, "password": "secret"}));
        call("user/grant", json!({"user": name, "role": name}));
    }
    let permission =
        json!({"permType": "READWRITE", "key": b64(prefix), "range_end": b64(&prefix_end(prefix))});
    call("role/grant", json!({"name": "app", "perm": permission}));
    call("enable", json!({}));

    let login = call("authenticate", json!({"name": "app", "password": "secret"}));
    login["token"].as_str().unwrap().to_owned()
}

#[test]
fn unsupported_calls_are_not_implemented() {
    require::solder();
    let server = Server::new().started();

    for path in ["kv/a", "session/list", "acl/tokens", "health/connect/web", "catalog/register"] {
        let response = send(&server, "GET", &format!("/v1/{path}"), "");
        assert_eq!(response.status, 501, "{path}: {}", response.text());
    }
}

#[test]
fn rejects_invalid_and_unsupported_registrations() {
    require::solder();
    let server = Server::new().started();

    // A script check, a gRPC check, an HTTP check without a URL, an invalid duration, a service
    // mesh sidecar, and a port above 65535.
    for field in [
        r#""Check": {"Args": ["/bin/true"], "Interval": "1s"}"#,
        r#""Check": {"GRPC": "localhost:1", "Interval": "1s"}"#,
        r#""Check": {"HTTP": "heartbeat", "Interval": "1s"}"#,
        r#""Check": {"TTL": "soon"}"#,
        r#""Connect": {"SidecarService": {}}"#,
        r#""Port": 70000"#,
    ] {
        let response = send(&server, "PUT", REGISTER, &format!(r#"{{"Name": "web", {field}}}"#));
        assert_eq!(response.status, 400, "{field}");
        golden::assert_message(field, response.text());
    }
    assert_eq!(get(&server, "/v1/agent/services"), json!({}));
}

/// Returns a filter for each field below `selector`, which `value` satisfies.
fn filters_for(selector: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            let child = |name: &str| match selector {
                "" => name.to_owned(),
                _ if name.contains('.') => format!("{selector}[{name:?}]"),
                _ => format!("{selector}.{name}"),
            };
            fields.iter().flat_map(|(name, value)| filters_for(&child(name), value)).collect()
        }
        Value::Array(items) if !items.is_empty() => match &items[0] {
            Value::String(text) => vec![format!("{text:?} in {selector}")],
            item => filters_for(selector, item),
        },
        Value::Object(_) | Value::Array(_) => vec![format!("{selector} is empty")],
        _ => vec![format!("{selector} == {value}")],
    }
}

#[test]
fn a_filter_can_test_every_field_of_every_result() {
    require::solder();
    let server = Server::new().args("--name=hall").started();
    let address = json!({"Address": "192.0.2.7", "Port": 443});
    let service = json!({
        "Name": "web", "Tags": ["v2"], "Meta": {"room": "attic", "a.b": "c"},
        "TaggedAddresses": {"wan": address, "vpn.1": address}, "Check": {"TTL": "1h"},
    });
    put(&server, REGISTER, &service.to_string());

    // Each path is followed by the JSON pointer to its first row.
    for (path, row) in [
        ("catalog/nodes", "/0"),
        ("catalog/service/web", "/0"),
        ("catalog/node/hall", "/Services/web"),
        ("catalog/node-services/hall", "/Services/0"),
        ("health/service/web", "/0"),
        ("health/checks/web", "/0"),
        ("health/node/hall", "/0"),
        ("health/state/critical", "/0"),
        ("agent/services", "/web"),
        ("agent/checks", "/service:web"),
    ] {
        let first_row = |filter: &str| {
            let path = format!("/v1/{path}?filter={}", percent_encode(filter, b""));
            get(&server, &path).pointer(row).cloned()
        };

        let unfiltered = first_row("").unwrap();
        for filter in filters_for("", &unfiltered) {
            assert_eq!(first_row(&filter).as_ref(), Some(&unfiltered), "{path}: {filter}");
            let rejected = first_row(&format!("not {filter}"));
            assert_ne!(rejected.as_ref(), Some(&unfiltered), "{path}: {filter}");
        }
    }
}

#[test]
fn an_invalid_filter_is_an_error_even_if_the_result_is_empty() {
    require::solder();
    let server = Server::new().started();

    for (mistake, filter) in [
        ("unknown field", "Service.Prot == 80"),
        ("text for a number", "Service.Port == web"),
        ("text for a list", "Service.Tags == v2"),
        ("unsupported operator", "Service.ID matches `a.*`"),
        ("unclosed string", "Service.ID == \"ä"),
        ("unclosed parenthesis", "(Service.Port == 80"),
        ("missing operator", "Service.Port == 80 81"),
        // A filter may be nested 16 deep, and may have 64 comparisons.
        ("too deep", &"(".repeat(100)),
        ("too long", &["Service.Port == 80"; 65].join(" or ")),
    ] {
        let path = format!("/v1/health/service/web?filter={}", percent_encode(filter, b""));
        let response = send(&server, "GET", &path, "");
        assert_eq!(response.status, 400, "{filter}");
        golden::assert_message(mistake, response.text());
    }
}
