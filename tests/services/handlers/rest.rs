//! Registering services at `/services`, and reading this board's settings at `/self`.
//!
//! The fixture's server is a single board. The board checks the health of each service that is
//! registered with it, and publishes the result as a key below `services/`, which takes a moment. A
//! check connects to a TCP address, waits for the service's own reports (`heartbeat`), or is `off`.
//! Settings are the keys below `settings/all/` and `settings/BOARD/`. The expected messages are in
//! `services.golden`.

use std::net::TcpListener;

use serde_json::{Value, json};
use test_support::{assert_contains, golden, wait};

use crate::api::handlers::client::prefix_range;
use crate::api::handlers::fixture::ApiFixture;

#[derive(Clone, Copy, PartialEq)]
enum Health {
    Healthy,
    Unhealthy,
}

/// Waits until the only instance of a service is published with this health, and returns it.
fn wait_for_instance(server: &ApiFixture, service: &str, health: Health) -> Value {
    wait::until_ok(wait::TIMEOUT, || {
        let response = server.get(&format!("/services/{service}"));
        let instances: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match instances.as_object().and_then(|instances| instances.values().next()) {
            Some(instance) if instance["healthy"] == (health == Health::Healthy) => {
                Ok(instance.clone())
            }
            _ => Err(response.text().to_owned()),
        }
    })
}

#[test]
#[ignore = "slow"]
fn publishes_a_service_with_the_result_of_its_tcp_check() {
    let server = ApiFixture::start();
    // No other test listens on this address, so the port stays closed once the listener is dropped.
    let listener = TcpListener::bind("127.0.0.7:0").unwrap();
    let address = listener.local_addr().unwrap();
    let definition = json!({
        "port": address.port(), "check": address.to_string(), "tags": ["v2"], "interval": "1s", "failures": 1,
    });

    let response = server.send_ok("PUT", "/services/Web", definition.to_string());
    let board = server.send_ok("GET", "/self/board", "");
    golden::assert_message("registered", &response.replace(&board, "<board>"));
    let instance = wait_for_instance(&server, "web", Health::Healthy);
    assert_eq!(instance["port"], address.port());
    assert_eq!(instance["tags"], json!(["v2"]));

    // etcd clients see the instance as a key with a lease.
    let range = server.call("/v3/kv/range", prefix_range("services/"));
    assert!(range["kvs"][0]["lease"].is_string(), "{range}");

    drop(listener);
    let instance = wait_for_instance(&server, "web", Health::Unhealthy);
    // This word comes from the operating system's text for ECONNREFUSED.
    assert_contains(instance["error"].as_str().unwrap(), "refused");

    server.send_ok("DELETE", "/services/web", "");
    wait::until("the service is removed", || server.get("/services/web").status == 404);
    assert_eq!(server.get("/services").text(), "{}\n");
}

#[test]
fn a_service_with_a_heartbeat_check_reports_its_own_health() {
    let server = ApiFixture::start();
    server.send_ok("POST", "/services/job", "check=heartbeat&interval=1h");
    wait_for_instance(&server, "job", Health::Healthy);

    server.send_ok("PUT", "/services/job/fail", "no paper\n");
    assert_eq!(wait_for_instance(&server, "job", Health::Unhealthy)["error"], "no paper");

    server.send_ok("PUT", "/services/job/pass", "");
    wait_for_instance(&server, "job", Health::Healthy);
}

/// The board's next check would overwrite the reported health.
#[test]
fn rejects_health_reports_for_a_service_without_a_heartbeat_check() {
    let server = ApiFixture::start();
    server.send_ok("PUT", "/services/web", "check=off");

    for path in ["/services/web/pass", "/services/web/fail"] {
        let response = server.send("PUT", path, &[], "");
        assert_eq!(response.status, 400);
        golden::assert_message(path, response.text());
    }
}

#[test]
fn merges_the_definition_from_the_query_and_the_body() {
    let server = ApiFixture::start();

    server.send_ok("PUT", "/services/web?port=4711&check=off&tags=v2", "tags=blue&tags=new");

    let instance = wait_for_instance(&server, "web", Health::Healthy);
    assert_eq!(instance["port"], 4711);
    assert_eq!(instance["tags"], json!(["v2", "blue", "new"]));
    assert_eq!(server.get("/self/services/web/port").text(), "4711\n");
}

