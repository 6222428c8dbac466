//! How a board defines, checks and saves its services.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::{fs, thread};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::fault::Network;
use test_support::http::{Connection, Response};
use test_support::program::write_script;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::board::Board;

fn start(home: &Path, config: &str) -> Board {
    let file = home.join("solder.toml");
    fs::write(&file, config).unwrap();

    let flag = format!("--config-file={}", file.display());
    let mut server = Server::in_dir(home).args(["--name=hall", "--no-mdns", "--dns=off", &flag]);
    server.start();
    Board(server)
}

pub(super) fn reload(board: &Board, config: &str) {
    let reloads = || board.0.log().matches("reloaded the configuration").count();
    let before = reloads();

    fs::write(board.0.dir().join("solder.toml"), config).unwrap();
    board.0.signal(Signal::HUP);
    until("the reload has finished", || reloads() > before);
}

fn restart_with_saved(board: &mut Board, content: &[u8]) {
    board.0.kill();
    fs::write(board.0.data_dir().join("services.toml"), content).unwrap();
    board.0.start();
}

pub(super) fn send(board: &Board, method: &str, path: &str, body: &str) -> Response {
    Connection::open(board.0.address()).unwrap().send(method, path, &[], body.as_bytes())
}

#[track_caller]
pub(super) fn put(board: &Board, path: &str, body: &str) {
    let response = send(board, "PUT", path, body);
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Waits until the key `services/PATH` has a value that `is_wanted` accepts.
fn wait_for(board: &Board, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    until_ok(TIMEOUT, || {
        let response = send(board, "GET", &format!("/kv/services/{path}"), "");
        let value = serde_json::from_slice(&response.body).ok();
        value.filter(&is_wanted).ok_or_else(|| format!("{path}: {}", response.text()))
    })
}

fn wait_until_healthy(board: &Board, path: &str) -> Value {
    wait_for(board, path, |instance| instance["healthy"] == true)
}

pub(super) fn wait_for_error(board: &Board, path: &str, text: &str) -> Value {
    wait_for(board, path, |instance| instance["error"].as_str().unwrap_or("").contains(text))
}

/// Responds to HTTP requests with 200, until the test process exits.
fn serve_http(address: &str) {
    let listener = TcpListener::bind(address).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            if lines.any(|line| line.is_empty()) {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
            }
        }
    });
}

#[test]
fn a_path_is_checked_at_the_address_that_clients_get() {
    let Some(mut net) = Network::create(2) else { return };
    let home = TempDir::new().unwrap();
    let config = "
        [service]
        loopback = {port = 9000, check = '/health', interval = 1}
        lan = {port = 9001, check = '/health', interval = 1}
        nas = {address = '10.77.0.2', port = 9002, check = '/health'}
        dead-nas = {address = '10.77.0.2', port = 9000, check = '/health?key=secret'}";
    net.run_inside(1, || serve_http("10.77.0.2:9002"));

    let board = net.run_inside(0, || {
        serve_http("127.0.0.1:9000");
        serve_http("10.77.0.1:9001");
        let board = start(home.path(), config);

        wait_until_healthy(&board, "lan/hall");
        wait_until_healthy(&board, "nas/hall");
        wait_for_error(&board, "loopback/hall", "listens only on 127.0.0.1");
        wait_for_error(&board, "dead-nas/hall", "http://10.77.0.2:9000/health: ");
        board
    });

    // The checks follow the board to its new address.
    net.change_address(0, Ipv4Addr::new(10, 77, 0, 9));
    net.run_inside(0, || {
        serve_http("10.77.0.9:9000");
        assert_eq!(wait_until_healthy(&board, "loopback/hall")["addresses"][0], "10.77.0.9");
    });
}

#[test]
fn a_request_can_check_only_the_networks_that_the_config_file_allows() {
    let Some(net) = Network::create(2) else { return };
    let home = TempDir::new().unwrap();
    let container = net.run_inside(1, || TcpListener::bind("10.77.0.2:80").unwrap());
    container.set_nonblocking(true).unwrap();

    net.run_inside(0, || {
        let board = start(home.path(), "");
        for definition in [
            "check=http://10.77.0.2/",
            "check=[::ffff:10.77.0.2]:80",
            "address=10.77.0.2&port=80&check=/health",
            "address=10.77.0.255&check=dns",
        ] {
            let response = send(&board, "PUT", "/services/web", definition);
            assert_eq!(response.status, 400, "{definition}");
            assert!(response.text().contains("check-networks"), "{}", response.text());
        }

        // The board's own address is always allowed.
        serve_http("10.77.0.1:80");
        put(&board, "/services/own", "check=http://10.77.0.1/");
        wait_until_healthy(&board, "own/hall");

        // The default check is accepted, but does not connect.
        put(&board, "/services/web", "address=10.77.0.2&port=80&interval=1&failures=1");
        wait_for_error(&board, "web/hall", "check-networks");
        assert!(container.accept().is_err());

        reload(&board, "check-networks = ['10.77.0.0/24']");
        wait_until_healthy(&board, "web/hall");
        put(&board, "/services/explicit", "check=10.77.0.2:80");

        reload(&board, "check-networks = ['10.77.0.128/25']");
        wait_for_error(&board, "web/hall", "check-networks");
    });
}

