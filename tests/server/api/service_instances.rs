//! Several instances of a service: IDs, filters, drains, Prometheus targets and access rules.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::wait::until;

use super::permissions::{ask_with, secret};
use super::server::Server;

/// Sends a request that must succeed, and returns the response's body.
fn send(server: &Server, method: &str, path: &str, body: &str) -> String {
    let response = server.send(method, path, &[], body.as_bytes());
    assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
    response.text().to_owned()
}

fn get(server: &Server, path: &str) -> Value {
    serde_json::from_str(&send(server, "GET", path, "")).expect("JSON")
}

fn board_name(server: &Server) -> String {
    send(server, "GET", "/self/board", "")
}

/// Registers an instance without a check, and waits until it is published.
fn register(server: &Server, service: &str, id: &str, mut definition: Value) {
    definition["check"] = "off".into();
    send(server, "PUT", &format!("/services/{service}?id={id}"), &definition.to_string());
    until("the instance is published", || get(server, "/self/services")[id].is_object());
}

/// Registers `web` on port 81 and `web-2` on port 82.
fn register_two_instances(server: &Server) {
    register(server, "web", "web", json!({"port": 81, "tags": ["blue", "1.2.3"]}));
    register(server, "web", "web-2", json!({"port": 82, "tags": ["Blue"]}));
}

/// Returns the ports of the instances of `web` that match `query`.
fn ports(server: &Server, query: &str) -> Value {
    let instances = get(server, &format!("/services/web?{query}"));
    instances.as_object().expect("an object").values().map(|item| item["port"].clone()).collect()
}

/// Returns the overview's conditions whose codes begin with `prefix`, as `CODE SUBJECT: DETAILS`.
fn conditions(server: &Server, prefix: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for condition in get(server, "/page/overview")["conditions"].as_array().expect("a list") {
        let field = |name: &str| condition[name].as_str().expect("text");
        if field("code").starts_with(prefix) {
            lines.push(format!("{} {}: {}", field("code"), field("subject"), field("details")));
        }
    }
    lines
}

fn create_token(server: &Server, prefix: &str) -> String {
    let request = json!({"name": "app", "prefix": STANDARD.encode(prefix)});
    let (_, created) = server.post("/v3/cluster/access", &request.to_string());
    format!("app.{}", secret(&created))
}

#[test]
fn names_tags_and_metadata_keep_their_spelling_and_commas() {
    let server = Server::start();
    let tags = json!(["traefik.enable=true", "a,b", "Küche"]);
    let meta = json!({"base": "dc=home,dc=lan"});

    register(&server, "Node_Exporter", "a/b", json!({"port": 81, "tags": tags, "meta": meta}));

    let instance = get(&server, "/self/services/a%2Fb");
    assert_eq!(instance["service"], "Node_Exporter");
    assert_eq!(instance["tags"], tags);
    assert_eq!(instance["meta"], meta);

    let label = format!("{}/a/b", board_name(&server));
    assert_eq!(get(&server, "/services")["node_exporter"][label]["port"], 81);
}

#[test]
fn instances_are_filtered_by_tags_and_removed_by_id() {
    let server = Server::start();
    register_two_instances(&server);

    assert_eq!(ports(&server, "tag=BLUE"), json!([81, 82]));
    assert_eq!(ports(&server, "tag=blue&tag=1.2.3"), json!([81]));
    assert_eq!(ports(&server, "tag=green"), json!([]));
    assert_eq!(get(&server, "/services?tag=green"), json!({}));

    send(&server, "DELETE", "/services/web?id=web-2", "");
    until("only the default instance remains", || ports(&server, "") == json!([81]));
}

#[test]
fn drains_of_an_instance_and_its_board_are_independent_notices() {
    let server = Server::start();
    register_two_instances(&server);
    let board = board_name(&server);

    send(&server, "PUT", "/services/web/drain?id=web-2", "upgrade\n");
    assert_eq!(ports(&server, "healthy"), json!([81]));
    assert_eq!(
        get(&server, "/drains"),
        json!([{"board": board, "id": "web-2", "reason": "upgrade"}])
    );
    let notice = format!("service-drained web (web-2) on {board}: drained: upgrade");
    assert_eq!(conditions(&server, "service-"), [notice]);

    send(&server, "PUT", &format!("/drains/{board}"), "");
    assert_eq!(ports(&server, "healthy"), json!([]));
    let notice = format!("service-drained all services on {board}: drained");
    assert_eq!(conditions(&server, "service-"), [notice]);

    let response = send(&server, "DELETE", &format!("/drains/{board}"), "");
    assert!(response.contains("web-2 is still drained"), "{response}");
    until("the other instance is back", || ports(&server, "healthy") == json!([81]));

    send(&server, "PUT", "/services/web/undrain", "");
    until("both instances are back", || ports(&server, "healthy") == json!([81, 82]));
    assert_eq!(get(&server, "/drains"), json!([]));
}

