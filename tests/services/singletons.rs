//! Listing, draining and removing singletons: systemd units that run on only one board at a time.
//! The tests write the keys that the singletons would write.

use serde_json::{Value, json};
use test_support::http::Connection;
use test_support::{Server, assert_contains, require, wait};

#[test]
fn a_singleton_is_listed_and_drained_before_its_board_has_published_its_name() {
    require::solder();
    // A new board publishes its name at its first Raft tick, which these flags delay.
    let server = Server::new()
        .args("--name=hall --heartbeat-interval=5000 --election-timeout=50000")
        .started();
    let mut connection = Connection::open(server.address()).unwrap();

    // This key means that the board `hall` can run the unit. Its value is the last error.
    let path = "/kv/singleton/.boards/web.service/hall";
    assert_eq!(connection.send("PUT", path, &[], b"it failed").status, 200);

    let response = connection.send("GET", "/singletons", &[], b"");
    let singletons: Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!(singletons[0]["boards"]["hall"], "it failed", "{singletons}");

    server.cli().ok("service drain web");
    assert_eq!(get(&server, "/singletons")[0]["drained"], json!(["hall"]));
}

#[test]
fn a_renamed_board_uses_its_new_name_before_it_has_published_it() {
    let mut server = start_standby();
    server.wait_for_log("the cluster now uses feature level");
    server.terminate();
    server.set_args(&["--name=porch", "--no-mdns"]);
    server.start();

    put(&server, "/kv/singleton/.boards/My_Web.service/porch", "");
    server.cli().ok("service drain my-web");

    assert_eq!(get(&server, "/singletons")[0]["drained"], json!(["porch"]));
    assert_contains(&server.cli().ok("member list"), "porch");
}

/// Starts the board `hall`, which can run `My_Web.service`.
fn start_standby() -> Server {
    require::solder();
    let server = Server::new().args("--name=hall --no-mdns").started();
    put(&server, "/kv/singleton/.boards/My_Web.service/hall", "");
    server
}

fn start_holder() -> Server {
    let server = start_standby();
    put(&server, "/kv/singleton/My_Web.service/1", "hall");
    report_holder(&server, "hall");

    let instance = json!({"addresses": ["127.0.0.53"], "port": 80, "singleton": true});
    put(&server, "/kv/services/my-web/hall/My_Web.singleton", &instance.to_string());
    server
}

fn report_holder(server: &Server, board: &str) {
    let holder = json!({"board": board, "is_running": true});
    put(server, "/kv/singleton/.holders/My_Web.service", &holder.to_string());
}

#[track_caller]
fn put(server: &Server, path: &str, body: &str) {
    let mut connection = Connection::open(server.address()).unwrap();
    assert_eq!(connection.send("PUT", path, &[], body.as_bytes()).status, 200);
}

fn get(server: &Server, path: &str) -> Value {
    let response = Connection::open(server.address()).unwrap().send("GET", path, &[], b"");
    serde_json::from_slice(&response.body).unwrap()
}

#[test]
fn a_standby_is_drained_and_undrained_by_any_of_its_names() {
    let server = start_standby();
    let drained = || get(&server, "/singletons")[0]["drained"].clone();

    for target in ["my-web", "My_Web", "My_Web.service", "--id=My_Web.singleton", "--board=hall"] {
        server.cli().ok(format!("service drain {target}"));
        assert_eq!(drained(), json!(["hall"]), "{target}");
        server.cli().ok(format!("service undrain {target}"));
        assert_eq!(drained(), Value::Null, "{target}");
    }

    put(&server, "/v1/agent/service/maintenance/My_Web.singleton?enable=true", "");
    assert_eq!(drained(), json!(["hall"]));
    put(&server, "/v1/agent/service/maintenance/My_Web.singleton?enable=false", "");
    assert_eq!(drained(), Value::Null);
}

#[test]
fn draining_a_standby_names_the_holder() {
    let server = start_standby();
    put(&server, "/kv/singleton/My_Web.service/1", "shed");
    report_holder(&server, "shed");

    let printed = server.cli().ok("service drain my-web");

    assert_contains(&printed, "the singleton My_Web stays on shed. hall is a standby");
}

#[test]
fn a_drained_holder_without_a_standby_keeps_serving() {
    let server = start_holder();
    let cli = server.cli();

    let report: Value = cli.ok("service drain my-web -w json").parse().unwrap();

    assert_eq!(report["confirmed"], false);
    assert_eq!(report["singletons"][0]["moved"], false);
    assert_contains(&cli.ok("service resolve my-web"), "127.0.0.53:80");
    assert_contains(&cli.ok("status"), "because no other board can take over");
}

#[test]
fn a_drain_waits_until_the_singleton_has_moved() {
    let server = start_holder();
    put(&server, "/kv/singleton/My_Web.service/2", "shed");

    let cli = server.cli();
    let draining = std::thread::spawn(move || cli.ok("service drain --board=hall"));
    wait::until_ok(wait::TIMEOUT, || {
        let state = get(&server, "/singletons");
        if state[0]["is_moving"] == true { Ok(()) } else { Err(state.to_string()) }
    });
    report_holder(&server, "shed");

    assert_contains(&draining.join().unwrap(), "the singleton My_Web now runs on shed");
}

#[test]
fn only_a_singleton_without_a_holder_is_removed() {
    let server = start_holder();
    let cli = server.cli();
    cli.ok("service drain my-web");
    assert_contains(&cli.ok("service remove my-web"), "is an active singleton");

    for prefix in ["services/", "singleton/.holders/", "singleton/My_Web.service/"] {
        cli.ok(format!("del --prefix {prefix}"));
    }
    cli.ok("service remove my-web");

    assert_eq!(get(&server, "/singletons"), json!([]));
    assert_eq!(get(&server, "/drains"), json!([]));
}
