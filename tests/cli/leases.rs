//! Leases across restarts of a server.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use serde_json::json;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::board::Board;
use super::settings::metric;

/// Every file with its size and modification time.
fn state(dir: &Path) -> Vec<(PathBuf, u64, SystemTime)> {
    let mut found = Vec::new();
    for file in fs::read_dir(dir).expect("it can be listed") {
        let path = file.expect("a file").path();
        let about = fs::metadata(&path).expect("it is there");
        if about.is_dir() {
            found.extend(state(&path))
        } else {
            found.push((path, about.len(), about.modified().expect("a time")))
        }
    }
    found.sort();
    found
}

/// Waits until nothing is written for longer than the flush interval. The writes of a new server
/// can miss its first flush.
fn settled(server: &Server) -> Vec<(PathBuf, u64, SystemTime)> {
    let mut before = state(&server.data_dir());
    until_ok(TIMEOUT, || {
        thread::sleep(Duration::from_millis(1500));
        let last = std::mem::replace(&mut before, state(&server.data_dir()));
        if last == before { Ok(last) } else { Err("the server still writes") }
    })
}

fn left_s(board: &Board, id: &str) -> i64 {
    let told = board.ok(&["lease", "timetolive", id]);
    let left = told.split("remaining(").nth(1).and_then(|rest| rest.split("s)").next());
    left.and_then(|left| left.parse().ok()).unwrap_or_else(|| panic!("{told}"))
}

/// Short leases are never recorded either.
#[test]
fn keep_alives_write_nothing() {
    let board = Board(Server::new().args(["--flush-interval=1s"]).started());
    let mut client = board.0.client();
    for (id, ttl) in [("1", "400"), ("2", "100")] {
        client.call("/v3/lease/grant", &json!({"ID": id, "TTL": ttl})).expect("a lease");
    }
    until("the leases are flushed", || metric(&board, "solder_store_pending_bytes") == 0.0);
    let before = settled(&board.0);
    for _ in 0..100 {
        for (id, ttl) in [("1", "400"), ("2", "100")] {
            let renewed =
                client.call("/v3/lease/keepalive", &json!({"ID": id})).expect("an answer");
            assert_eq!(renewed["result"]["TTL"], ttl, "{renewed}");
        }
    }
    thread::sleep(Duration::from_millis(1500));
    assert_eq!(state(&board.0.data_dir()), before);
    client.put(b"k", b"v").expect("a put");
    assert_ne!(state(&board.0.data_dir()), before, "a put is seen in it");
}

#[test]
fn after_a_kill_a_lease_has_its_full_time_again() {
    let mut board = Board::new();
    let mut client = board.0.client();
    for (id, ttl) in [("1", "400"), ("2", "8")] {
        client.call("/v3/lease/grant", &json!({"ID": id, "TTL": ttl})).expect("a lease");
    }
    board.ok(&["put", "brief", "v", "--lease", "2"]);
    thread::sleep(Duration::from_millis(1500));
    board.0.kill();
    // Time without power does not count.
    thread::sleep(Duration::from_millis(2000));
    let begun = Instant::now();
    board.0.start();
    let (long, brief) = (left_s(&board, "1"), left_s(&board, "2"));
    let since = begun.elapsed().as_secs() as i64 + 1;
    assert!(
        (400 - since..=400).contains(&long) && (8 - since..=8).contains(&brief),
        "{long} and {brief}"
    );
    assert_eq!(board.ok(&["get", "brief"]), "brief\nv\n");
    until("the lease expires", || board.ok(&["get", "brief"]).is_empty());
    assert!(begun.elapsed() > Duration::from_millis(7900), "early: after {:?}", begun.elapsed());
}
