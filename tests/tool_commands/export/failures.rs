//! `solder export` and `solder import` while another client writes, and imports that stop halfway.
//!
//! An import first reads the current keys. Then it writes the differences in transactions of 128
//! keys, in key order. A transaction fails if another client has changed one of its keys since the
//! read. The keys here are numbered from `k/0000`.

use std::thread;

use serde_json::json;
use test_support::client::b64;
use test_support::wait::{self, TIMEOUT};
use test_support::{Cli, Client, Server, StopFlag, assert_contains, assert_fields};

use super::{Changes, export_file, numbered_entries, run_import, stored_keys, stored_value};
use crate::cli::mock_server::{MockServer, Reply};

const KEYS_PER_TXN: usize = 128;

/// Ends the background writer even if the test panics.
const WRITES_MAX: usize = 20_000;

/// Runs `test` while another thread keeps calling `write` with a growing number. The first write
/// is complete before `test` starts.
fn while_writing<T>(server: &Server, write: fn(&mut Client, usize), test: impl FnOnce() -> T) -> T {
    let stop = StopFlag::default();
    let mut client = server.client();
    write(&mut client, 0);

    let keep_writing = || {
        for round in 1..WRITES_MAX {
            if stop.is_set() {
                break;
            }
            write(&mut client, round);
        }
    };
    thread::scope(|scope| {
        scope.spawn(keep_writing);
        let result = test();
        stop.set();
        result
    })
}

/// Atomically gives the first and the last of 1000 keys the same value.
fn write_both_ends(client: &mut Client, round: usize) {
    let value = b64(round.to_string().as_bytes());
    let put = |key: &[u8]| json!({ "request_put": { "key": b64(key), "value": value } });
    client.call("/v3/kv/txn", &json!({ "success": [put(b"k/0000"), put(b"k/0999")] })).unwrap();
}

#[test]
#[ignore = "slow"]
fn an_export_reads_all_pages_at_one_revision() {
    let server = Server::new().started();
    let cli = server.cli();
    run_import(&cli, export_file("k/", &numbered_entries("k/", 1000))).assert_ok();

    while_writing(&server, write_both_ends, || {
        for _ in 0..3 {
            let keys = &cli.json("export k/")["keys"];
            assert_eq!(keys["k/0000"], keys["k/0999"]);
        }
    });
}

/// Overwrites the last of 600 keys.
fn write_last_key(client: &mut Client, _round: usize) {
    client.put(b"k/0599", b"theirs").unwrap();
}

#[test]
#[ignore = "slow"]
fn a_concurrent_write_stops_the_import_at_its_transaction() {
    let server = Server::new().started();
    let cli = server.cli();
    let file = export_file("k/", &numbered_entries("k/", 600));

    // An import succeeds if no write happens to fall between its read and its last transaction.
    let try_to_conflict = || {
        // Delete the keys of the previous attempt. The range excludes `k/0599`.
        cli.ok("del k/0000 k/0599");
        let result = run_import(&cli, &file);
        if result.error.is_null() { Err("the import met no conflict") } else { Ok(result) }
    };
    let result =
        while_writing(&server, write_last_key, || wait::until_ok(TIMEOUT, try_to_conflict));

    // The first four transactions are applied. The fifth, with the other 88 keys, is not.
    assert_contains(result.assert_error("condition-failed"), "k/0599");
    assert_fields(&result.report, &json!({"created": 4 * KEYS_PER_TXN, "remaining": 88}));
    // The extra key is `k/0599`, from the other client.
    assert_eq!(stored_keys(&server, "k/").len(), 4 * KEYS_PER_TXN + 1);
    assert_eq!(stored_value(&server, "k/0599").as_deref(), Some("theirs"));

    // Repeating the import completes it.
    run_import(&cli, &file).assert_changes(Changes { created: 87, updated: 1, deleted: 0 });
}

#[test]
fn the_keys_of_a_transaction_without_a_response_are_reported_as_uncertain() {
    // The 300 keys need three transactions. Before it writes, the import sends each of them with a
    // condition that is never true, so that the server checks permissions and limits.
    let no_stored_keys = Reply::ok(json!({"header": {"revision": "1"}}));
    let trial_accepted = no_stored_keys.clone();
    let first_txn_applied = Reply::ok(json!({"header": {"revision": "1"}, "succeeded": true}));
    let server = MockServer::with_replies(vec![
        no_stored_keys,
        trial_accepted.clone(),
        trial_accepted.clone(),
        trial_accepted,
        first_txn_applied,
        Reply::Disconnect,
    ]);

    let file = export_file("k/", &numbered_entries("k/", 300));
    let result = run_import(&Cli::new().endpoint(server.address), file);

    result.assert_error("outcome-unknown");
    assert_eq!(result.report["created"], KEYS_PER_TXN);
    assert_eq!(result.report["uncertain"].as_array().unwrap().len(), KEYS_PER_TXN);
    assert_eq!(result.report["remaining"], 300 - 2 * KEYS_PER_TXN);
}
