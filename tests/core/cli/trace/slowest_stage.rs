//! When a request is slow, its trace must name the real cause, and the server must log a warning.
//!
//! `--trace` prints the steps of a request on standard error, and then its slowest *stage*: what it
//! waited for longest. A server logs any request that takes over 1.9 s.
//!
//! The cluster has the leader `hall`, and the followers `attic` and `shed`. A `Hold` blocks the WAL
//! syncs of one member from `begin` until `release`. Many tests kill `shed`, so that a write needs
//! the disks of both other members.

use std::thread;
use std::time::Duration;

use test_support::fault::Hold;
use test_support::{Cluster, assert_contains, wait};

use super::{
    SLOWEST_STAGE, assert_contains_in_order, cluster_with_blockable_wal, stopped_cluster,
    wait_for_pending_proposals,
};

/// How long a slow disk takes to sync. It is far above the delays of a busy machine.
const SLOW_SYNC: Duration = Duration::from_secs(2);

/// The beginnings of the log's warnings about a write and a read.
const SLOW_WRITE_WARNING: &str = "slow request: put took ";
const SLOW_READ_WARNING: &str = "slow request: range ";

/// Runs a put at `member` while the held disk needs [`SLOW_SYNC`], and returns the trace.
fn trace_put_with_slow_disk(cluster: &Cluster, member: &str, wal_block: &Hold) -> String {
    wal_block.begin();
    let put = cluster.cli(member).spawn("put k v --trace --command-timeout=60s");
    // Start the delay only when the put has reached the server and a sync is stuck. The put then
    // takes at least 2 s, which is above the 1.9 s at which the server logs a warning.
    wait_for_pending_proposals(cluster, member, 1);
    wal_block.wait();
    thread::sleep(SLOW_SYNC);
    wal_block.release();

    let output = put.wait();
    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout, "OK\n");
    output.stderr
}

/// Returns the text that names `stage` as the slowest. Its duration follows the comma.
fn slowest_stage_text(stage: &str) -> String {
    format!("{SLOWEST_STAGE}{stage}, ")
}

/// Asserts that the trace ends with this slowest stage. Only the command's error may follow.
#[track_caller]
fn assert_slowest(trace: &str, stage: &str) {
    let last_line = trace.lines().rfind(|line| !line.starts_with("Error: ")).unwrap();
    assert!(last_line.starts_with(&slowest_stage_text(stage)), "{trace}");
}

#[test]
#[ignore = "slow"]
fn the_leader_names_the_follower_with_the_slow_disk() {
    let (mut cluster, wal_block) = cluster_with_blockable_wal("attic");
    cluster.kill("shed");

    let trace = trace_put_with_slow_disk(&cluster, "hall", &wal_block);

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
    assert_contains_in_order(&trace, &steps);
    assert_slowest(&trace, "waiting for attic");
    cluster.wait_for_log("hall", SLOW_WRITE_WARNING);
}

#[test]
#[ignore = "slow"]
fn the_leader_names_its_own_slow_disk() {
    let (mut cluster, wal_block) = cluster_with_blockable_wal("hall");
    cluster.kill("shed");

    let trace = trace_put_with_slow_disk(&cluster, "hall", &wal_block);

    assert_contains_in_order(&trace, &["acknowledged by attic", "synced", "committed"]);
    assert_slowest(&trace, "syncing the WAL on hall");
    cluster.wait_for_log("hall", SLOW_WRITE_WARNING);
}

#[test]
#[ignore = "slow"]
fn a_follower_with_a_slow_disk_does_not_blame_the_leader() {
    let (mut cluster, wal_block) = cluster_with_blockable_wal("attic");
    cluster.kill("shed");

    let trace = trace_put_with_slow_disk(&cluster, "attic", &wal_block);

    // A follower cannot see whether the leader is waiting for it. So it blames its own disk for the
    // time from receiving an uncommitted entry until it has synced that entry.
    // Only the leader sees the acknowledgements, so the trace refers the user to it.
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
    assert_contains_in_order(&trace, &steps);
    assert!(!trace.contains("acknowledged"), "{trace}");
    assert_slowest(&trace, "syncing the WAL on attic");
    cluster.wait_for_log("attic", SLOW_WRITE_WARNING);
}

#[test]
fn a_follower_names_its_slow_disk_when_the_others_commit_without_it() {
    let (cluster, wal_block) = cluster_with_blockable_wal("attic");
    wal_block.begin();

    // `hall` and `shed` commit the put while the sync of `attic` is stuck, so the trace has no step
    // "synced". An idle leader tells a follower about a commit when that follower has synced, or
    // else with the next heartbeat. So the time until that heartbeat is the fault of the disk. If
    // the heartbeat happens to come immediately, another stage is the slowest, so try again.
    wait::until("a trace names the disk", || {
        let output = cluster.cli("attic").run("put k v --trace --command-timeout=60s");
        assert!(output.is_success() && !output.stderr.contains("synced"), "{output:?}");
        output.stderr.contains(&slowest_stage_text("syncing the WAL on attic"))
    });
}