/// `solder service run` registers a temporary service, and removes it with `?temporary` when its
/// command exits. A permanent service of the same name must not be lost in that way.
#[test]
fn a_temporary_registration_cannot_replace_or_delete_a_permanent_service() {
    let server = ApiFixture::start();
    server.send_ok("PUT", "/services/web", "port=4711&check=off");

    let response =
        server.send("PUT", "/services/web", &[], "port=4712&check=heartbeat&temporary=true");
    assert_eq!(response.status, 400);
    golden::assert_message("replace", response.text());

    let response = server.send("DELETE", "/services/web?temporary", &[], "");
    assert_eq!(response.status, 400);
    golden::assert_message("delete", response.text());

    assert_eq!(wait_for_instance(&server, "web", Health::Healthy)["port"], 4711);
}

/// The method, path and body of a request, and the expected status.
const INVALID_REQUESTS: &[(&str, &str, &str, u16)] = &[
    ("PUT", "/services/a*b", "", 400),
    ("PUT", "/services/web", "a=%zz", 400),
    ("PUT", "/services/web", r#"{"port": null}"#, 400),
    ("GET", "/services?tag=%zz", "", 400),
    ("GET", "/prometheus/services?tags=a", "", 400),
    ("PUT", "/services/web/drain", "", 404),
    ("PUT", "/services/web/undrain?id=a", "", 404),
    ("PUT", "/drains/nowhere", "", 404),
    ("PUT", "/services/web", "prot=80", 400),
    ("PUT", "/services/web", "port=x", 400),
    // Only the board's config file may name a program to run.
    ("PUT", "/services/web", "check-command=/bin/true", 400),
    ("PUT", "/services/web", "{", 400),
    ("PUT", "/services/web", "port: 80", 400),
    ("PUT", "/services/web?port=80", "port=81", 400),
    ("PUT", "/services/web/fail?reason=x", "", 400),
    ("DELETE", "/services/web", "", 404),
    ("PUT", "/services/web/pass", "", 404),
    ("GET", "/services/web", "", 404),
    ("GET", "/services/web/pass", "", 405),
    ("PUT", "/services/web/other", "", 404),
    ("PUT", "/self", "", 405),
    ("GET", "/self/settings/none", "", 404),
    ("GET", "/self?wait=x", "", 400),
    ("GET", "/self?wait=-5", "", 400),
    ("GET", "/self?wait=9223372036854775807", "", 400),
];

#[test]
fn rejects_invalid_requests_with_an_explanation() {
    let server = ApiFixture::start();

    for &(method, path, body, status) in INVALID_REQUESTS {
        let response = server.send(method, path, &[], body);

        let request = format!("{method} {path} {body}");
        assert_eq!(response.status, status, "{request}: {}", response.text());
        golden::assert_message(&request, response.text());
    }
}

#[test]
fn settings_for_this_board_override_settings_for_all_boards() {
    let server = ApiFixture::start();
    let board = server.send_ok("GET", "/self/board", "");

    server.put("settings/all/log/level", "info");
    server.put("settings/all/interval", "30");
    server.put(&format!("settings/{board}/interval"), "5");
    server.put("settings/other/interval", "7");

    assert_eq!(server.get("/self/settings/interval").text(), "5");
    assert_eq!(server.get("/self/settings/log/level").text(), "info");
    let as_text = server.send("GET", "/self/settings", &["Accept: text/plain"], "");
    assert_eq!(as_text.text(), "interval=5\nlog/level=info\n");
    let as_json = server.get_json("/self");
    assert_eq!(as_json["board"], board);
    assert_eq!(as_json["settings"]["interval"], "5");
}

/// `?wait=REVISION` blocks until this board's data under `/self` has changed after that revision.
#[test]
fn wait_returns_after_a_change_that_affects_this_board() {
    let server = ApiFixture::start();
    server.put("settings/all/interval", "5");
    let revision = server.get_json("/self")["revision"].as_i64().unwrap();
    let path = format!("/self/settings/interval?wait={revision}");
    let mut poll = server.start_request("GET", &path, &[], "");

    // The first two puts concern another board. The third put ends the wait, although it changes a
    // different setting than the requested one.
    server.put("settings/other/interval", "8");
    server.put("services/web/other", "10.0.0.7:80");
    server.put("settings/all/unit", "s");
    assert_eq!(poll.receive().text(), "5");

    // A request that arrives after the change returns immediately.
    assert_eq!(server.get(&format!("/self/settings/unit?wait={revision}")).text(), "s");
    // So does a revision in the future, which a client may have from before a restore.
    assert_eq!(server.get("/self/settings/unit?wait=1000000").text(), "s");
}
