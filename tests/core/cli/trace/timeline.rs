//! The timeline that `--trace` prints for each kind of request, and the cases in which there is no
//! timeline. Tracing must never change the result of a command.
//!
//! A timeline lists the steps of a request on standard error, and ends with the slowest stage. The
//! cluster has the leader `hall`, the followers `attic` and `shed`, and the key `first`.

use std::collections::BTreeSet;

use serde_json::json;
use test_support::golden::assert_message;
use test_support::{Cli, Server};

use super::{
    SLOWEST_STAGE, assert_contains_in_order, cluster_with_blockable_wal, wait_for_pending_proposals,
};
use crate::cli::helpers::txn_input;
use crate::cli::mock_server::{MockServer, Reply};

/// The number of requests that a member traces at the same time.
const TRACE_LIMIT: usize = 16;

/// Starts the line that explains why a request has no timeline.
const NO_TIMELINE: &str = "No timeline";

const TRACED_PUT: &str = "put k v --trace --command-timeout=60s";
const PLAIN_PUT: &str = "put k v --command-timeout=60s";

/// Runs a command with and without `--trace`, checks that the results are equal, and returns the
/// trace.
#[track_caller]
fn trace_of(cli: &Cli, command: &str) -> String {
    let traced = cli.run(format!("{command} --trace"));
    let plain = cli.run(command);

    assert_eq!(traced.code, plain.code, "{traced:?}");
    assert_eq!(traced.stdout, plain.stdout, "{traced:?}");
    assert!(traced.stderr.ends_with(&plain.stderr), "{traced:?}");
    traced.stderr
}

#[test]
fn reads_and_transactions_have_a_timeline() {
    let (mut cluster, _wal_block) = cluster_with_blockable_wal("attic");
    cluster.kill("shed");
    let leader = cluster.cli("hall");
    let follower = cluster.cli("attic");

    // A linearizable read needs a quorum. The leader's timeline ends by naming `shed` as a member
    // that has not acknowledged. The follower's refers the user to the leader.
    assert_contains_in_order(
        &trace_of(&leader, "get first -w json"),
        &["acknowledged by attic", "read index ", " confirmed by a quorum", "answered", ": shed\n"],
    );
    assert_contains_in_order(
        &trace_of(&follower, "get first"),
        &["forwarded to the leader, hall", " confirmed by hall", "answered", "The leader has the"],
    );

    // A serializable read does not involve the leader.
    let trace = trace_of(&follower, "get first --consistency=s");
    assert_contains_in_order(&trace, &["answered from the local store"]);
    assert!(!trace.contains("leader"), "{trace}");

    // The command's error follows the timeline.
    let trace = trace_of(&leader, "get first --rev=999");
    assert_contains_in_order(&trace, &["failed", SLOWEST_STAGE, "future revision"]);
    let trace = trace_of(&leader, "put first 2 --if-absent");
    assert_contains_in_order(&trace, &["committed", "Error: "]);

    let txn = leader.stdin(txn_input("put a 1\nget first")).run("txn --trace");
    assert!(txn.is_success(), "{txn:?}");
    assert_eq!(txn.stdout, "SUCCESS\n\nOK\n\nfirst\n1\n");
    let steps = ["/v3/kv/txn", "acknowledged by attic", "committed", "answered", SLOWEST_STAGE];
    assert_contains_in_order(&txn.stderr, &steps);
}

#[test]
fn a_large_response_has_a_timeline() {
    let server = Server::new().started();
    let value = "x".repeat(300_000);
    server.cli().stdin(&value).ok("put k");

    let output = server.cli().run("get k --trace");

    assert!(output.is_success(), "{}", output.stderr);
    assert!(output.stdout == format!("k\n{value}\n"), "the value differs");
    assert_contains_in_order(&output.stderr, &["answered from the local store", SLOWEST_STAGE]);
}

