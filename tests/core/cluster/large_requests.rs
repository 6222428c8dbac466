//! Requests that exceed the defaults of `--max-request-bytes` and `--max-txn-ops`.
//!
//! A cluster accepts them only once all members have published a sufficient *feature level*.
//! A board that has been offline since an upgrade may not have done so.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::{CallError, b64, revision};
use test_support::{Cluster, Server, golden, require, wait};

const HIGH_LIMITS: [&str; 2] = ["--max-request-bytes=10485760", "--max-txn-ops=20000"];
const DEFAULT_MAX_TXN_OPS: usize = 128;
const TOO_MANY_OPS: &str = "etcdserver: too many operations in txn request";
const TIMEOUT: Duration = Duration::from_secs(120);

/// More than a WAL segment, and more than version 0.2 allows in a peer message or a snapshot block.
const LARGE_BYTES: usize = 4_300_000;

/// This variable makes the test binary act like another version. Its values are selectors, not
/// levels: 1 selects the previous feature level, and 2 the current one.
const VERSION_VARIABLE: &str = "SOLDER_TEST_LEVEL";
const VERSION_0_2: &str = "1";
const CURRENT_VERSION: &str = "2";

fn put_ops(count: usize) -> Vec<Value> {
    let put = |number| json!({"request_put": {"key": b64(format!("k{number}").as_bytes())}});
    (0..count).map(put).collect()
}

fn txn(server: &Server, ops: &[Value]) -> Result<Value, CallError> {
    server.client().with_timeout(TIMEOUT).call("/v3/kv/txn", &json!({"success": ops}))
}

/// Sends a transaction that must never succeed, and returns the message of its rejection.
#[track_caller]
fn rejected_txn(server: &Server, ops: &[Value]) -> String {
    wait::until_ok(wait::TIMEOUT, || match txn(server, ops).unwrap_err() {
        CallError::Rejected { message, .. } => Ok(message),
        temporary => Err(temporary),
    })
}

#[test]
#[ignore = "slow"]
fn rejects_large_requests_until_all_members_are_upgraded() {
    require::solder();
    let members = ["new", "old"];
    let mut cluster = Cluster::named(&members);
    cluster.configure("new", &members, &HIGH_LIMITS);
    cluster.configure("old", &members, &[]);
    // Only `new` has the high limits, and `old` acts like version 0.2.
    cluster.set_env("old", VERSION_VARIABLE, VERSION_0_2);
    cluster.start_all();
    wait::until("both members are listed", || cluster.member_ids("new").keys().eq(members));

    let over_default_limit = put_ops(DEFAULT_MAX_TXN_OPS + 1);
    let error = rejected_txn(cluster.server("new"), &over_default_limit);
    golden::assert_message("old member", &error);

    cluster.stop_and_assert_success("old");
    cluster.set_env("old", VERSION_VARIABLE, CURRENT_VERSION);
    cluster.start_all();
    wait::until_ok(TIMEOUT, || txn(cluster.server("new"), &put_ops(DEFAULT_MAX_TXN_OPS)));

    // A member with default limits replicates a large request, but does not accept one from a
    // client.
    let response = wait::until_ok(TIMEOUT, || txn(cluster.server("new"), &put_ops(1500)));
    cluster.assert_same_data_at(revision(&response).unwrap());
    assert_eq!(rejected_txn(cluster.server("old"), &over_default_limit), TOO_MANY_OPS);
}

#[test]
#[ignore = "slow"]
fn large_value_survives_a_crash_a_transfer_and_a_restore() {
    require::solder();
    let mut cluster = Cluster::single_member(&HIGH_LIMITS);
    let value = vec![b'x'; LARGE_BYTES];
    wait::until_ok(TIMEOUT, || cluster.client(0).with_timeout(TIMEOUT).put(b"large", &value));

    cluster.kill(0);
    cluster.start_all();

    // The transfer: a new learner (a member without a vote) must receive the value from the leader.
    let (learner, _) = cluster.join_learner();
    let request = json!({"key": b64(b"large"), "serializable": true, "keys_only": true});
    wait::until("the learner has the key", || {
        cluster.client(learner).range(&request).is_ok_and(|found| found.kvs.len() == 1)
    });

    let mut restored = Server::new();
    let cli = cluster.cli(0).current_dir(restored.dir());
    cli.ok("snapshot save snapshot.db");
    cli.ok(format!("snapshot restore snapshot.db --data-dir={}", restored.data_dir().display()));
    restored.start();

    let found = wait::until_ok(TIMEOUT, || restored.client().with_timeout(TIMEOUT).get(b"large"));
    assert!(found.kvs[0].value == value, "the restored value differs");
}

#[test]
fn default_limits_also_apply_to_a_rewritten_request() {
    require::solder();
    let server = Server::new().started();

    // The range includes Solder's hidden keys. The server splits the delete to skip them, which
    // adds two operations and exceeds the limit. Hidden keys hold Solder's own state, and clients
    // may not delete them.
    let mut ops = put_ops(DEFAULT_MAX_TXN_OPS - 1);
    ops.push(json!({"request_delete_range": {"key": b64(b"!"), "range_end": b64(b"a")}}));

    assert_eq!(rejected_txn(&server, &ops), TOO_MANY_OPS);
}
