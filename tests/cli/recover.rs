//! `solder recover`. `tests/system/recover.sh` repeats the main cases with real systemd, devices
//! and a laptop.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use test_support::server::free_address;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::systemd::Service;

pub(super) fn board(name: &str, config: &str) -> Service {
    let peer = free_address();
    Service::with(&format!(
        "name = '{name}'\nlisten-peer-urls = 'http://{peer}'\ninitial-advertise-peer-urls = 'http://{peer}'\ndns = 'off'\nno-mdns = true\n{config}"
    ))
}

pub(super) fn invite(board: &Service) -> String {
    board.ok(&["invite"]).trim().to_owned()
}

/// Boards that have joined the first one.
pub(super) fn cluster<const N: usize>(names: [&str; N]) -> [Service; N] {
    let mut url = None;
    let boards = names.map(|name| {
        let board = board(
            name,
            &url.as_ref().map(|url| format!("discovery = '{url}'\n")).unwrap_or_default(),
        );
        url.get_or_insert_with(|| invite(&board));
        until("it has joined", || board.run(&["get", "k"]).0 == 0);
        board
    });
    let voters = if N.is_multiple_of(2) { N - 1 } else { N };
    for board in &boards {
        until("the voters are chosen", || {
            status(board)["boards"].to_string().matches("\"role\":\"learner").count() == N - voters
        });
    }
    boards
}

fn status(board: &Service) -> Value {
    serde_json::from_str(&board.run(&["status", "-w", "json"]).1).unwrap_or_default()
}

fn condition<'a>(status: &'a Value, code: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|one| one["code"] == code)
}

/// Waits until `status` reports no problem, and returns its output. A board that has just started
/// may be catching up.
pub(super) fn healthy_status(board: &Service) -> String {
    until_ok(TIMEOUT, || match board.run(&["status"]) {
        (0, output, _) => Ok(output),
        (_, output, errors) => Err(output + &errors),
    })
}

pub(super) fn wait_for(board: &Service, code: &str) {
    until_ok(TIMEOUT, || {
        let status = status(board);
        if condition(&status, code).is_some() {
            Ok(())
        } else {
            Err(status["conditions"].to_string())
        }
    });
}

fn revision(board: &Service) -> i64 {
    serde_json::from_str::<Value>(&board.ok(&["get", "k", "-w", "json"])).expect("JSON")["header"]["revision"]
        .as_i64()
        .expect("a number")
}

#[track_caller]
pub(super) fn refused(board: &Service, arguments: &[&str], why: &str) {
    let (status, output, errors) = board.run(arguments);
    assert!(status == 1 && output.is_empty() && errors.contains(why), "{status}: {output}{errors}");
}

#[track_caller]
pub(super) fn recover(board: &Service) -> String {
    let (status, output, errors) = board.run(&["recover", "--yes"]);
    assert!(status == 0 && output.starts_with("recovered"), "{status}: {output}{errors}");
    errors
}

#[test]
fn the_second_of_two_boards_continues_and_the_first_rejoins() {
    let [kitchen, hall] = cluster(["kitchen", "hall"]);
    let text = healthy_status(&hall);
    assert!(text.contains("stop if kitchen fails") && text.contains("always-on machine"), "{text}");
    wait_for(&hall, "no-failover");
    refused(&hall, &["recover", "--yes"], "still has a quorum");
    for (key, value) in
        [("k", "v"), ("devices/kitchen/pump/set", "on"), ("devices/kitchen/fan/set", "off")]
    {
        hall.ok(&["put", key, value]);
    }
    let before = revision(&hall);
    kitchen.systemctl("stop");
    wait_for(&hall, "no-quorum");
    refused(&hall, &["recover"], "nothing was changed");

    // A start that fails is rolled back.
    fs::write(hall.path("broken"), "").expect("space");
    refused(&hall, &["recover", "--yes"], "Nothing was recovered. The data is unchanged");
    assert_eq!(hall.aside(), Vec::<PathBuf>::new());
    wait_for(&hall, "no-quorum");

    let advice = recover(&hall);
    assert!(
        advice.contains(&hall.aside()[0].display().to_string()) && advice.contains("solder invite"),
        "{advice}"
    );
    assert_eq!(hall.ok(&["get", "k", "--print-value-only"]), "v\n");
    assert_eq!(hall.ok(&["get", "--prefix", "devices/"]), "devices/kitchen/fan/set\noff\n");
    assert!(revision(&hall) > before + 1_000_000);
    refused(&hall, &["get", "k", &format!("--rev={before}")], "compacted");
    assert!(!healthy_status(&hall).contains("--fresh"), "this is the only copy of the data");

    // The old voter has a quorum by itself, and another CA.
    kitchen.systemctl("restart");
    wait_for(&kitchen, "cluster-split");
    wait_for(&hall, "cluster-split");
    let url = invite(&hall);
    refused(&kitchen, &["join", &url], "--fresh");
    kitchen.ok(&["join", "--fresh", &url]);
    assert_eq!(revision(&kitchen), revision(&hall));
    for board in [&hall, &kitchen] {
        until("it is healthy", || board.run(&["status"]).0 == 0);
    }
}

