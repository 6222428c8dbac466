//! Other writers, and imports that stop halfway.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};
use test_support::client::{Client, b64};
use test_support::wait::until;

use super::{Import, file, numbered, stored, value};
use crate::cli::board::Board;
use crate::cli::scripted::{Reply, Scripted};

/// Ends the other writer even if the test panics.
const WRITES_MAX: usize = 20_000;

/// Runs `test` while another client calls `write` with a growing number.
fn while_writing(board: &Board, write: impl Fn(&mut Client, usize) + Sync, test: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    let mut client = board.0.client();
    write(&mut client, 0);

    thread::scope(|scope| {
        scope.spawn(|| {
            for round in (1..WRITES_MAX).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                write(&mut client, round);
            }
        });
        test();
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn an_export_is_one_revision() {
    let board = Board::new();
    Import::run(&board, file("k/", &numbered("k/", 1000)), &[]).counts();

    let write_both_ends = |client: &mut Client, round: usize| {
        let value = b64(round.to_string().as_bytes());
        let put = |key: &[u8]| json!({ "request_put": { "key": b64(key), "value": value } });
        let txn = json!({ "success": [put(b"k/0000"), put(b"k/0999")] });
        client.call("/v3/kv/txn", &txn).expect("a transaction");
    };
    while_writing(&board, write_both_ends, || {
        for _ in 0..3 {
            let exported: Value =
                serde_json::from_str(&board.ok(&["export", "k/", "-w", "json"])).expect("JSON");
            assert_eq!(exported["keys"]["k/0000"], exported["keys"]["k/0999"]);
        }
    });
}

#[test]
fn a_concurrent_write_stops_the_import_at_its_transaction() {
    let board = Board::new();
    let file = file("k/", &numbered("k/", 600));

    let write_last = |client: &mut Client, _| {
        client.put(b"k/0599", b"theirs").expect("a put");
    };
    while_writing(&board, write_last, || {
        until("an import meets a concurrent write", || {
            board.ok(&["del", "k/0000", "k/0599"]);
            let import = Import::run(&board, &file, &[]);
            if import.error.is_null() {
                return false;
            }

            assert!(import.failed("condition-failed").contains("k/0599"));
            assert_eq!(import.report["created"], 512);
            assert_eq!(import.report["remaining"], 88);
            true
        });
    });

    assert_eq!(stored(&board, "k/").len(), 513);
    assert_eq!(value(&board, "k/0599").as_deref(), Some("theirs"));
    assert_eq!(Import::run(&board, &file, &[]).counts(), [87, 1, 0]);
}

#[test]
fn a_lost_response_is_reported_as_uncertain() {
    let reply = |body: Value| Reply::Whole(200, body.to_string());
    let header = json!({ "revision": "1" });

    // The range, the checks of three transactions, and the first two transactions.
    let mut replies = vec![reply(json!({ "header": header })); 4];
    replies.extend([reply(json!({ "header": header, "succeeded": true })), Reply::Nothing]);
    let server = Scripted::new(replies);

    let flags = ["--endpoints", &server.address.to_string()];
    let import = Import::run(&Board::new(), file("k/", &numbered("k/", 300)), &flags);
    import.failed("outcome-unknown");
    assert_eq!(import.report["created"], 128);
    assert_eq!(import.report["uncertain"].as_array().map(Vec::len), Some(128));
    assert_eq!(import.report["remaining"], 44);
}