/// The sync that is stuck belongs to an earlier put, which `hall` and `shed` have committed. The
/// traced put has to wait behind it, and that time must also count as the fault of the disk.
#[test]
#[ignore = "slow"]
fn a_follower_names_its_disk_while_it_syncs_an_earlier_entry() {
    let (mut cluster, wal_block) = cluster_with_blockable_wal("attic");
    wal_block.begin();
    cluster.put("hall", "earlier", "1");
    wait::until("the earlier sync is held", || wal_block.is_reached());
    cluster.kill("shed");

    let trace = trace_put_with_slow_disk(&cluster, "attic", &wal_block);

    assert_slowest(&trace, "syncing the WAL on attic");
    cluster.wait_for_log("attic", SLOW_WRITE_WARNING);
}

/// Starts a cluster, and pauses its leader `hall`. The others elect a new leader after 5 s or more.
fn cluster_with_paused_leader() -> Cluster {
    let mut cluster = stopped_cluster();
    cluster.flags.push("--election-timeout=5000".to_owned());

    let cluster = cluster.bootstrap();
    let hall = 0;
    cluster.move_leader_to(hall);
    cluster.put("attic", "first", "1");
    cluster.pause("hall");
    cluster
}

#[test]
#[ignore = "slow"]
fn a_write_during_an_election_is_logged_as_slow() {
    let cluster = cluster_with_paused_leader();

    cluster.cli("attic").run("put k v --command-timeout=60s");

    cluster.wait_for_log("attic", SLOW_WRITE_WARNING);
}

#[test]
#[ignore = "slow"]
fn a_read_during_an_election_does_not_blame_a_healthy_member() {
    let cluster = cluster_with_paused_leader();

    // One of the two wins the election, so this covers both the new leader and its follower.
    let command = "get first --trace --command-timeout=60s";
    let attic_get = cluster.cli("attic").spawn(command);
    let shed_get = cluster.cli("shed").spawn(command);

    for (member, get) in [("attic", attic_get), ("shed", shed_get)] {
        let trace = get.wait().stderr;
        // The read waits first for the paused `hall`, and then for the election. The trace measures
        // both, and either may be longer.
        let names_old_leader = trace.contains(&slowest_stage_text("waiting for hall"));
        let names_election = trace.contains(&slowest_stage_text("waiting for a leader"));
        assert!(names_old_leader || names_election, "{trace}");
        cluster.wait_for_log(member, SLOW_READ_WARNING);
    }
}

#[test]
#[ignore = "slow"]
fn a_timeout_names_the_missing_quorum_or_the_missing_leader() {
    let (mut cluster, wal_block) = cluster_with_blockable_wal("attic");
    let cli = cluster.cli("hall");

    // `attic` still responds to heartbeats, so `hall` remains the leader but cannot commit.
    cluster.kill("shed");
    wal_block.begin();
    let trace = cli.fails("put k v --trace --command-timeout=2s");
    let steps = ["synced", "failed", "Not acknowledged", "Error: context deadline exceeded"];
    assert_contains_in_order(&trace, &steps);
    assert!(!trace.contains("committed"), "{trace}");
    let stage = trace.lines().find_map(|line| line.strip_prefix(SLOWEST_STAGE)).unwrap();
    assert!(stage.starts_with("waiting for a quorum ("), "{trace}");
    assert_contains(stage, "attic");
    assert_contains(stage, "shed");

    // Without any follower, `hall` soon steps down.
    cluster.kill("attic");
    for command in ["put k v --command-timeout=1s", "get k --command-timeout=1s"] {
        let traced = wait::until_ok(wait::TIMEOUT, || {
            let output = cli.run(format!("{command} --trace"));
            let has_no_leader = output.stderr.contains("received by hall, which has no leader");
            if has_no_leader { Ok(output) } else { Err(output) }
        });

        assert_slowest(&traced.stderr, "waiting for a leader");
        assert_contains_in_order(&traced.stderr, &["failed", "Error: context deadline exceeded"]);
        assert_eq!(traced.code, cli.run(command).code);
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_read_is_logged_even_without_a_trace() {
    // The WAL is never blocked. Without its followers, `hall` steps down and the read fails.
    let (mut cluster, _wal_block) = cluster_with_blockable_wal("attic");
    cluster.kill("shed");
    cluster.kill("attic");

    cluster.cli("hall").fails("get k --command-timeout=60s");

    cluster.wait_for_log("hall", SLOW_READ_WARNING);
}
