//! `solder service`, on a board that publishes no names: only tests with a network of their own do
//! that.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::Stdio;

use serde_json::{Value, json};
use test_support::server::{Server, free_address};
use test_support::wait::{until, until_ok};

use super::board::Board;
use super::lamp::PATIENCE;

fn board() -> Board {
    Board(Server::new().args(["--no-mdns"]).started())
}

/// Waits until a command ends as wanted, and returns its output.
fn wait_for_output(
    board: &Board,
    command: &[&str],
    is_wanted: impl Fn(i32, &str) -> bool,
) -> String {
    until_ok(PATIENCE, || match board.run(command) {
        (status, output, _) if is_wanted(status, &output) => Ok(output),
        other => Err((command, other)),
    })
}

#[test]
fn a_service_outlives_its_board() {
    let mut board = board();
    let listener = TcpListener::bind("0.0.0.0:0").expect("a free port");
    let port = listener.local_addr().expect("bound").port().to_string();
    let added =
        board.ok(&["service", "add", "web", "--port", &port, "--tag", "v2", "--tag", "blue"]);
    assert!(added.starts_with("web is served by ") && added.trim_end().ends_with(&port), "{added}");
    let place = board.ok(&["service", "resolve", "Web"]);
    assert!(place.ends_with(&format!(":{port}\n")), "{place}");
    board.0.kill();
    board.0.start();
    wait_for_output(&board, &["service", "resolve", "web"], |status, _| status == 0);
    let listed = board.ok(&["service", "list"]);
    let json = board.ok(&["service", "list", "-w", "json"]);
    let json: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["web"].as_object().map(serde_json::Map::len), Some(1), "{json}");
    assert!(
        listed.contains(" healthy")
            && listed.contains("v2,blue")
            && listed.contains(place.trim_end()),
        "{listed}"
    );

    let overview = board.ok(&["status"]);
    assert!(
        overview.starts_with("Healthy: 1 board")
            && overview.contains("\n1 service instance: good\n"),
        "{overview}"
    );
    let removed = board.ok(&["service", "rm", "web"]);
    assert!(removed.contains("web is no longer registered"), "{removed}");
    wait_for_output(&board, &["service", "resolve", "web"], |status, _| status != 0);
    let (status, _, errors) = board.run(&["service", "rm", "web"]);
    assert!(status != 0 && errors.contains("no service web"), "{errors}");
    board.0.kill();
    assert!(board.condition("server-down").is_some());
    let (_, down, _) = board.run(&["status", "-w", "json"]);
    let down: Value = serde_json::from_str(&down).expect("JSON");
    assert_eq!((&down["isHealthy"], &down["boards"]), (&json!(false), &json!([])), "{down}");
    assert!(board.refused(&["service", "add", "web"]).contains("`solder serve`"));
}

#[test]
fn the_status_tells_what_has_failed() {
    let board = board();
    let closed = free_address();
    board.run(&["service", "add", "web", "--port", &closed.port().to_string()]);
    until("the check fails", || {
        board.condition("service-down").is_some_and(|why| why.contains("refused"))
    });
    let (status, overview, _) = board.run(&["status"]);
    assert_eq!(status, 1, "{overview}");
    assert!(
        overview.contains("\n1 service instance: 1 down\n\nerror [service-down] web on "),
        "{overview}"
    );
    let (status, json, _) = board.run(&["status", "-w", "json"]);
    let json: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!((status, json["services"][0]["instance"]["healthy"].as_bool()), (1, Some(false)));
}

#[test]
fn a_command_is_a_service_as_long_as_it_runs() {
    let board = board();
    let mut running = board
        .command(&[
            "service",
            "run",
            "job",
            "--port",
            "4711",
            "--",
            "sh",
            "-c",
            "read line; exit 3",
        ])
        .stdin(std::process::Stdio::piped())
        .spawn()
        .expect("it starts");
    wait_for_output(&board, &["service", "resolve", "job"], |status, output| {
        status == 0 && output.ends_with(":4711\n")
    });
    drop(running.stdin.take());
    assert_eq!(running.wait().expect("it ends").code(), Some(3));
    wait_for_output(&board, &["service", "resolve", "job"], |status, _| status != 0);
}

