//! A single board that already has a store is restarted with an invitation to join another cluster.
//!
//! Joining discards the board's own store. So the board joins only if no client has written to it.
//! Otherwise it ignores the invitation, and reports that in `solder status`.

use serde_json::json;
use test_support::client::b64;
use test_support::{Server, wait};

use super::assert_reports_and_logs;
use crate::cluster::helpers::closed_address;

/// Logged when a board deletes its unused store to join a cluster.
const STORE_DELETED_LOG: &str = "deleted the single-board store";

/// Returns the flag for joining a cluster with a well-formed invitation. Its host never responds.
fn discovery_flag() -> String {
    // The parts are the invitation's ID, its secret, and the fingerprint of the cluster's CA.
    let path = format!("join/{}#{}.{}", "8".repeat(16), "9".repeat(32), "a".repeat(64));
    format!("--discovery=https://{}/{path}", closed_address())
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

    assert_reports_and_logs(&server, "discovery-ignored");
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

    assert_reports_and_logs(&server, "discovery-ignored");
}
