//! A single board whose flags may not match its data. An unused store can be replaced, but a store
//! with data is kept, and the board reports a condition. The last two tests cover other mistakes in
//! the flags, which also lead to a condition.
//!
//! A board that starts without flags creates a single-member cluster. `--discovery` with an invite
//! URL makes it join another cluster instead, which discards its own store. A store is *unused* if
//! no client has written to it. A *condition* is a problem that `solder status` reports, with a
//! code, details and a fix. `member.toml` holds the member's identity.

use std::fs;

use serde_json::json;
use test_support::client::b64;
use test_support::{Server, assert_contains, golden, wait};

use crate::cluster::helpers::closed_address;

/// Logged when a board deletes its unused store to join a cluster.
const STORE_DELETED_LOG: &str = "deleted the single-board store";

/// Returns the flag for joining a cluster with a well-formed invitation. Its host never responds.
fn discovery_flag() -> String {
    // The parts are the invitation's ID, its secret, and the fingerprint of the cluster's CA.
    let path = format!("join/{}#{}.{}", "8".repeat(16), "9".repeat(32), "a".repeat(64));
    format!("--discovery=https://{}/{path}", closed_address())
}

/// Waits for a condition, compares its wording with this file's `.golden` file, and checks that the
/// board has logged it too.
#[track_caller]
fn assert_reports(server: &Server, code: &str) {
    let condition = server.wait_for_condition(code);
    let details = condition["details"].as_str().unwrap();
    let fix = condition["fix"].as_str().unwrap_or_default();

    golden::assert_message(code, &format!("{details}\n{fix}"));
    let log = server.log().to_lowercase();
    assert_contains(&log, &details.to_lowercase());
    assert_contains(&log, &fix.to_lowercase());
}

#[test]
fn deletes_an_unused_store_to_join_a_cluster() {
    let mut server = Server::new().started();
    let identity_file = server.data_dir().join("member.toml");
    let database = server.data_dir().join("db");
    server.kill();

    server.set_args(&[&discovery_flag()]);
    // Unlike `start`, this does not wait until the board serves. It never will, as it cannot join.
    server.spawn();
    server.wait_for_log(STORE_DELETED_LOG);
    wait::until("the store is deleted", || !identity_file.exists() && !database.exists());

    // Without the invitation, the board runs on its own again.
    server.kill();
    server.set_args(&[]);
    server.start();
    assert!(identity_file.exists());
}

#[test]
fn store_with_history_ignores_an_invitation() {
    let mut server = Server::new().started();
    let put_revision = server.client().put(b"key", b"value").unwrap();
    // The store is empty again, but its history still counts as data.
    server.client().delete(b"key").unwrap();
    server.kill();

    server.set_args(&[&discovery_flag()]);
    server.start();

    assert_reports(&server, "discovery-ignored");
    let old_read = json!({"key": b64(b"key"), "revision": put_revision.to_string()});
    assert_eq!(server.client().range(&old_read).unwrap().kvs[0].value, b"value");
}

#[test]
fn store_with_users_ignores_an_invitation() {
    let mut server = Server::new().started();
    let user = json!({"name": "alice", "options": {"no_password": true}});
    server.client().call("/v3/auth/user/add", &user).unwrap();
    server.kill();

    server.set_args(&[&discovery_flag()]);
    server.start();

    assert_reports(&server, "discovery-ignored");
}

#[test]
fn new_store_reports_a_neighbouring_data_dir_until_it_is_used() {
    let mut server = Server::new().args("--name=kitchen").started();
    server.client().put(b"old", b"value").unwrap();
    server.kill();
    // Move the data to a sibling directory. The board then starts with an empty store, as it would
    // after a mistaken change of `--data-dir`. The board looks for directories named `NAME.solder`,
    // which is the default for that flag.
    fs::rename(server.data_dir(), server.path("default.solder")).unwrap();

    server.set_args(&["--name=hall"]);
    server.start();
    assert_reports(&server, "other-data-dir");

    server.client().put(b"new", b"value").unwrap();
    server.kill();
    server.start();
    assert!(server.conditions("other-data-dir").is_empty());
}

#[test]
fn starts_although_a_listen_address_is_missing() {
    // No interface has this address, which is reserved for documentation.
    let server = Server::new().args("--listen-metrics-urls=http://192.0.2.20:2381").started();

    assert_reports(&server, "address-missing");
}
