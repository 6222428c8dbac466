//! Several instances of a service: IDs, filters, drains, Prometheus targets and permissions.
//!
//! Draining an instance or a board removes it from the healthy instances, without unregistering it.
//!
//! Solder has a registry of services. The fixture's server is a single board, which publishes each
//! instance that is registered with it as a key below `services/NAME/`. An instance's ID defaults
//! to the name of its service. `/self` describes this board. A condition is a problem or state that
//! `solder status` and the web UI report. Access tokens are credentials that can be limited to a
//! key prefix, and only HTTPS requires them.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::{assert_contains, golden, wait};

use crate::api::handlers::client::items;
use crate::api::handlers::fixture::ApiFixture;

fn board_name(server: &ApiFixture) -> String {
    server.send_ok("GET", "/self/board", "")
}

/// Registers an instance without a check, and waits until it is published.
fn register(server: &ApiFixture, service: &str, id: &str, mut definition: Value) {
    definition["check"] = "off".into();
    server.send_ok("PUT", &format!("/services/{service}?id={id}"), definition.to_string());
    wait::until("the instance is published", || server.get_json("/self/services")[id].is_object());
}

/// Registers `web` on port 81 and `web-2` on port 82.
fn register_two_instances(server: &ApiFixture) {
    register(server, "web", "web", json!({"port": 81, "tags": ["blue", "1.2.3"]}));
    register(server, "web", "web-2", json!({"port": 82, "tags": ["Blue"]}));
}

/// Returns the ports of the instances of `web` that match `query`.
fn ports(server: &ApiFixture, query: &str) -> Value {
    let instances = server.get_json(&format!("/services/web?{query}"));
    instances.as_object().unwrap().values().map(|item| item["port"].clone()).collect()
}

/// Returns the conditions in the web UI's overview whose codes start with `prefix`, one per line.
fn conditions(server: &ApiFixture, prefix: &str) -> String {
    let mut lines = String::new();
    for condition in items(&server.get_json("/page/overview")["conditions"]) {
        let field = |name: &str| condition[name].as_str().unwrap();
        if field("code").starts_with(prefix) {
            lines += &format!("{} {}: {}\n", field("code"), field("subject"), field("details"));
        }
    }
    lines.replace(&board_name(server), "<board>")
}

fn create_token(server: &ApiFixture, prefix: &str) -> String {
    server.create_access_token(json!({"name": "app", "prefix": b64(prefix.as_bytes())}))
}

#[test]
fn names_tags_and_metadata_keep_their_spelling_and_commas() {
    let server = ApiFixture::start();
    let tags = json!(["traefik.enable=true", "a,b", "Küche"]);
    let meta = json!({"base": "dc=home,dc=lan"});

    register(&server, "Node_Exporter", "a/b", json!({"port": 81, "tags": tags, "meta": meta}));

    let instance = server.get_json("/self/services/a%2Fb");
    assert_eq!(instance["service"], "Node_Exporter");
    assert_eq!(instance["tags"], tags);
    assert_eq!(instance["meta"], meta);

    let label = format!("{}/a/b", board_name(&server));
    // The list of all services has names in lower case, and labels an instance as `BOARD/ID`.
    assert_eq!(server.get_json("/services")["node_exporter"][label]["port"], 81);
}

#[test]
fn instances_are_filtered_by_tags_and_removed_by_id() {
    let server = ApiFixture::start();
    register_two_instances(&server);

    assert_eq!(ports(&server, "tag=BLUE"), json!([81, 82]));
    assert_eq!(ports(&server, "tag=blue&tag=1.2.3"), json!([81]));
    assert_eq!(ports(&server, "tag=green"), json!([]));
    assert_eq!(server.get_json("/services?tag=green"), json!({}));

    server.send_ok("DELETE", "/services/web?id=web-2", "");
    wait::until("only the default instance remains", || ports(&server, "") == json!([81]));
}

#[test]
fn an_instance_and_its_board_are_drained_independently() {
    let server = ApiFixture::start();
    register_two_instances(&server);
    let board = board_name(&server);

    server.send_ok("PUT", "/services/web/drain?id=web-2", "upgrade\n");
    assert_eq!(ports(&server, "healthy"), json!([81]));
    assert_eq!(
        server.get_json("/drains"),
        json!([{"board": board, "id": "web-2", "reason": "upgrade"}])
    );
    golden::assert_message("instance drained", &conditions(&server, "service-"));

    server.send_ok("PUT", &format!("/drains/{board}"), "");
    assert_eq!(ports(&server, "healthy"), json!([]));
    golden::assert_message("board drained", &conditions(&server, "service-"));

    let response = server.send_ok("DELETE", &format!("/drains/{board}"), "");
    golden::assert_message("board undrained", &response.replace(&board, "<board>"));
    wait::until("the other instance is back", || ports(&server, "healthy") == json!([81]));

    // Undraining the board has left `web-2` drained. Without an ID, this request undrains it too.
    server.send_ok("PUT", "/services/web/undrain", "");
    wait::until("both instances are back", || ports(&server, "healthy") == json!([81, 82]));
    assert_eq!(server.get_json("/drains"), json!([]));
}