#[test]
fn a_board_of_the_old_cluster_says_that_it_was_replaced() {
    let [a, b, c] = cluster(["a", "b", "c"]);
    b.systemctl("stop");
    c.systemctl("stop");
    wait_for(&a, "no-quorum");
    recover(&a);
    b.systemctl("restart");
    wait_for(&b, "cluster-replaced");
    wait_for(&a, "old-board-online");
    refused(&b, &["recover", "--yes"], "this cluster was replaced");
    refused(&b, &["join", &invite(&a)], "sudo solder join --fresh");
    c.systemctl("restart");
    [&a, &b, &c].into_iter().for_each(|board| wait_for(board, "cluster-split"));
}

#[test]
fn yes_refuses_if_a_reachable_board_has_newer_data() {
    let [a, b, c, d, e] = cluster(["a", "b", "c", "d", "e"]);
    b.systemctl("stop");
    a.ok(&["put", "k", "newer"]);
    [c, d, e].iter().for_each(|board| board.systemctl("stop"));
    wait_for(&a, "no-quorum");
    // The command starts a stopped service.
    refused(&b, &["recover", "--yes"], "a is running and has newer data");
    assert!(recover(&a).contains("b: running, with no newer data"));
    assert_eq!(a.ok(&["get", "k", "--print-value-only"]), "newer\n");
}

#[test]
fn a_board_whose_service_is_down_does_not_suggest_a_second_server() {
    let service = Service::start();
    fs::write(service.path("broken"), "").expect("space");
    service.systemctl("restart");
    wait_for(&service, "server-down");
    for command in
        [&["status"][..], &["get", "k"], &["service", "add", "web"], &["endpoint", "health"]]
    {
        let (_, _, errors) = service.run(command);
        assert!(
            errors.contains("service has failed (it is broken)")
                && !errors.contains("solder serve"),
            "{errors}"
        );
    }
}

#[test]
fn only_the_chosen_access_tokens_survive() {
    let [kitchen, hall] = cluster(["kitchen", "hall"]);
    for name in ["laptop", "stolen"] {
        hall.ok(&["access", "new", name]);
    }
    kitchen.systemctl("stop");
    wait_for(&hall, "no-quorum");
    let (status, _, errors) = hall.run(&["recover", "--yes", "--accesses=laptop"]);
    assert!(
        status == 0 && errors.contains("still valid: laptop.") && errors.contains("a new CA"),
        "{errors}"
    );
    let tokens = hall.ok(&["access", "list"]);
    assert!(tokens.contains("laptop") && !tokens.contains("stolen"), "{tokens}");
}

/// Its own state files and history do not make its store count as used.
#[test]
fn a_replacement_board_with_devices_joins_without_fresh() {
    let kitchen = board("kitchen", "");
    let hall = board(
        "hall",
        "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n",
    );
    until("the lamp is published", || hall.run(&["gpio", "get", "hall/lamp"]).0 == 0);
    hall.systemctl("restart");
    until("it serves again", || hall.run(&["get", "k"]).0 == 0);
    hall.ok(&["join", &invite(&kitchen)]);
    assert_eq!(hall.aside(), Vec::<PathBuf>::new());
}