#[test]
fn prometheus_keeps_unhealthy_targets_and_gets_valid_label_names() {
    let server = Server::start();
    let instance = json!({
        "addresses": ["::1"], "port": 81, "healthy": false, "tags": ["a", "b"], "meta": {"x.y": "1"},
    });
    send(&server, "PUT", "/kv/services/web/nas", &instance.to_string());
    send(&server, "PUT", "/kv/services/portless/nas", "127.0.0.1");

    let labels = json!({
        "__meta_solder_service": "web",
        "__meta_solder_id": "web",
        "__meta_solder_board": "nas",
        "__meta_solder_tags": ",a,b,",
        "__meta_solder_health": "unhealthy",
        "__meta_solder_meta_x_y": "1",
    });
    let expected = json!([{"targets": ["[::1]:81"], "labels": labels}]);
    assert_eq!(get(&server, "/prometheus/services"), expected);
    assert_eq!(get(&server, "/prometheus/services/web?tag=b"), expected);
    assert_eq!(get(&server, "/prometheus/services/web?tag=c"), json!([]));
    assert_eq!(get(&server, "/prometheus/services/unknown"), json!([]));
}

#[test]
fn a_singleton_is_down_until_its_holder_runs_it() {
    let server = Server::start();
    let board = board_name(&server);

    send(&server, "PUT", &format!("/kv/singleton/.boards/web.service/{board}"), "it failed");
    let problem =
        format!("singleton-down web.service: runs on no board. Last error on {board}: it failed");
    assert_eq!(conditions(&server, "singleton-"), [problem]);

    let holder = json!({"board": board, "is_running": true});
    send(&server, "PUT", "/kv/singleton/.holders/web.service", &holder.to_string());
    assert_eq!(conditions(&server, "singleton-"), [""; 0]);
    assert_eq!(get(&server, "/singletons")[0]["holder"], board);
}

#[test]
fn a_token_for_one_service_cannot_change_another_through_its_id() {
    let server = Server::secured();
    register_two_instances(&server);
    register(&server, "db", "db", json!({"port": 83}));
    let board = board_name(&server);
    let header = format!("Authorization: {}\r\n", create_token(&server, "services/web/"));

    for (method, path, body, expected) in [
        ("PUT", "/services/web/drain?id=web-2", "", 200),
        ("GET", "/prometheus/services/web", "", 200),
        ("PUT", "/services/web?id=db", "check=off", 403),
        ("PUT", "/services/web", "name=db&check=off", 400),
        ("DELETE", "/services/web?id=db", "", 404),
        ("PUT", "/services/web/fail?id=db", "", 404),
        ("PUT", "/services/web/drain?id=db", "", 404),
        ("PUT", &format!("/kv/services/web/{board}/db"), "127.0.0.1:84", 200),
        ("PUT", "/services/web/drain?id=db", "", 403),
        ("PUT", &format!("/drains/{board}"), "", 403),
    ] {
        let (status, response) = ask_with(&server, &header, method, path, body);
        assert_eq!(status, expected, "{method} {path}: {response}");
    }
    assert_eq!(get(&server, "/services/db?healthy")[board]["port"], 83);
}

#[test]
fn only_consul_routes_accept_a_token_where_consul_clients_send_it() {
    let server = Server::secured();
    let token = create_token(&server, "services/");
    let consul = "/v1/catalog/services";

    for (headers, path, expected) in [
        (format!("X-Consul-Token: {token}\r\n"), consul, 200),
        (format!("X-Consul-Token:\r\nAuthorization: Bearer {token}\r\n"), consul, 200),
        (String::new(), &format!("{consul}?token={token}"), 200),
        (String::new(), consul, 403),
        ("X-Consul-Token: wrong\r\n".to_owned(), consul, 403),
        (String::new(), &format!("/services?token={token}"), 401),
    ] {
        let (status, response) = ask_with(&server, &headers, "GET", path, "");
        assert_eq!(status, expected, "{headers}{path}: {response}");
    }
}
