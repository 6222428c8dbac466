//! Automatic compaction with mixed settings, and across restarts.
//!
//! Compaction deletes the revisions that are older than `--auto-compaction-retention`, which each
//! member sets for itself, with the flag or an environment variable.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::client::{CallError, b64};
use test_support::cluster::Cluster;
use test_support::require;
use test_support::wait::until;

/// The only voter.
const LEADER: usize = 0;

const RETENTION_VARIABLE: &str = "SOLDER_AUTO_COMPACTION_RETENTION";

/// The gRPC code of a read at a compacted revision.
const OUT_OF_RANGE: i64 = 11;

/// Writes a key twice, and returns a revision before the second write.
fn write_history(cluster: &Cluster) -> i64 {
    cluster.put(LEADER, "key", "old");
    let revision = cluster.wait_for_status(LEADER).revision;
    cluster.put(LEADER, "key", "new");
    revision
}

fn is_compacted(cluster: &Cluster, revision: i64) -> bool {
    let response = cluster.client(LEADER).range(&json!({"key": b64(b"key"), "revision": revision}));
    matches!(response, Err(CallError::Rejected { code: OUT_OF_RANGE, .. }))
}

#[test]
#[ignore = "slow"]
fn a_follower_compacts_only_if_the_leader_has_no_setting() {
    require::solder();
    // A learner never leads, so an election cannot change whose setting applies.
    let mut cluster = Cluster::with_voters(1);
    let (learner, _) = cluster.join_learner();
    cluster.set_env(learner, RETENTION_VARIABLE, "1s");
    cluster.stop(learner);
    cluster.spawn(learner);

    let revision = write_history(&cluster);
    // A compaction applies to the whole cluster, so `is_compacted` can check it at the leader.
    until("the learner has compacted", || is_compacted(&cluster, revision));

    // Any setting of the leader overrides the learner's, including "0", which disables compaction.
    for retention in ["0", "1h"] {
        cluster.set_env(LEADER, RETENTION_VARIABLE, retention);
        cluster.stop(LEADER);
        cluster.spawn(LEADER);
        let revision = write_history(&cluster);
        until("the learner has the history", || {
            cluster.wait_for_status(learner).revision > revision
        });

        // With the learner's setting, the history would be compacted within this time.
        sleep(Duration::from_secs(3));
        assert!(!is_compacted(&cluster, revision), "the leader's retention is {retention}");
    }
}

#[test]
#[ignore = "slow"]
fn compacts_even_if_restarted_more_often_than_the_retention_period() {
    require::solder();
    let mut cluster = Cluster::single_member(&["--auto-compaction-retention=6s"]);
    let started = Instant::now();
    let revision = write_history(&cluster);

    // Each process runs for only a third of the retention period.
    for _ in 0..30 {
        sleep(Duration::from_secs(2));
        if is_compacted(&cluster, revision) {
            assert!(started.elapsed() >= Duration::from_secs(6), "history was compacted early");
            return;
        }
        cluster.kill(LEADER);
        cluster.spawn(LEADER);
        cluster.wait_until_serving(LEADER);
    }
    panic!("history was never compacted");
}
