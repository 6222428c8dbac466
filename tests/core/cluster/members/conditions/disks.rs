//! Conditions for full, slow and hanging disks.
//!
//! A *condition* is a problem that `solder status` reports. Each test starts the members `m0` to
//! `m2`, with `m1` as the leader. It causes a fault, waits until `m0` reports the expected
//! condition, and then repairs the fault.

use std::fs;

use test_support::fault::SmallDisk;
use test_support::{Cli, Process, Server, require, wait};

use super::{ConditionFixture, Expected};
use crate::cluster::helpers::disks::{MIB, restart_with_full_disk, stop_and_move_data};
use crate::cluster::helpers::metrics::wait_for_metric;

/// The index of `m2`, which has the faulty disk.
const FAULTY: usize = 2;

/// The summary of `solder status` when `m2` cannot take over.
const NO_FAILOVER_SUMMARY: &str = "no failover: writes stop if m0 or m1 fails";

fn require_strace() {
    require::root("to trace a server");
    require::programs(&["strace"]);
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
#[ignore = "needs root"]
fn reports_a_full_disk() {
    let disk = SmallDisk::mount(64 * MIB);
    let expected = Expected { code: "disk-full", subject: "m2" };
    let mut fixture = ConditionFixture::start(expected);

    stop_and_move_data(&mut fixture.cluster, FAULTY, &disk);
    restart_with_full_disk(&mut fixture.cluster, FAULTY, &disk);

    fixture.wait_until_in_status_and_metrics();
    wait::until("the full board cannot replace a failed voter", || {
        fixture.cluster.cli("m0").run("status").stdout.contains(NO_FAILOVER_SUMMARY)
    });
    // The full board also exports the condition itself, in a metric without `cluster` in its name.
    let own_series = r#"solder_condition{code="disk-full",severity="error",subject="m2"}"#;
    wait_for_metric(&fixture.cluster, FAULTY, own_series, 1.0);

    disk.free();
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "needs root and strace"]
fn reports_a_slow_disk() {
    require_strace();
    let expected = Expected { code: "disk-slow", subject: "m2" };
    let mut fixture = ConditionFixture::start(expected);
    // A sync is slow from 250 ms. The condition needs four more slow syncs than fast syncs.
    let delay_ms = 300;
    let slow_syncs = delay_syncs(fixture.cluster.server(FAULTY), delay_ms);

    // Without `m1`, each put waits for a separate sync of `m2`.
    // `m1` is the leader, so hand over first. Killing it then causes no election.
    fixture.cluster.move_leader_to(0);
    fixture.cluster.kill("m1");
    for _ in 0..8 {
        fixture.cluster.put("m0", "key", "v");
    }
    fixture.wait_until_in_status_and_metrics();

    // The member needs new syncs to notice that its disk is fast again.
    drop(slow_syncs);
    wait::until("the disk is fast again", || {
        fixture.cluster.put("m0", "key", "v");
        fixture.find_condition().is_none()
    });
    fixture.wait_until_cleared();
}

#[test]
#[ignore = "needs root and strace"]
fn reports_a_hanging_disk() {
    require_strace();
    let expected = Expected { code: "board-stalled", subject: "m2" };
    let fixture = ConditionFixture::start(expected);
    let delay_ms = 100_000;
    let hanging_syncs = delay_syncs(fixture.cluster.server(FAULTY), delay_ms);

    // The other two members commit these 7 MB, and `m2` falls behind. A board counts as stalled
    // once it has applied no change for 15 s.
    for _ in 0..14 {
        fixture.cluster.put("m0", "key", &"v".repeat(500_000));
    }
    fixture.wait_until_in_status_and_metrics();

    drop(hanging_syncs);
    fixture.cluster.put("m0", "key", "v");
    fixture.wait_until_cleared();
}

/// NOSPACE is etcd's alarm that makes a cluster reject puts.
#[test]
#[ignore = "slow"]
fn reports_a_nospace_alarm() {
    let expected = Expected { code: "alarm-nospace", subject: "m2" };
    let fixture = ConditionFixture::start(expected);

    fixture.raise_nospace_alarm("m2");
    let condition = fixture.wait_until_in_status_and_metrics();

    fixture.run_suggested_command(&condition, "solder alarm disarm");
    fixture.wait_until_cleared();
}
