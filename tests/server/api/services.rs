//! `/services` and `/self`.

use std::net::TcpListener;
use std::thread;

use serde_json::Value;
use test_support::http::Response;
use test_support::wait::{until, until_ok};

use super::server::{PATIENCE, Server};

fn get(server: &Server, path: &str) -> Response {
    server.send("GET", path, &[], b"")
}

/// The only instance of a service, once it is as wanted.
fn instance(server: &Server, service: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    until_ok(PATIENCE, || {
        let answer = get(server, &format!("/services/{service}"));
        let all: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let found = all.as_object().and_then(|all| all.values().next()).cloned();
        found.filter(&is_wanted).ok_or_else(|| answer.text().to_owned())
    })
}

#[test]
fn a_service_is_checked_and_published() {
    let server = Server::start();
    // No other test listens at this address, so the port stays closed afterwards.
    let listener = TcpListener::bind("127.0.0.7:0").expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    let described = format!(
        r#"{{"port": {port}, "check": "127.0.0.7:{port}", "tags": ["v2"], "interval": "1s", "failures": 1}}"#
    );
    let added = server.send("PUT", "/services/Web", &[], described.as_bytes());
    assert!(
        added.status == 200 && added.text().starts_with("web is registered on "),
        "{}",
        added.text()
    );
    let found = instance(&server, "web", |found| found["healthy"] == true);
    assert_eq!((&found["port"], &found["tags"][0]), (&port.into(), &"v2".into()));
    // Any client of etcd finds the same.
    let (_, keys) =
        server.post("/v3/kv/range", r#"{"key":"c2VydmljZXMv","range_end":"c2VydmljZXMw"}"#);
    assert!(keys["kvs"][0]["lease"].is_string(), "{keys}");
    drop(listener);
    let found = instance(&server, "web", |found| found["healthy"] == false);
    assert!(found["error"].as_str().is_some_and(|error| error.contains("refused")), "{found}");

    assert_eq!(server.send("DELETE", "/services/web", &[], b"").status, 200);
    until("the service is gone", || get(&server, "/services/web").status == 404);
    assert_eq!(get(&server, "/services").text(), "{}\n");
}

#[test]
fn a_service_can_say_how_it_is() {
    let server = Server::start();
    assert_eq!(
        server.send("POST", "/services/job", &[], b"check=heartbeat&interval=1h").status,
        200
    );
    instance(&server, "job", |found| found["healthy"] == true);
    assert_eq!(server.send("PUT", "/services/job/fail", &[], b"no paper\n").status, 200);
    let found = instance(&server, "job", |found| found["healthy"] == false);
    assert_eq!(found["error"], "no paper");
    assert_eq!(server.send("PUT", "/services/job/pass", &[], b"").status, 200);
    instance(&server, "job", |found| found["healthy"] == true);
    // What the board checks itself would be forgotten at the next check.
    assert_eq!(server.send("PUT", "/services/web", &[], b"check=off").status, 200);
    for said in ["pass", "fail"] {
        let answer = server.send("PUT", &format!("/services/web/{said}"), &[], b"");
        assert!(
            answer.status == 400 && answer.text().contains("this board checks web"),
            "{}",
            answer.text()
        );
    }
}

#[test]
fn a_description_may_be_in_the_query() {
    let server = Server::start();
    let path = "/services/web?port=4711&check=off&tags=v2";
    assert_eq!(server.send("PUT", path, &[], b"tags=blue&tags=new").status, 200);
    let found = instance(&server, "web", |found| found["healthy"] == true);
    assert_eq!(found["port"], 4711);
    assert_eq!(found["tags"], serde_json::json!(["v2", "blue", "new"]));
    assert_eq!(get(&server, "/self/services/web/port").text(), "4711\n");
}

#[test]
fn a_temporary_service_replaces_no_other() {
    let server = Server::start();
    assert_eq!(server.send("PUT", "/services/web", &[], b"port=4711&check=off").status, 200);
    let temporary =
        server.send("PUT", "/services/web", &[], b"port=4712&check=heartbeat&temporary=true");
    assert!(
        temporary.status == 400 && temporary.text().contains("already has a service web"),
        "{}",
        temporary.text()
    );
    let ended = server.send("DELETE", "/services/web?temporary", &[], b"");
    assert!(ended.status == 400 && ended.text().contains("is not temporary"), "{}", ended.text());
    assert_eq!(instance(&server, "web", |found| found["healthy"] == true)["port"], 4711);
}

#[test]
fn wrong_requests_say_what_is_wrong() {
    let server = Server::start();
    for (method, path, body, status, text) in [
        ("PUT", "/services/a*b", "", 400, "letters and digits"),
        ("PUT", "/services/web", "a=%zz", 400, "%-escape"),
        ("PUT", "/services/web", r#"{"port": null}"#, 400, "port"),
        ("GET", "/services?tag=%zz", "", 400, "%"),
        ("GET", "/prometheus/services?tags=a", "", 400, "unknown parameter"),
        ("PUT", "/services/web/drain", "", 404, "no service web"),
        ("PUT", "/services/web/undrain?id=a", "", 404, "no instance a of web"),
        ("PUT", "/drains/nowhere", "", 404, "nowhere"),
        ("PUT", "/services/web", "prot=80", 400, "unknown key"),
        ("PUT", "/services/web", "port=x", 400, "is not a whole number"),
        ("PUT", "/services/web", "check-command=/bin/true", 400, "config file"),
        ("PUT", "/services/web", "{", 400, "not a JSON object"),
        ("PUT", "/services/web", "port: 80", 400, "port=8080"),
        ("PUT", "/services/web?port=80", "port=81", 400, "port is given twice"),
        ("PUT", "/services/web/fail?reason=x", "", 400, "unknown parameter"),
        ("DELETE", "/services/web", "", 404, "no service web"),
        ("PUT", "/services/web/pass", "", 404, "no service web"),
        ("GET", "/services/web", "", 404, "no board serves web"),
        ("GET", "/services/web/pass", "", 405, ""),
        ("PUT", "/services/web/other", "", 404, "not found"),
        ("PUT", "/self", "", 405, ""),
        ("GET", "/self/settings/none", "", 404, "has no settings/none"),
        ("GET", "/self?wait=x", "", 400, "must be a revision"),
        ("GET", "/self?wait=-5", "", 400, "must be a revision"),
        ("GET", "/self?wait=9223372036854775807", "", 400, "must be a revision"),
    ] {
        let answer = server.send(method, path, &[], body.as_bytes());
        assert_eq!(answer.status, status, "{method} {path} {body}: {}", answer.text());
        assert!(answer.text().contains(text), "{method} {path} {body}: {}", answer.text());
    }
}

#[test]
fn a_program_asks_what_belongs_to_its_board() {
    let server = Server::start();
    let put = |key: &str, value: &str| {
        assert_eq!(server.send("PUT", &format!("/kv/{key}"), &[], value.as_bytes()).status, 200);
    };
    let board = get(&server, "/self/board").text().to_owned();
    put("settings/all/log/level", "info");
    put("settings/all/interval", "30");
    put(&format!("settings/{board}/interval"), "5");
    put("settings/other/interval", "7");
    assert_eq!(get(&server, "/self/settings/interval").text(), "5");
    assert_eq!(get(&server, "/self/settings/log/level").text(), "info");
    let lines = server.send("GET", "/self/settings", &["Accept: text/plain"], b"");
    assert_eq!(lines.text(), "interval=5\nlog/level=info\n");
    let all: Value = serde_json::from_slice(&get(&server, "/self").body).expect("JSON");
    assert_eq!((&all["board"], &all["settings"]["interval"]), (&board.into(), &"5".into()));

    // Nothing that came since is missed, and what belongs to others is no news.
    let revision = all["revision"].as_i64().expect("a number");
    thread::scope(|scope| {
        let waiting =
            scope.spawn(|| get(&server, &format!("/self/settings/interval?wait={revision}")));
        put("settings/other/interval", "8");
        put("services/web/other", "10.0.0.7:80");
        put("settings/all/unit", "s");
        assert_eq!(waiting.join().expect("no panic").text(), "5");
    });
    assert_eq!(get(&server, &format!("/self/settings/unit?wait={revision}")).text(), "s");
    // A revision of a store that was replaced meanwhile.
    assert_eq!(get(&server, "/self/settings/unit?wait=1000000").text(), "s");
}