/// Checks that a trace follows exactly one Raft entry, and returns the index of that entry.
#[track_caller]
fn traced_entry(trace: &str) -> String {
    assert_eq!(trace.matches(" as entry ").count(), 1, "{trace}");
    assert_eq!(trace.matches("committed").count(), 1, "{trace}");

    let (_, index) = trace.lines().find_map(|line| line.split_once(" as entry ")).unwrap();
    index.to_owned()
}

/// All clients write the same bytes, and each trace must still follow its own entry.
#[test]
#[ignore = "slow"]
fn concurrent_requests_have_separate_timelines() {
    let (cluster, _wal_block) = cluster_with_blockable_wal("attic");
    let mut traced_entries = BTreeSet::new();

    // Each member gets 18 traced puts, which exceeds `TRACE_LIMIT` unless it frees old traces.
    for _ in 0..9 {
        let mut puts = Vec::new();
        for client in 0..12 {
            let command = if client % 2 == 0 { TRACED_PUT } else { PLAIN_PUT };
            let member = client % cluster.size();
            puts.push((command, cluster.cli(member).spawn(command)));
        }

        for (command, put) in puts {
            let output = put.wait();
            assert!(output.is_success(), "{output:?}");
            assert_eq!(output.stdout, "OK\n");

            if command == TRACED_PUT {
                let is_new = traced_entries.insert(traced_entry(&output.stderr));
                assert!(is_new, "an entry was traced twice: {output:?}");
            } else {
                assert_eq!(output.stderr, "");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_request_beyond_the_limit_runs_without_a_timeline() {
    // No put can commit while the WAL of `attic` is blocked, so all of them overlap.
    let (mut cluster, wal_block) = cluster_with_blockable_wal("attic");
    cluster.kill("shed");
    wal_block.begin();
    let cli = cluster.cli("hall");
    let puts: Vec<_> = (0..TRACE_LIMIT + 1).map(|_| cli.spawn(TRACED_PUT)).collect();
    wait_for_pending_proposals(&cluster, "hall", puts.len());
    wal_block.release();

    let mut explanations = Vec::new();
    for put in puts {
        let output = put.wait();
        assert!(output.is_success(), "{output:?}");
        explanations.extend(no_timeline_explanation(&output.stderr));
    }

    assert_eq!(explanations.len(), 1, "{explanations:?}");
    assert_message("explanation", &explanations[0]);
}

fn no_timeline_explanation(trace: &str) -> Option<String> {
    trace.lines().find(|line| line.contains(NO_TIMELINE)).map(|line| line.trim().to_owned())
}

/// A timeline contains the names of members, so it needs the same credentials as `member list`.
#[test]
#[ignore = "slow"]
fn only_users_who_may_list_members_get_a_timeline() {
    let server = Server::new().args("--bcrypt-cost=4 --name=cellar").started();
    let cli = server.cli();
    cli.ok("user add root:r");
    cli.ok("user grant-role root root");
    cli.ok("user add alice:a");
    cli.ok("auth enable");

    // None of these users may write. Only the last login is valid, and so may list the members.
    for login in ["", "--user=alice:wrong", "--user=alice:a"] {
        let put = format!("put k v {login}");
        cli.fails(&put);
        let trace = trace_of(&cli, &put);

        let may_list_members = cli.run(format!("member list {login}")).is_success();
        assert_eq!(trace.contains("cellar"), may_list_members, "{trace}");
        assert_eq!(trace.contains(NO_TIMELINE), !may_list_members, "{trace}");
    }
    assert_eq!(cli.ok("get k --user=root:r"), "");

    let trace = cli.run("put k v --trace --user=root:r").stderr;
    assert_contains_in_order(&trace, &["cellar", "committed"]);
}

#[test]
fn a_server_that_cannot_trace_gets_the_request_only_once() {
    let response_without_trace = Reply::ok(json!({"header": {"revision": "2"}}));
    let server = MockServer::with_replies(vec![response_without_trace]);

    let output = server.cli().run("put k v --trace");

    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout, "OK\n");
    assert_eq!(server.requests().len(), 1);
    assert_message("explanation", &no_timeline_explanation(&output.stderr).unwrap());
}
