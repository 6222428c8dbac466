//! `--trace`, and the server's warning about slow requests.
//!
//! With `--trace`, a command prints a timeline of its request on standard error: one line for each
//! step with its time, and then the slowest stage. The times vary, so the tests look for the names
//! of the steps.
//!
//! A *stage* is something that a request waits for, such as a WAL sync, another member, or an
//! election.

mod slowest_stage;
mod timeline;

use test_support::fault::Hold;
use test_support::{Cluster, wait};

/// Precedes the name of the stage, in a trace.
const SLOWEST_STAGE: &str = "Slowest stage: ";

/// Starts `hall`, `attic` and `shed`, with `hall` as the leader. After [`Hold::begin`], the WAL
/// syncs of `slow_member` block. All members have the key `first`.
pub(super) fn cluster_with_blockable_wal(slow_member: &str) -> (Cluster, Hold) {
    let mut cluster = stopped_cluster();
    let wal_block = Hold::new(cluster.server_mut(slow_member), "WAL sync");

    let cluster = cluster.bootstrap();
    cluster.move_leader_to(0);
    for member in cluster.all() {
        cluster.put(member, "first", "1");
    }
    (cluster, wal_block)
}

/// Creates `hall`, `attic` and `shed`. Their threshold for slow requests is high enough that only
/// the injected faults cause a warning, even on a busy machine.
fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::named(&["hall", "attic", "shed"]);
    cluster.flags.push("--warning-unary-request-duration=1900ms".to_owned());
    cluster
}

/// Waits until at least `count` requests are waiting for Raft at `member`.
#[track_caller]
fn wait_for_pending_proposals(cluster: &Cluster, member: &str, count: usize) {
    wait::until("the proposals are pending", || {
        cluster.server(member).metric("etcd_server_proposals_pending").unwrap() >= count as f64
    });
}

/// Asserts that the trace contains these texts in this order.
#[track_caller]
fn assert_contains_in_order(trace: &str, steps: &[&str]) {
    let mut rest = trace;
    for step in steps {
        let Some((_, after_step)) = rest.split_once(step) else {
            panic!("{step:?} is missing or out of order:\n{trace}");
        };
        rest = after_step;
    }
}
