//! `--trace`, and the slowest stage in the slow request warning.

use std::io::Write as _;
use std::process::{Child, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use test_support::cluster::Cluster;
use test_support::fault::Hold;
use test_support::http::{Connection, Request};
use test_support::program;
use test_support::server::Server;
use test_support::wait::until;

use super::board::{Board, Ended};
use super::scripted::{Reply, Scripted};

/// How long a slow disk takes to sync. It is far above the delays of a busy machine.
const SLOW_SYNC: Duration = Duration::from_secs(2);

pub(super) fn spawn(endpoint: impl ToString, command: &str) -> Child {
    let mut solder = program::command(env!("CARGO_BIN_EXE_solder"));
    solder.env_clear().env("SOLDER_ENDPOINTS", endpoint.to_string()).args(command.split(' '));
    solder
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("solder starts")
}

fn finish(child: Child) -> Ended {
    let ended = child.wait_with_output().expect("solder ends");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (ended.status.code().expect("a status"), text(&ended.stdout), text(&ended.stderr))
}

pub(super) fn run(endpoint: impl ToString, command: &str) -> Ended {
    finish(spawn(endpoint, command))
}

#[track_caller]
fn assert_in_order(trace: &str, steps: &[&str]) {
    let mut rest = trace;
    for step in steps {
        rest =
            rest.split_once(step).unwrap_or_else(|| panic!("no {step:?} in its place:\n{trace}")).1;
    }
}

#[track_caller]
fn assert_slowest(trace: &str, stage: &str) {
    let last = trace.lines().rfind(|line| !line.starts_with("Error: ")).unwrap_or_default();
    assert!(last.starts_with(&format!("Slowest stage: {stage}, ")), "{trace}");
}

/// `hall` leads, and the returned hold stalls the disk of `held`. Only requests that wait for that
/// disk count as slow.
pub(super) fn three(held: &str) -> (Cluster, Hold) {
    let mut cluster = Cluster::named(&["hall", "attic", "shed"]);
    cluster.flags.push("--warning-unary-request-duration=1900ms".to_owned());
    let hold = Hold::new(cluster.server_mut(held), "WAL sync");
    let cluster = cluster.bootstrap();
    cluster.move_leader_to(0);
    cluster.all().into_iter().for_each(|member| cluster.put(member, "first", "1"));
    (cluster, hold)
}

/// The number of requests that wait for Raft at `member`.
fn pending(cluster: &Cluster, member: &str) -> usize {
    let mut connection = Connection::open(cluster.address(member)).expect("a connection");
    let metrics = connection.call(&Request::get("/metrics")).expect("metrics");
    let count =
        metrics.text().lines().find_map(|line| line.strip_prefix("etcd_server_proposals_pending "));
    count.expect("the metric").parse().expect("a number")
}

/// Runs a put at `member` while the held disk needs `SLOW_SYNC`. Returns the trace.
fn put_with_slow_disk(cluster: &Cluster, member: &str, hold: Hold) -> String {
    hold.begin();
    let put = spawn(cluster.address(member), "put k v --trace --command-timeout=60s");
    until("the put is pending", || pending(cluster, member) > 0);
    hold.wait();
    thread::sleep(SLOW_SYNC);
    drop(hold);
    let (status, output, trace) = finish(put);
    assert_eq!((status, &*output), (0, "OK\n"), "{trace}");
    trace
}

#[test]
fn the_leader_names_the_follower_with_the_slow_disk() {
    let (mut cluster, hold) = three("attic");
    cluster.kill("shed");
    let trace = put_with_slow_disk(&cluster, "hall", hold);
    let steps = [
        "received by hall, the leader",
        "proposed as entry ",
        "written to the WAL and synced",
        "acknowledged by attic",
        "committed",
        "applied",
        "answered",
        "Not acknowledged before the response: shed\n",
    ];
    assert_in_order(&trace, &steps);
    assert_slowest(&trace, "waiting for attic");
    cluster.wait_for_log("hall", " ms. Slowest stage: waiting for attic, ");
}

#[test]
fn the_leader_names_its_own_slow_disk() {
    let (mut cluster, hold) = three("hall");
    cluster.kill("shed");
    let trace = put_with_slow_disk(&cluster, "hall", hold);
    assert_in_order(&trace, &["acknowledged by attic", "synced", "committed"]);
    assert_slowest(&trace, "syncing the WAL on hall");
    cluster.wait_for_log("hall", "Slowest stage: syncing the WAL on hall, ");
}

#[test]
fn a_follower_with_a_slow_disk_does_not_blame_the_leader() {
    let (mut cluster, hold) = three("attic");
    cluster.kill("shed");
    let trace = put_with_slow_disk(&cluster, "attic", hold);
    let steps = [
        "received by attic, a follower",
        "forwarded to the leader, hall",
        "replicated to this member as entry ",
        "synced",
        "committed",
        "applied",
        "answered",
        "The leader has the full timeline. Point --endpoints at it, or run this command on hall",
    ];
    assert_in_order(&trace, &steps);
    assert!(!trace.contains("acknowledged"), "{trace}");
    assert_slowest(&trace, "syncing the WAL on attic");
    cluster.wait_for_log("attic", "Slowest stage: syncing the WAL on attic, ");
}

#[test]
fn a_follower_names_its_slow_disk_when_the_others_commit_without_it() {
    let (cluster, hold) = three("attic");
    hold.begin();
    // The follower learns of the commit from the next heartbeat. If that arrives immediately, try
    // again.
    until("a trace names the disk", || {
        let (status, _, trace) =
            run(cluster.address("attic"), "put k v --trace --command-timeout=60s");
        assert!(status == 0 && !trace.contains("synced"), "{trace}");
        trace.contains("Slowest stage: syncing the WAL on attic, ")
    });
}

/// `hall` led until it froze with its connections open. Only requests that wait for the election
/// count as slow.
fn three_with_a_frozen_leader() -> Cluster {
    let mut cluster = Cluster::named(&["hall", "attic", "shed"]);
    cluster.flags.extend(
        ["--warning-unary-request-duration=1900ms", "--election-timeout=5000"].map(str::to_owned),
    );
    let cluster = cluster.bootstrap();
    cluster.move_leader_to(0);
    cluster.put(1, "first", "1");
    cluster.signal("hall", Signal::STOP);
    cluster
}

#[test]
fn a_write_that_an_election_interrupts_does_not_blame_the_new_leader() {
    let cluster = three_with_a_frozen_leader();
    run(cluster.address("attic"), "put k v --command-timeout=60s");
    cluster.wait_for_log("attic", " ms. Slowest stage: waiting for a leader, ");
}

/// One of the two followers wins the election, so this covers a read at the new leader and a read
/// at its follower.
#[test]
fn a_read_that_waits_for_a_frozen_leader_does_not_blame_a_healthy_member() {
    let cluster = three_with_a_frozen_leader();
    let command = "get first --trace --command-timeout=60s";
    for (member, get) in
        ["attic", "shed"].map(|member| (member, spawn(cluster.address(member), command)))
    {
        let (_, _, trace) = finish(get);
        let is_slowest =
            |stage: &&str| trace.contains(&format!("Slowest stage: waiting for {stage}, "));
        assert!(["hall", "a leader"].iter().any(is_slowest), "{trace}");
        cluster.wait_for_log(
            member,
            "to return its first results. Slowest stage: waiting for a leader, ",
        );
    }
}

#[test]
fn a_follower_blames_its_disk_for_the_sync_of_an_earlier_entry() {
    let (mut cluster, hold) = three("attic");
    hold.begin();
    cluster.put(0, "earlier", "1");
    until("the earlier sync is held", || hold.is_reached());
    cluster.kill("shed");
    let trace = put_with_slow_disk(&cluster, "attic", hold);
    assert_slowest(&trace, "syncing the WAL on attic");
    cluster.wait_for_log("attic", "Slowest stage: syncing the WAL on attic, ");
}

#[test]
fn gets_and_transactions_print_the_same_with_a_trace() {
    let (mut cluster, _hold) = three("attic");
    cluster.kill("shed");
    let traced = |member: &str, command: &str| {
        let (status, output, trace) = run(cluster.address(member), &format!("{command} --trace"));
        let (plain_status, plain_output, _) = run(cluster.address(member), command);
        assert_eq!((status, output), (plain_status, plain_output), "{trace}");
        trace
    };
    let steps =
        ["acknowledged by attic", "read index ", " confirmed by a quorum", "answered", ": shed\n"];
    assert_in_order(&traced("hall", "get first -w json"), &steps);
    let steps = [
        "forwarded to the leader, hall",
        " confirmed by hall",
        "answered",
        "The leader has the full",
    ];
    assert_in_order(&traced("attic", "get first"), &steps);
    let local = traced("attic", "get first --consistency=s");
    assert!(
        local.contains("answered from the local store") && !local.contains("leader"),
        "{local}"
    );
    assert_in_order(
        &traced("hall", "get first --rev=999"),
        &["failed", "Slowest", "future revision"],
    );
    assert_in_order(
        &traced("hall", "put first 2 --if-absent"),
        &["committed", "nothing was changed"],
    );

    let mut txn = spawn(cluster.address("hall"), "txn --trace");
    txn.stdin
        .take()
        .expect("an input")
        .write_all(b"\nput a 1\nget first\n\n\n")
        .expect("solder reads");
    let (status, output, trace) = finish(txn);
    assert_eq!((status, &*output), (0, "SUCCESS\n\nOK\n\nfirst\n1\n"), "{trace}");
    assert_in_order(
        &trace,
        &["/v3/kv/txn", "acknowledged by attic", "committed", "answered", "Slowest"],
    );
}

#[test]
fn a_timeout_shows_the_followers_that_never_acknowledged() {
    let (mut cluster, hold) = three("attic");
    cluster.kill("shed");
    // The follower still answers heartbeats, so the leader stays in office.
    hold.begin();
    let (status, output, trace) =
        run(cluster.address("hall"), "put k v --trace --command-timeout=2s");
    assert_eq!((status, &*output), (1, ""), "{trace}");
    assert_in_order(
        &trace,
        &["synced", "failed", "Not acknowledged", "Error: context deadline exceeded"],
    );
    let slowest =
        trace.lines().find(|line| line.starts_with("Slowest stage: waiting for a quorum ("));
    assert!(slowest.is_some_and(|line| line.contains("attic") && line.contains("shed")), "{trace}");
    assert!(!trace.contains("committed"), "{trace}");

    cluster.kill("attic");
    for command in ["put k v --command-timeout=1s", "get k --command-timeout=1s"] {
        let mut traced = Ended::default();
        until("there is no leader", || {
            traced = run(cluster.address("hall"), &format!("{command} --trace"));
            traced.2.contains("received by hall, which has no leader")
        });
        assert_slowest(&traced.2, "waiting for a leader");
        assert_in_order(&traced.2, &["failed", "Error: context deadline exceeded"]);
        assert_eq!(traced.0, run(cluster.address("hall"), command).0);
    }
}

#[test]
fn a_slow_read_is_logged_with_its_stage() {
    let (mut cluster, _hold) = three("attic");
    cluster.kill("shed");
    cluster.kill("attic");
    assert_eq!(run(cluster.address("hall"), "get k --command-timeout=60s").0, 1);
    cluster
        .wait_for_log("hall", "to return its first results. Slowest stage: waiting for a leader, ");
}

/// All clients write the same bytes, and each trace must still follow its own entry.
#[test]
fn concurrent_requests_have_separate_traces() {
    let (cluster, _hold) = three("attic");
    let commands = ["put k v --trace --command-timeout=60s", "put k v --command-timeout=60s"];
    let mut entries = Vec::new();
    // Each member gets more traces than it accepts at once, so it must have released them.
    for _ in 0..9 {
        let puts = Vec::from_iter((0..12).map(|n| spawn(cluster.address(n % 3), commands[n % 2])));
        for (n, (status, output, trace)) in puts.into_iter().map(finish).enumerate() {
            assert_eq!((status, &*output), (0, "OK\n"), "{trace}");
            if n % 2 == 1 {
                assert_eq!(trace, "");
                continue;
            }
            assert_eq!(
                [" as entry ", "committed"].map(|step| trace.matches(step).count()),
                [1, 1],
                "{trace}"
            );
            let entry =
                trace.lines().find_map(|line| line.split_once(" as entry ")).expect("an entry").1;
            assert!(!entries.contains(&entry.to_owned()), "entry {entry} was traced twice");
            entries.push(entry.to_owned());
        }
    }
}

#[test]
fn requests_beyond_the_limit_run_without_a_trace() {
    let (mut cluster, hold) = three("attic");
    cluster.kill("shed");
    hold.begin();
    let puts = Vec::from_iter(
        (0..17).map(|_| spawn(cluster.address("hall"), "put k v --trace --command-timeout=60s")),
    );
    until("all puts are pending", || pending(&cluster, "hall") >= 17);
    drop(hold);
    let ended = Vec::from_iter(puts.into_iter().map(finish));
    assert!(ended.iter().all(|(status, ..)| *status == 0), "{ended:?}");
    let untraced =
        ended.iter().filter(|(.., trace)| trace.contains("too many requests are being traced"));
    assert_eq!(untraced.count(), 1, "{ended:?}");
}

#[test]
fn a_large_response_has_a_trace() {
    let board = Board::new();
    assert_eq!(board.feed(&["put", "k"], &[b'x'; 300_000]).0, 0);
    let (status, output, trace) = board.run(&["get", "k", "--trace"]);
    assert_eq!((status, output.len()), (0, 300_003), "{trace}");
    assert_in_order(&trace, &["answered from the local store", "Slowest stage: "]);
}

#[test]
fn member_names_need_a_credential() {
    let board = Board(Server::new().args(["--bcrypt-cost=4", "--name=cellar"]).started());
    for command in
        ["user add root:r", "user grant-role root root", "user add alice:a", "auth enable"]
    {
        board.ok(&Vec::from_iter(command.split(' ')));
    }
    for user in ["", " --user=alice:wrong", " --user=alice:a"] {
        let (status, output, trace) = run(board.0.address(), &format!("put k v --trace{user}"));
        let plain = run(board.0.address(), &format!("put k v{user}"));
        assert!((status, output) == (1, plain.1) && trace.ends_with(&plain.2), "{trace}");
        let may_list = run(board.0.address(), &format!("member list{user}")).0 == 0;
        assert_eq!(
            (trace.contains("cellar"), trace.contains("No timeline")),
            (may_list, !may_list),
            "{trace}"
        );
    }
    assert_eq!(board.ok(&["get", "k", "--user=root:r"]), "");
    assert_in_order(
        &board.run(&["put", "k", "v", "--trace", "--user=root:r"]).2,
        &["cellar", "committed"],
    );
}

#[test]
fn an_older_server_runs_the_request_once() {
    let server =
        Scripted::new(vec![Reply::Whole(200, r#"{"header":{"revision":"2"}}"#.to_owned())]);
    let (status, output, trace) = run(server.address, "put k v --trace");
    assert_eq!((status, &*output, server.asked().len()), (0, "OK\n", 1), "{trace}");
    assert!(trace.contains("No timeline: this server cannot trace"), "{trace}");
}