#[test]
fn a_failed_program_shows_its_output_and_new_output_writes_nothing() {
    let home = TempDir::new().unwrap();
    let script = home.path().join("check");
    write_script(&script, "#!/bin/sh\necho >>$0.runs; echo DISK FULL $$; echo noise >&2; exit 2\n");
    let config = format!(
        "[service.disk]\ncheck-command = '{}'\ninterval = 1\ntimeout = 60",
        script.display()
    );
    let board = start(home.path(), &config);

    let first = wait_for_error(&board, "disk/hall", "DISK FULL");
    let runs = || fs::read(home.path().join("check.runs")).unwrap().len();
    let runs_before = runs();
    until("the program has run twice more", || runs() >= runs_before + 2);
    assert_eq!(wait_for_error(&board, "disk/hall", "DISK FULL")["error"], first["error"]);

    // The unit behind the command socket returns the same message.
    let flag = format!("--config-file={}", home.path().join("solder.toml").display());
    if cfg!(feature = "gpio") {
        let (_, response, _) = board.feed(&["run-device", "-", &flag], b"service/disk \n");
        assert!(response.starts_with("failed ") && response.contains("DISK FULL"), "{response}");
    }
}

#[test]
fn names_tags_and_metadata_survive_a_restart_and_a_reload_as_typed() {
    let home = TempDir::new().unwrap();
    let mut board = start(home.path(), "");
    let tags = json!(["1.2.3", "rule=Host(`a`,`b`)", "\"quoted\"", "Küche"]);
    let meta = json!({"base": "dc=home,dc=lan"});
    let definition = json!({"tags": tags, "meta": meta}).to_string();

    put(&board, "/services/Node_Exporter?id=saved", &definition);
    board.0.kill();
    board.0.start();
    let table = "[service.configured]\nname = 'Node_Exporter'\nmeta = {base = 'dc=home,dc=lan'}";
    reload(&board, &format!("{table}\ntags = {tags}"));

    for id in ["configured", "saved"] {
        let instance = wait_until_healthy(&board, &format!("node_exporter/hall/{id}"));
        assert_eq!(instance["name"], "Node_Exporter");
        assert_eq!(instance["tags"], tags);
        assert_eq!(instance["meta"], meta);
    }

    // The restored definition is the same, so registering it again does not write the file.
    let file = board.0.data_dir().join("services.toml");
    fs::remove_file(&file).unwrap();
    put(&board, "/services/Node_Exporter?id=saved", &definition);
    assert!(!file.exists());
}

#[test]
fn a_long_error_does_not_hide_a_large_instance() {
    let home = TempDir::new().unwrap();
    let board = start(home.path(), "");
    let definition = |bytes| format!("check=heartbeat&interval=1h&tags={}", "x".repeat(bytes));

    assert!(send(&board, "PUT", "/services/job", &definition(4000)).text().contains("too large"));

    put(&board, "/services/job", &definition(3400));
    put(&board, "/services/job/fail", &"€".repeat(5000));
    assert!(wait_for_error(&board, "job/hall", "€").to_string().len() <= 4096);
}

#[test]
fn a_missing_heartbeat_fails_the_service() {
    let home = TempDir::new().unwrap();
    let board = start(home.path(), "[service.job]\ncheck = 'heartbeat'\ninterval = 1");

    wait_for_error(&board, "job/hall", "no heartbeat for 2s");
}

#[test]
fn an_invalid_saved_service_is_kept_and_reported_while_the_others_run() {
    let home = TempDir::new().unwrap();
    let mut board = start(home.path(), "");
    let file = board.0.data_dir().join("services.toml");

    restart_with_saved(&mut board, b"format = 1\n[services.bad]\nport = 'x'\n[services.good]\n");
    wait_until_healthy(&board, "good/hall");
    put(&board, "/services/new", "");
    assert!(fs::read_to_string(&file).unwrap().contains("[services.bad]"));
    board.0.wait_for_condition("services-file-damaged");

    assert_eq!(send(&board, "DELETE", "/services/good?id=bad", "").status, 404);
    board.ok(&["service", "rm", "bad"]);
    assert!(!fs::read_to_string(&file).unwrap().contains("bad"));
    until("the condition ends", || board.0.conditions("services-file-damaged").is_empty());
}

#[test]
fn a_newer_file_is_never_replaced_and_a_damaged_file_is_backed_up() {
    let home = TempDir::new().unwrap();
    let mut board = start(home.path(), "");
    let data_dir = board.0.data_dir();

    let newer = b"format = 2\nservices = []\n";
    restart_with_saved(&mut board, newer);
    assert!(send(&board, "PUT", "/services/web", "").text().contains("newer version"));
    assert_eq!(send(&board, "PUT", "/services/web/pass", "").status, 404);
    put(&board, "/services/job", "temporary=true");
    assert_eq!(fs::read(data_dir.join("services.toml")).unwrap(), newer);

    let damaged = b"format = 1\n\xff";
    restart_with_saved(&mut board, damaged);
    board.0.wait_for_condition("services-missing");
    put(&board, "/services/web", "");
    assert_eq!(fs::read(data_dir.join("services.toml.damaged-1")).unwrap(), damaged);
}