#[test]
fn prometheus_keeps_unhealthy_targets_and_gets_valid_label_names() {
    let server = ApiFixture::start();
    let instance = json!({
        "addresses": ["::1"], "port": 81, "healthy": false, "tags": ["a", "b"], "meta": {"x.y": "1"},
    });
    // Writing these keys directly publishes two instances on a board named `nas`. Prometheus cannot
    // scrape the second instance, because it has no port.
    server.send_ok("PUT", "/kv/services/web/nas", instance.to_string());
    server.send_ok("PUT", "/kv/services/portless/nas", "127.0.0.1");

    let labels = json!({
        "__meta_solder_service": "web",
        "__meta_solder_id": "web",
        "__meta_solder_board": "nas",
        "__meta_solder_tags": ",a,b,",
        "__meta_solder_health": "unhealthy",
        "__meta_solder_meta_x_y": "1",
    });
    let expected = json!([{"targets": ["[::1]:81"], "labels": labels}]);
    assert_eq!(server.get_json("/prometheus/services"), expected);
    assert_eq!(server.get_json("/prometheus/services/web?tag=b"), expected);
    assert_eq!(server.get_json("/prometheus/services/web?tag=c"), json!([]));
    assert_eq!(server.get_json("/prometheus/services/unknown"), json!([]));
}

/// A singleton is a unit that runs on exactly one board, its holder. The test writes the keys that
/// the boards would publish.
#[test]
fn a_singleton_is_down_until_its_holder_runs_it() {
    let server = ApiFixture::start();
    let board = board_name(&server);

    // A key below `.boards/` says that a board can run this systemd unit, and holds its last error.
    server.send_ok("PUT", &format!("/kv/singleton/.boards/web.service/{board}"), "it failed");
    golden::assert_message("no holder", &conditions(&server, "singleton-"));

    let holder = json!({"board": board, "is_running": false});
    server.send_ok("PUT", "/kv/singleton/.holders/web.service", holder.to_string());
    assert_contains(&conditions(&server, "singleton-"), "singleton-down web.service");
    assert_eq!(server.get_json("/singletons")[0]["holder"], board);

    let holder = json!({"board": board, "is_running": true});
    server.send_ok("PUT", "/kv/singleton/.holders/web.service", holder.to_string());
    assert_eq!(conditions(&server, "singleton-"), "");
    assert_eq!(server.get_json("/singletons")[0]["holder"], board);
}

#[test]
fn a_token_for_one_service_cannot_change_another_through_its_id() {
    let server = ApiFixture::with_https();
    register_two_instances(&server);
    register(&server, "db", "db", json!({"port": 83}));
    let board = board_name(&server);
    let token = create_token(&server, "services/web/");

    for (method, path, body, expected) in [
        ("PUT", "/services/web/drain?id=web-2", "", 200),
        ("GET", "/prometheus/services/web", "", 200),
        // The ID `db` belongs to the service `db`, for which the token has no permission.
        ("PUT", "/services/web?id=db", "check=off", 403),
        ("PUT", "/services/web", "name=db&check=off", 400),
        ("DELETE", "/services/web?id=db", "", 404),
        ("PUT", "/services/web/fail?id=db", "", 404),
        ("PUT", "/services/web/drain?id=db", "", 404),
        // Publishing a fake instance of `web` with the ID `db` does not help either.
        ("PUT", &format!("/kv/services/web/{board}/db"), "127.0.0.1:84", 200),
        ("PUT", "/services/web/drain?id=db", "", 403),
        ("PUT", &format!("/drains/{board}"), "", 403),
    ] {
        let response = server.send_https_as(&token, method, path, body);
        assert_eq!(response.status, expected, "{method} {path}: {response:?}");
    }
    assert_eq!(server.get_json("/services/db?healthy")[board]["port"], 83);
}

#[test]
fn only_consul_routes_accept_a_token_where_consul_clients_send_it() {
    let server = ApiFixture::with_https();
    let token = create_token(&server, "services/");
    let status = |path: &str, headers: &[&str]| server.send_https("GET", path, headers, "").status;
    let consul = "/v1/catalog/services";

    assert_eq!(status(consul, &[&format!("X-Consul-Token: {token}")]), 200);
    assert_eq!(
        status(consul, &["X-Consul-Token:", &format!("Authorization: Bearer {token}")]),
        200
    );
    assert_eq!(status(&format!("{consul}?token={token}"), &[]), 200);
    // As in Consul, these routes use 403 for a missing or wrong token. Solder's own routes use 401.
    assert_eq!(status(consul, &[]), 403);
    assert_eq!(status(consul, &["X-Consul-Token: wrong"]), 403);

    assert_eq!(status("/services", &[&format!("Authorization: Bearer {token}")]), 200);
    assert_eq!(status("/services", &[&format!("X-Consul-Token: {token}")]), 401);
    assert_eq!(status(&format!("/services?token={token}"), &[]), 401);
}