#[test]
fn a_wrong_description_is_refused_before_the_command_starts() {
    let board = board();
    for (flags, expected) in [
        (["job", "--port", "99999"], "port: 99999 is too large"),
        (["my job", "--port", "80"], "not a valid name"),
        (["job", "--interval", "1m"], "Omit --interval"),
    ] {
        let command = [&["service", "run"][..], &flags, &["--", "echo", "started"]].concat();
        let (status, output, errors) = board.run(&command);
        assert!(
            status != 0 && output.is_empty() && errors.contains(expected),
            "{status} {output} {errors}"
        );
    }
}

#[test]
fn a_command_leaves_a_service_of_the_same_name() {
    let board = board();
    board.ok(&["service", "add", "web", "--port", "4711", "--check", "off"]);
    let mut running = board
        .command(&["service", "run", "web", "--port", "4712", "--", "cat"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut told = String::new();
    BufReader::new(running.stderr.take().expect("piped")).read_line(&mut told).expect("text");
    assert!(told.contains("already has a service web") && told.contains("keeps running"), "{told}");

    drop(running.stdin.take());
    running.wait().expect("it ends");
    assert!(board.ok(&["service", "resolve", "web"]).ends_with(":4711\n"));
}

#[test]
fn repeating_a_request_retries_a_failed_save() {
    let board = Board::new();
    let file = board.0.data_dir().join("services.toml");
    let is_saved = || std::fs::read_to_string(&file).expect("read the file").contains("web");
    let add = ["service", "add", "web", "--port=8080", "--check=off"];
    let remove = ["service", "remove", "web"];

    // A file cannot replace a directory.
    std::fs::create_dir(&file).expect("block the file");
    assert!(board.refused(&add).contains("services.toml"));
    assert!(board.refused(&add).contains("services.toml"));

    std::fs::remove_dir(&file).expect("unblock the file");
    board.ok(&add);
    assert!(is_saved());

    std::fs::remove_file(&file).expect("delete the file");
    std::fs::create_dir(&file).expect("block the file");
    assert!(board.refused(&remove).contains("services.toml"));

    // The service is no longer registered, but the file is written.
    std::fs::remove_dir(&file).expect("unblock the file");
    board.refused(&remove);
    assert!(!is_saved());
}

/// Adds an instance of `web` that needs no listener.
fn add_web(board: &Board, id: &str, flags: &[&str]) {
    board.ok(&[&["service", "add", "web", "--check=off", "--id", id], flags].concat());
}

/// Waits until `service resolve web` prints exactly these ports.
fn wait_for_ports(board: &Board, flags: &[&str], ports: &[&str]) {
    wait_for_output(board, &[&["service", "resolve", "web"], flags].concat(), |_, output| {
        output.lines().filter_map(|line| line.rsplit(':').next()).eq(ports.iter().copied())
    });
}

#[test]
fn names_tags_and_metadata_keep_what_was_typed() {
    let board = board();
    let tags = ["--tag=1.2.3", "--tag=entrypoints=web,secure", "--tag=V2,blue"];
    let meta = ["--meta=base=dc=home,dc=lan", "--meta=a=1,b=2"];
    board.ok(&[&["service", "add", "Node_Exporter"][..], &tags, &meta].concat());

    wait_for_output(&board, &["service", "list"], |_, output| output.contains("Node_Exporter"));
    let listing: Value =
        serde_json::from_str(&board.ok(&["service", "list", "-w", "json"])).expect("JSON");
    let instances = listing["node_exporter"].as_object().expect("instances");
    let instance = instances.values().next().expect("an instance");

    assert_eq!(instance["tags"], json!(["1.2.3", "entrypoints=web,secure", "V2", "blue"]));
    assert_eq!(instance["meta"], json!({"base": "dc=home,dc=lan", "a": "1", "b": "2"}));
}

#[test]
fn instances_on_one_board_are_selected_by_tag_and_id() {
    let board = board();
    add_web(&board, "web", &["--port=81", "--tag=blue"]);
    add_web(&board, "a/b & ü", &["--port=82", "--tag=blue", "--tag=v2"]);

    wait_for_ports(&board, &["--tag=BLUE"], &["81", "82"]);
    wait_for_ports(&board, &["--tag=blue", "--tag=v2"], &["82"]);
    assert!(board.refused(&["service", "resolve", "web", "--tag=v3"]).contains("with the tag v3"));

    board.ok(&["service", "remove", "web", "--id=a/b & ü"]);
    wait_for_ports(&board, &[], &["81"]);
}

#[test]
fn a_heartbeat_instance_reports_its_own_failure() {
    let board = board();
    board.ok(&["service", "add", "job", "--id=nightly", "--check=heartbeat", "--interval=1h"]);

    board.ok(&["service", "pass", "job", "--id=nightly"]);
    board.ok(&["service", "resolve", "job", "--wait=1m"]);

    board.ok(&["service", "fail", "job", "--id=nightly", "--reason=disk full"]);
    wait_for_output(&board, &["service", "list"], |_, output| output.contains("disk full"));
}

#[test]
fn resolve_waits_for_the_server_and_then_for_the_service() {
    let mut board = board();
    let (status, _, errors) = board.run(&["service", "resolve", "web", "--wait", "1s"]);
    assert!(status == 1 && errors.contains("timed out after 1s"), "{errors}");

    let (status, _, errors) = board.run(&["service", "resolve", "a b", "--wait"]);
    assert!(status == 128 && errors.contains("not a valid name"), "{errors}");

    board.0.kill();
    let mut resolve = board.command(&["service", "resolve", "web", "--wait=2m"]);
    let waiting = resolve.spawn().expect("the command starts");
    board.0.start();
    add_web(&board, "web", &["--port=81"]);

    let output = waiting.wait_with_output().expect("the command exits");
    assert!(output.status.success() && output.stdout.ends_with(b":81\n"), "{output:?}");
}

#[test]
fn drains_select_an_instance_a_service_or_a_board_and_survive_a_restart() {
    let mut board = Board(Server::new().args(["--no-mdns", "--name=hall"]).started());
    add_web(&board, "web", &["--port=81"]);
    add_web(&board, "web-2", &["--port=82"]);
    wait_for_ports(&board, &[], &["81", "82"]);

    let (status, _, errors) = board.run(&["service", "drain"]);
    assert!(status == 128 && errors.contains("--board"), "{errors}");
    assert!(board.refused(&["service", "drain", "wbe"]).contains("wbe"));
    assert!(board.refused(&["service", "drain", "--board=attic"]).contains("attic"));

    board.ok(&["service", "drain", "web-2", "--reason=new version"]);
    assert!(board.ok(&["service", "list"]).contains("drained: new version"));
    wait_for_output(&board, &["status"], |_, output| output.contains("instances: 1 drained\n"));

    board.0.kill();
    board.0.start();
    wait_for_ports(&board, &[], &["81"]);

    board.ok(&["service", "drain", "--board=hall"]);
    assert!(board.ok(&["service", "undrain", "web"]).contains("whole board is still drained"));
    assert!(board.refused(&["service", "resolve", "web"]).contains("is drained"));

    board.ok(&["service", "undrain", "--board=hall"]);
    wait_for_ports(&board, &[], &["81", "82"]);
}

#[test]
fn the_list_shows_a_singleton_that_runs_nowhere() {
    let board = Board(Server::new().args(["--no-mdns", "--name=hall"]).started());
    board.ok(&["put", "singleton/.boards/pihole.service/hall", "the check failed"]);

    wait_for_output(&board, &["service", "list", "pihole"], |_, output| {
        output.contains("not running (singleton): hall: the check failed")
    });
    assert!(!board.ok(&["service", "list", "web"]).contains("pihole"));
}
