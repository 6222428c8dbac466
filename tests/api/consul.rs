//! Consul's discovery API. `tests/clients/consul` compares the responses with those of Consul.

use std::net::TcpListener;

use serde_json::{Value, json};
use solder_base::input::percent_encode;
use test_support::client::{b64, prefix_end};
use test_support::cluster::Cluster;
use test_support::http::{Connection, Response};
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until};

const REGISTER: &str = "/v1/agent/service/register";

fn connect(server: &Server) -> Connection {
    Connection::open_with_timeout(server.address(), TIMEOUT).expect("a connection")
}

fn send(server: &Server, method: &str, path: &str, body: &str) -> Response {
    connect(server).send(method, path, &[], body.as_bytes())
}

#[track_caller]
fn put(server: &Server, path: &str, body: &str) {
    let response = send(server, "PUT", path, body);
    assert_eq!(response.status, 200, "{path}: {}", response.text());
}

#[track_caller]
fn get(server: &Server, path: &str) -> Value {
    parse(&send(server, "GET", path, ""))
}

#[track_caller]
fn parse(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.text());
    serde_json::from_slice(&response.body).expect("JSON")
}

fn index(response: &Response) -> u64 {
    response.header("x-consul-index").expect("an index").parse().expect("a number")
}

#[track_caller]
fn wait_for_rows(server: &Server, path: &str, count: usize) {
    until(&format!("{path} has {count} rows"), || {
        get(server, path).as_array().expect("a list").len() == count
    });
}

/// Starts a query that waits for the next change. Returns its connection and the current index.
fn start_waiting(server: &Server, path: &str) -> (Connection, u64) {
    let mut connection = connect(server);
    let current = index(&connection.send("GET", path, &[], b""));

    connection.request("GET", &format!("{path}?index={current}"), &[], b"");
    (connection, current)
}

#[test]
fn a_registered_service_is_checked_and_survives_a_restart() {
    if skip_on_etcd() {
        return;
    }
    let mut server = Server::new().started();
    // No other test listens at this address, so the port stays closed afterwards.
    let listener = TcpListener::bind("127.0.0.85:0").expect("a free port");
    let check = json!({"TCP": listener.local_addr().expect("bound"), "Interval": "1s"});
    let service = json!({"Name": "web", "ID": "Web:1", "Tags": ["A=b,c"], "Check": check});

    put(&server, REGISTER, &service.to_string());
    wait_for_rows(&server, "/v1/health/service/web?passing", 1);

    server.kill();
    drop(listener);
    server.start();

    wait_for_rows(&server, "/v1/health/service/web?passing", 0);
    assert_eq!(get(&server, "/v1/agent/service/Web:1")["Tags"], json!(["A=b,c"]));
    assert_eq!(send(&server, "GET", "/v1/agent/health/service/name/web", "").status, 503);

    put(&server, "/v1/agent/service/deregister/Web:1", "");
    wait_for_rows(&server, "/v1/catalog/service/web", 0);
}

#[test]
fn a_blocking_query_wakes_only_when_its_result_changes() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    put(&server, REGISTER, r#"{"Name": "job", "Check": {"TTL": "1h"}}"#);
    until("the check is published", || get(&server, "/v1/health/checks/job")[0]["Type"] == "ttl");
    let (mut names, _) = start_waiting(&server, "/v1/catalog/services");
    let (mut checks, first_index) = start_waiting(&server, "/v1/health/checks/job");

    put(&server, "/kv/unrelated", "1");
    put(&server, "/v1/agent/check/pass/service:job", "");
    let passed = checks.receive();
    assert_eq!(parse(&passed)[0]["Status"], "passing");
    assert!(index(&passed) > first_index);

    put(&server, REGISTER, r#"{"Name": "web"}"#);
    assert_eq!(parse(&names.receive()), json!({"job": [], "web": []}));

    let expiring = format!("/v1/health/checks/job?index={}&wait=10ms", index(&passed));
    assert_eq!(index(&send(&server, "GET", &expiring, "")), index(&passed));
}

#[test]
fn removing_the_last_instance_raises_the_index() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    put(&server, "/kv/services/web/nas", "127.0.0.1:80");
    let (mut waiter, first_index) = start_waiting(&server, "/v1/catalog/service/web");

    assert_eq!(send(&server, "DELETE", "/kv/services/web/nas", "").status, 200);

    let response = waiter.receive();
    assert_eq!(parse(&response), json!([]));
    assert!(index(&response) > first_index);
}

