//! A board's own outputs can be read and switched off while it has no free connection or cannot
//! read its store.

use solder_auth::AccessUrl;
use test_support::http::{Connection, Response};
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server, require};

use super::fixture::connections::{EVENT_STREAM, ExhaustedConnections, limit_connections};
use super::fixture::copying::CopyingBoard;
use super::fixture::{input_config, output_config, restart, start_cluster, wait_for_state};

fn config() -> String {
    let devices = [output_config("pump", 17), output_config("lamp", 18), input_config("button", 4)];
    format!("gpio = 'simulated'\n{}", devices.concat())
}

fn single_board() -> Server {
    Server::new().args("--name m0").config(&config())
}

fn http(server: &Server, method: &str, path: &str, headers: &[&str]) -> Response {
    Connection::open(server.address()).unwrap().send(method, path, headers, b"")
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")
}

fn post(path: &str, body: &str) -> String {
    let length = body.len();
    format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}")
}

#[track_caller]
fn assert_pump_obeys(cli: &Cli) {
    cli.ok("gpio set m0/pump on");
    assert_eq!(cli.ok("gpio get m0/pump"), "on\n");

    cli.ok("gpio set pump off");
    assert!(cli.ok("gpio why pump").starts_with("m0/pump is off"));
}

#[track_caller]
fn assert_essentials_work(server: &Server) {
    assert_pump_obeys(&server.cli());
    assert_eq!(server.cli().run("status -w json").json()["boards"][0]["name"], "m0");
    assert!(server.is_healthy());
}

#[test]
#[ignore = "slow"]
fn waiting_and_silent_clients_do_not_lock_out_short_requests() {
    require::solder();
    let mut server = single_board();
    limit_connections(&mut server);
    server.start();

    for request in [
        EVENT_STREAM,
        &get("/v1/health/service/web?index=999999&wait=2m"),
        &get("/self?wait"),
        &get("/devices?watch"),
        &get("/page/events"),
        &post("/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#),
        &post("/v3/lock/lock", r#"{"name":"YQ=="}"#),
        &get("/version"),
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        "GET /hea",
        "",
    ] {
        println!("the other clients send {request:?}");
        let _clients = ExhaustedConnections::with(&server, request);
        assert_essentials_work(&server);
        server.cli().ok("get devices/m0/pump");
    }
}

#[test]
#[ignore = "slow"]
fn slow_requests_do_not_lock_out_commands_or_the_status() {
    require::solder();
    let mut server = single_board();
    limit_connections(&mut server);
    server.start();
    let _watchers = ExhaustedConnections::with(&server, EVENT_STREAM);
    assert_eq!(http(&server, "GET", "/kv/a?watch", &[]).status, 503);

    for path in ["/v3/kv/put", "/devices/m0/lamp", "/health"] {
        let request = post(path, "body");
        let _clients = ExhaustedConnections::with(&server, request.trim_end_matches("body"));
        assert_essentials_work(&server);
    }
}

#[test]
#[ignore = "needs prlimit"]
fn clients_cannot_use_up_the_file_descriptors() {
    require::solder();
    require::programs(&["prlimit"]);
    let server = single_board().wrapper("prlimit --nofile=256").started();

    let _clients = [EVENT_STREAM; 2].map(|request| ExhaustedConnections::with(&server, request));
    assert_essentials_work(&server);
}

#[test]
#[ignore = "slow"]
fn a_board_that_copies_the_store_serves_its_own_outputs() {
    let mut cluster = start_cluster(3, &config());
    let cli = cluster.cli(0);
    cli.retry("gpio wire m0/button m0/pump --toggle");

    let copying = CopyingBoard::start(&mut cluster, 0);
    assert_pump_obeys(&cli);
    cli.ok("gpio set m0/pump M0/gpio18 off");
    assert_eq!(http(cluster.server(0), "GET", "/devices/m0/pump", &[]).status, 200);

    assert_eq!(http(cluster.server(0), "GET", "/health", &[]).status, 503);
    let status = cli.run("status -w json").stdout;
    assert!(status.contains("catching-up") && status.contains("status-incomplete"), "{status}");

    copying.restart(&mut cluster);
    assert_pump_obeys(&cli);

    drop(copying);
    cluster.wait_until_serving(0);
    wait_for_state(&cluster, "m0/pump", "off");
}

/// A cluster that was formed from a member list issues access tokens only if it serves HTTPS.
pub(super) fn serve_https(cluster: &mut Cluster, member: usize) {
    let urls = format!(
        "--listen-client-urls=http://{},https://{}",
        cluster.address(member),
        free_address()
    );
    cluster.configure(member, &cluster.all(), &[&urls, "--auto-tls"]);
    restart(cluster, member);
}

#[test]
#[ignore = "slow"]
fn access_rules_survive_a_restart_in_the_middle_of_a_copy() {
    let mut cluster = start_cluster(3, &config());
    let cli = cluster.cli(0);
    serve_https(&mut cluster, 0);
    let created = cli.json("access new guest --prefix devices/m0/lamp");
    let url = AccessUrl::parse(created["url"].as_str().unwrap()).unwrap();
    let token = format!("Authorization: Bearer {}", url.credential.to_token());
    cli.ok("user add root:secret");
    cli.ok("user grant-role root root");
    cli.ok("auth enable");
    // The WAL records that an entry is committed only together with a later entry.
    cli.ok("put later entry --user root:secret");

    let copying = CopyingBoard::start_as(&mut cluster, 0, &["--user=root:secret"]);
    copying.restart(&mut cluster);

    cli.fails("gpio set m0/pump off");
    cli.fails("gpio get m0/pump");
    cli.ok("gpio set m0/pump off --user root:secret");

    let as_guest = |method, path| http(cluster.server(0), method, path, &[&token]);
    assert_eq!(as_guest("PUT", "/devices/m0/lamp?command=off").status, 200);
    assert_eq!(as_guest("PUT", "/devices/m0/pump?command=off").status, 404);
    assert!(!as_guest("GET", "/devices?local").text().contains("pump"));
}
