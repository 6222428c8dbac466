//! Conditions for full, slow and hanging disks.
//!
//! A *condition* is a problem that a board reports in `solder status`, identified by a code.
//! `ConditionFixture::start(code, subject)` starts the members `m0` to `m2`, with `m1` as the
//! leader, and names the condition that the test is about. `expect_reported` waits until the status
//! and the metrics of `m0` show that condition, and `expect_cleared` waits until they do not.
//! `run_suggested_command` runs the command that the condition gives as its fix.
//!
//! `SmallDisk` is a small file system. `restart_with_full_disk` fills it, and `free` undoes that. A
//! *spare* voter is one that the cluster could lose without losing its quorum.

use std::fs;

use test_support::fault::SmallDisk;
use test_support::{Cli, Process, Server, skip, wait};

use super::ConditionFixture;
use crate::cluster::helpers::disks::{MIB, restart_with_full_disk, stop_and_move_data};
use crate::cluster::helpers::metrics::wait_for_metric;

/// The summary of `solder status` when member 2 cannot take over.
const NO_FAILOVER_SUMMARY: &str = "no failover: writes stop if m0 or m1 fails";

fn can_trace() -> bool {
    skip::require_root("to trace a server") && skip::require_programs(&["strace"])
}

/// Delays each of the server's syncs, until the returned process is dropped.
fn delay_syncs(server: &Server, delay_ms: u32) -> Process {
    let pid = server.pid();
    let strace = Cli::new().program("strace").spawn(format!(
        "-f -qq -o /dev/null -e trace=fdatasync \
         -e inject=fdatasync:delay_exit={delay_ms}ms -p {pid}"
    ));
    wait::until("strace is attached", || are_all_threads_traced(pid));
    strace
}

fn are_all_threads_traced(pid: i32) -> bool {
    let mut threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    threads.all(|thread| {
        let status = fs::read_to_string(thread.path().join("status"));
        status.is_ok_and(|status| !status.contains("TracerPid:\t0\n"))
    })
}

#[test]
fn reports_a_full_disk() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let Some(mut fixture) = ConditionFixture::start("disk-full", "m2") else { return };

    stop_and_move_data(&mut fixture.cluster, 2, &disk);
    restart_with_full_disk(&mut fixture.cluster, 2, &disk);

    fixture.expect_reported();
    wait::until("the full board does not count as a spare voter", || {
        fixture.cluster.cli(0).run("status").stdout.contains(NO_FAILOVER_SUMMARY)
    });
    // The full board also exports the condition itself, in a metric without `cluster` in its name.
    let own_series = r#"solder_condition{code="disk-full",severity="error",subject="m2"}"#;
    wait_for_metric(&fixture.cluster, 2, own_series, 1.0);

    disk.free();
    fixture.expect_cleared();
}

#[test]
fn reports_a_slow_disk() {
    if !can_trace() {
        return;
    }
    let Some(mut fixture) = ConditionFixture::start("disk-slow", "m2") else { return };
    // A sync is slow from 250 ms. The condition needs four more slow syncs than fast syncs.
    let delay_ms = 300;
    let slow_syncs = delay_syncs(fixture.cluster.server(2), delay_ms);

    // Without member 1, each put waits for a separate sync of member 2.
    // Member 1 is the leader, so hand over first. Killing it then causes no election.
    fixture.cluster.move_leader_to(0);
    fixture.cluster.kill(1);
    for _ in 0..8 {
        fixture.cluster.put(0, "key", "v");
    }
    fixture.expect_reported();

    // The member needs new syncs to notice that its disk is fast again.
    drop(slow_syncs);
    wait::until("the disk is fast again", || {
        fixture.cluster.put(0, "key", "v");
        fixture.find_condition().is_none()
    });
    fixture.expect_cleared();
}

#[test]
fn reports_a_hanging_disk() {
    if !can_trace() {
        return;
    }
    let Some(fixture) = ConditionFixture::start("board-stalled", "m2") else { return };
    let delay_ms = 100_000;
    let hanging_syncs = delay_syncs(fixture.cluster.server(2), delay_ms);

    // The other two members commit these 7 MB, and member 2 falls behind. A board counts as stalled
    // once it has applied no change for 15 s.
    for _ in 0..14 {
        fixture.cluster.put(0, "key", &"v".repeat(500_000));
    }
    fixture.expect_reported();

    drop(hanging_syncs);
    fixture.cluster.put(0, "key", "v");
    fixture.expect_cleared();
}

/// NOSPACE is etcd's alarm that makes a cluster reject puts.
#[test]
fn reports_a_nospace_alarm() {
    let Some(fixture) = ConditionFixture::start("alarm-nospace", "m2") else { return };

    fixture.raise_nospace_alarm(2);
    let condition = fixture.expect_reported();

    fixture.run_suggested_command(&condition, "solder alarm disarm");
    fixture.expect_cleared();
}
