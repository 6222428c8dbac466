//! `catalog-bytes-max` limits the memory for a board's own instances, and for its catalog of all
//! instances in the cluster.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::{Connection, Response};
use test_support::require;
use test_support::server::Server;
use test_support::wait::until;

const SETTING: &str = "catalog-bytes-max";
const SMALL_BOARD: [&str; 3] = ["--name=hall", "--no-mdns", "--catalog-bytes-max=1MiB"];
const LARGE_BOARD: [&str; 3] = ["--name=hall", "--no-mdns", "--catalog-bytes-max=16MiB"];

/// A small board can run four instances with this many tags.
const MANY_TAGS: usize = 800;

fn send(server: &Server, method: &str, path: &str, body: &str) -> Response {
    Connection::open(server.address()).unwrap().send(method, path, &[], body.as_bytes())
}

fn register(server: &Server, definition: &Value) -> Response {
    send(server, "PUT", "/v1/agent/service/register", &definition.to_string())
}

fn tagged(name: &str, tags: usize) -> Value {
    json!({"Name": name, "Port": 80, "Tags": vec!["a"; tags]})
}

/// Registers instances until the budget rejects one, and returns how many were accepted.
fn fill(server: &Server, definition: impl Fn(usize) -> Value) -> usize {
    let mut responses = (0..200).map(|number| register(server, &definition(number))).enumerate();
    let (count, rejection) = responses.find(|(_, response)| response.status != 200).unwrap();
    assert_over_budget(&rejection);
    count
}

#[track_caller]
fn assert_over_budget(response: &Response) {
    assert!(response.status >= 400 && response.text().contains(SETTING), "{}", response.text());
}

fn running(server: &Server) -> Vec<String> {
    let response = send(server, "GET", "/v1/agent/services", "");
    let instances: Value = serde_json::from_slice(&response.body).unwrap();
    instances.as_object().unwrap().keys().cloned().collect()
}

fn restart(server: &mut Server, args: &[&str]) {
    server.kill();
    server.set_args(args);
    server.start();
}

#[test]
fn a_full_board_rejects_only_what_needs_more_memory() {
    require::solder();
    let mut server = Server::new().args(SMALL_BOARD).started();
    assert_eq!(fill(&server, |number| tagged(&format!("big{number}"), MANY_TAGS)), 4);
    fill(&server, |number| tagged(&format!("small{number}"), 0));

    // Everything that was accepted also fits after a restart.
    let accepted = running(&server);
    restart(&mut server, &SMALL_BOARD);
    assert_eq!(running(&server), accepted);
    assert_eq!(send(&server, "GET", "/services", "").status, 200);

    let check = json!({"Name": "x".repeat(500), "ServiceID": "small0", "TTL": "1m"}).to_string();
    assert_over_budget(&send(&server, "PUT", "/v1/agent/check/register", &check));
    assert!(server.cli().fails("service add web --port 80").contains(SETTING));
    let temporary = r#"{"port": 80, "check": "heartbeat", "temporary": true}"#;
    assert_over_budget(&send(&server, "PUT", "/services/web", temporary));

    assert_eq!(register(&server, &tagged("big0", MANY_TAGS)).status, 200);
    assert_eq!(register(&server, &tagged("big0", MANY_TAGS - 1)).status, 200);
    server.cli().ok("service remove big1");
    assert_eq!(register(&server, &tagged("other", MANY_TAGS)).status, 200);
}

#[test]
fn the_headers_of_checks_count() {
    require::solder();
    let server = Server::new().args(SMALL_BOARD).started();
    let url = format!("http://{}/version", server.address());
    let check = json!({"HTTP": url, "Interval": "1h", "Header": {"X-Key": ["x".repeat(4000)]}});

    let count =
        fill(&server, |number| json!({"Name": format!("web{number}"), "Checks": vec![&check; 8]}));

    assert!((2..=5).contains(&count), "{count}");
}

#[test]
fn a_smaller_budget_skips_the_largest_instances_and_loses_none() {
    require::solder();
    let mut server = Server::new().args(LARGE_BOARD).started();
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        assert_eq!(register(&server, &tagged(name, MANY_TAGS)).status, 200);
    }
    server.cli().ok("service add web --check off");

    restart(&mut server, &SMALL_BOARD);
    assert_eq!(running(&server), ["a", "b", "c", "d", "web"]);
    assert!(server.wait_for_condition("services-skipped").to_string().contains("e, f, g, h"));
    assert_over_budget(&register(&server, &tagged("new", 0)));
    assert_over_budget(&register(&server, &tagged("h", MANY_TAGS)));

    // A skipped instance can be removed, can shrink, and starts when memory becomes free.
    server.cli().ok("service remove E");
    assert_eq!(register(&server, &tagged("f", 1)).status, 200);
    server.cli().ok("service remove a");
    assert_eq!(running(&server), ["b", "c", "d", "f", "g", "web"]);

    restart(&mut server, &LARGE_BOARD);
    assert_eq!(running(&server), ["b", "c", "d", "f", "g", "h", "web"]);
    assert!(server.conditions("services-skipped").is_empty());
}

#[test]
fn a_config_file_over_the_budget_is_reported_and_stops_no_running_instance() {
    require::solder();
    let tags = json!(vec!["a"; MANY_TAGS]);
    let config = |names: &[&str]| {
        let tables = names.iter().map(|name| format!("[service.{name}]\ntags = {tags}"));
        format!("dns = 'off'\n{}", tables.collect::<Vec<_>>().join("\n"))
    };
    let server = Server::new().args(SMALL_BOARD).config(&config(&["b", "c", "d", "e"])).started();

    server.write_config(&config(&["a", "b", "c", "d", "e"]));
    server.signal(rustix::process::Signal::HUP);
    server.wait_for_log("but skipped 1");
    server.wait_for_condition("services-skipped");
    assert_eq!(running(&server), ["b", "c", "d", "e"]);
    assert!(server.cli().fails("service add a").contains("config file"));

    server.write_config(&config(&["a", "b"]));
    server.signal(rustix::process::Signal::HUP);
    until("nothing is skipped", || server.conditions("services-skipped").is_empty());
    assert_eq!(running(&server), ["a", "b"]);
}

#[test]
fn a_catalog_over_the_budget_rejects_full_lists_but_serves_single_services() {
    require::solder();
    let server = Server::new().args(SMALL_BOARD).started();
    assert_eq!(register(&server, &tagged("web", 1)).status, 200);

    let value = json!({"addresses": ["127.0.0.1"], "tags": vec!["a"; MANY_TAGS]}).to_string();
    let mut puts = Vec::new();
    for number in 0..20 {
        let key = b64(format!("services/job-{number}/nas").as_bytes());
        puts.push(json!({"request_put": {"key": key, "value": b64(value.as_bytes())}}));
    }
    server.client().call("/v3/kv/txn", &json!({"success": puts})).unwrap();

    for path in ["/services", "/v1/catalog/services", "/v1/health/state/any"] {
        assert_over_budget(&send(&server, "GET", path, ""));
    }
    server.wait_for_condition("catalog-too-large");

    assert!(send(&server, "GET", "/v1/health/service/job-9", "").text().contains("nas"));
    until("web is listed", || send(&server, "GET", "/self/services", "").text().contains("web"));
    server.cli().ok("service drain web");

    server.cli().ok("del --prefix services/job");
    until("all services are listed", || send(&server, "GET", "/services", "").status == 200);
    assert!(server.conditions("catalog-too-large").is_empty());
}