#[test]
fn an_index_from_before_a_restore_does_not_hide_the_result() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();

    assert_eq!(get(&server, "/v1/catalog/services?index=999999&wait=10m"), json!({}));
}

#[test]
fn a_large_result_is_sent_in_small_chunks() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    for number in 0..50 {
        put(&server, &format!("/kv/services/web/nas-{number}"), "127.0.0.1:80");
    }

    let response = send(&server, "GET", "/v1/health/service/web", "");

    assert_eq!(parse(&response).as_array().map(Vec::len), Some(50));
    assert!(response.chunks.len() > 1, "{:?}", response.chunks);
    assert!(response.chunks.iter().all(|&bytes| bytes < 8192), "{:?}", response.chunks);
    assert_eq!(get(&server, "/v1/catalog/node/nas-7")["Services"]["web"]["Port"], 80);
}

#[test]
fn an_offline_board_stays_listed_with_a_critical_check() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    put(cluster.server(2), REGISTER, r#"{"Name": "web", "Tags": ["v2"]}"#);
    wait_for_rows(cluster.server(0), "/v1/health/service/web?passing", 1);
    // This call succeeds only after the board has stored the key that outlasts its lease.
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
    until("the member has failed", || get(server, "/v1/agent/members")[2]["Status"] == 4);
    until("the leader is a peer", || {
        let leader = get(server, "/v1/status/leader");
        get(server, "/v1/status/peers").as_array().expect("a list").contains(&leader)
    });
}

#[test]
fn a_user_reaches_only_the_services_that_its_role_covers() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    put(&server, REGISTER, r#"{"Name": "db", "ID": "db-1", "Check": {"TTL": "1h"}}"#);
    let header = format!("X-Consul-Token: {}", log_in_for_prefix(&server, b"services/web/"));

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
    ] {
        let response = connect(&server).send(method, path, &[&header], body.as_bytes());
        assert_eq!(response.status, status, "{path} {body}: {}", response.text());
    }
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
    login["token"].as_str().expect("a token").to_owned()
}

#[test]
fn unsupported_calls_and_registrations_are_rejected_with_the_reason() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();

    for path in ["kv/a", "session/list", "acl/tokens", "health/connect/web", "catalog/register"] {
        let response = send(&server, "GET", &format!("/v1/{path}"), "");
        assert_eq!(response.status, 501, "{path}: {}", response.text());
    }

    for (field, reason) in [
        (r#""Check": {"Args": ["/bin/true"], "Interval": "1s"}"#, "check-command"),
        (r#""Check": {"GRPC": "localhost:1", "Interval": "1s"}"#, "HTTP, TCP and TTL"),
        (r#""Check": {"HTTP": "heartbeat", "Interval": "1s"}"#, "http://"),
        (r#""Check": {"TTL": "soon"}"#, "TTL must be a duration"),
        (r#""Connect": {"SidecarService": {}}"#, "Connect"),
        (r#""Port": 70000"#, "Port must be"),
    ] {
        let response = send(&server, "PUT", REGISTER, &format!(r#"{{"Name": "web", {field}}}"#));
        assert_eq!(response.status, 400, "{field}");
        assert!(response.text().contains(reason), "{field}: {}", response.text());
    }
    assert_eq!(get(&server, "/v1/agent/services"), json!({}));
}

#[test]
fn an_invalid_filter_is_an_error_even_if_the_result_is_empty() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();

    for (filter, reason) in [
        ("Service.Prot == 80", "no field Service.Prot"),
        ("Service.Port == web", "type of Service.Port"),
        ("Service.Tags == v2", "type of Service.Tags"),
        ("Service.ID matches `a.*`", "`matches`"),
        ("Service.ID == \"ä", "a complete string"),
        ("(Service.Port == 80", "expected )"),
        ("Service.Port == 80 81", "`and` or `or`"),
        (&"(".repeat(100), "levels of nesting"),
        (&["Service.Port == 80"; 65].join(" or "), "at most 64 tests"),
    ] {
        let path = format!("/v1/health/service/web?filter={}", percent_encode(filter, b""));
        let response = send(&server, "GET", &path, "");
        assert_eq!(response.status, 400, "{filter}");
        assert!(response.text().contains(reason), "{filter}: {}", response.text());
    }
}
