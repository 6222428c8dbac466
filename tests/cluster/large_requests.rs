//! Requests beyond the defaults of `--max-request-bytes` and `--max-txn-ops`.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::{CallError, b64, revision};
use test_support::cluster::Cluster;
use test_support::program;
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::wait::{until, until_ok};

const HIGH_LIMITS: [&str; 2] = ["--max-request-bytes=10485760", "--max-txn-ops=20000"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// More than a WAL segment, and more than version 0.2 allows in a peer message or a snapshot block.
const LARGE_BYTES: usize = 4_300_000;

fn puts(count: usize) -> Vec<Value> {
    let put = |number| json!({"request_put": {"key": b64(format!("k{number}").as_bytes())}});
    (0..count).map(put).collect()
}

fn txn(server: &Server, ops: &[Value]) -> Result<Value, CallError> {
    server.client().with_timeout(TIMEOUT).call("/v3/kv/txn", &json!({"success": ops}))
}

fn is_refused<T>(result: &Result<T, CallError>, text: &str) -> bool {
    matches!(result, Err(CallError::Rejected { message, .. }) if message.contains(text))
}

fn forbids_downgrade(server: &Server) -> bool {
    let identity = fs::read_to_string(server.data_dir().join("member.toml")).expect("member.toml");
    identity.contains("has_large_requests = true")
}

/// Gives the next start of a member the feature level of version 0.2, or the current level.
fn set_old_version(cluster: &mut Cluster, member: usize, is_old: bool) {
    cluster.set_env(member, "SOLDER_TEST_LEVEL", if is_old { "1" } else { "2" });
}

/// The entries of a member's WAL in which members have published their rows.
fn published_rows(server: &Server) -> Vec<String> {
    let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
    let output = command.args(["wal", "dump"]).arg(server.data_dir()).output().expect("solder");

    let dump = String::from_utf8_lossy(&output.stdout);
    dump.lines().filter(|line| line.contains("publish ")).map(str::to_owned).collect()
}

fn run_solder(args: &[&str]) {
    let output =
        program::command(env!("CARGO_BIN_EXE_solder")).args(args).output().expect("solder");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn large_requests_wait_until_all_members_are_upgraded() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::named(&["new", "old"]);
    cluster.configure(0, &[0, 1], &HIGH_LIMITS);
    cluster.configure(1, &[0, 1], &[]);
    set_old_version(&mut cluster, 1, true);
    cluster.start_all();

    until("the large transaction is refused", || {
        let result = txn(cluster.server(0), &puts(129));
        assert!(result.is_err());
        is_refused(&result, "needs Solder 0.3 on every member")
    });

    cluster.terminate(1);
    set_old_version(&mut cluster, 1, false);
    cluster.start_all();
    until_ok(TIMEOUT, || txn(cluster.server(0), &puts(128)));
    assert!(!forbids_downgrade(cluster.server(0)), "the settings alone change nothing");

    let response = until_ok(TIMEOUT, || txn(cluster.server(0), &puts(1500)));
    cluster.assert_equal_at(revision(&response).expect("a revision"));
    until("the other member records the level", || forbids_downgrade(cluster.server(1)));
    assert!(is_refused(&txn(cluster.server(1), &puts(129)), "too many operations"));

    cluster.terminate(1);
    set_old_version(&mut cluster, 1, true);
    cluster.spawn(1);
    let message = cluster.exit_message(1);
    assert!(message.contains("Install the version"), "{message}");
}

#[test]
fn a_large_value_survives_a_crash_a_transfer_and_a_restore() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::single_member(&HIGH_LIMITS);
    let value = vec![b'x'; LARGE_BYTES];
    until_ok(TIMEOUT, || cluster.client(0).with_timeout(TIMEOUT).put(b"large", &value));
    cluster.kill(0);
    cluster.start_all();

    let (learner, _) = cluster.join_learner();
    let request = json!({"key": b64(b"large"), "serializable": true, "keys_only": true});
    until("the learner has the key", || {
        cluster.client(learner).range(&request).is_ok_and(|found| found.kvs.len() == 1)
    });

    let home = tempfile::tempdir().expect("a directory");
    let snapshot = home.path().join("snapshot").display().to_string();
    let mut restored = Server::in_dir(home.path());
    run_solder(&["snapshot", "save", &snapshot, &format!("--endpoints={}", cluster.address(0))]);
    let data_dir = format!("--data-dir={}", restored.data_dir().display());
    run_solder(&["snapshot", "restore", &snapshot, &data_dir]);
    restored.start();

    let found = until_ok(TIMEOUT, || restored.client().with_timeout(TIMEOUT).get(b"large"));
    assert!(found.kvs[0].value == value);
    until("the restored member records the level", || forbids_downgrade(&restored));
}

/// A leader of version 0.2 that removes itself adopts the lowest level that the others published.
#[test]
fn members_with_default_limits_publish_a_level_that_older_versions_support() {
    if skip_on_etcd() {
        return;
    }
    let names = ["first", "second"];
    let mut cluster = Cluster::named(&names);
    cluster.configure(0, &[0, 1], &[]);
    cluster.configure(1, &[0, 1], &[]);
    cluster.start_all();

    until("both members have published their rows", || {
        let rows = published_rows(cluster.server(0));
        assert!(rows.iter().all(|row| row.contains(" level=4 ")), "{rows:#?}");
        names.iter().all(|name| rows.iter().any(|row| row.contains(name)))
    });
}

#[test]
fn default_limits_never_rule_out_a_downgrade() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();

    // Skipping the hidden keys adds two operations to this transaction.
    let mut ops = puts(127);
    ops.push(json!({"request_delete_range": {"key": b64(b"!"), "range_end": b64(b"a")}}));

    assert!(is_refused(&txn(&server, &ops), "too many operations"));
    assert!(!forbids_downgrade(&server));
}
