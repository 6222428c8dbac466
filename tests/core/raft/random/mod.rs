//! Runs Raft clusters under random faults.
//!
//! Each seed selects a cluster size and how often each action occurs (`workload`). The simulator
//! (`cluster`) then loses, duplicates and reorders messages, partitions the network, crashes nodes,
//! delays disks and stores, and changes the members and the leader. Raft's safety properties are
//! checked after every step (`safety`). At the end all faults stop, and the cluster must commit a
//! new entry on every member.
//!
//! To show that the checks work, the `finds_bug_*` tests each enable one deliberate bug in the
//! node, and expect some seed to fail. Bugs that random runs rarely trigger have golden scripts
//! instead (`tests/core/scripts/raft/*_bug_*`).

mod cluster;
mod network;
mod safety;
mod workload;

use solder_base::types::{Bug, Bugs};
use test_support::random;

use self::cluster::RandomCluster;

const STEPS_PER_RUN: u32 = 4_000;

/// Each deliberate bug must be detected by a seed below this one.
const BUG_SEEDS_MAX: u64 = 5_000;

/// To save time, the search starts just before the seeds that detect the two rarest bugs.
const FIRST_BUG_SEED: u64 = 470;

#[test]
fn stays_safe_and_recovers_under_random_faults() {
    let ignore_result = |()| {};
    random::run_seeds(
        random::seed_range(0..200),
        |seed| simulate(seed, Bugs::default()),
        ignore_result,
    );
}

#[test]
fn finds_bug_vote_sent_before_sync() {
    assert_detected(Bug::VoteNotSynced);
}

#[test]
fn finds_bug_append_acknowledged_before_sync() {
    assert_detected(Bug::AckBeforeSync);
}

#[test]
fn finds_bug_stale_read_after_election() {
    assert_detected(Bug::StaleReadAfterElection);
}

#[test]
fn finds_bug_read_from_paused_leader() {
    assert_detected(Bug::ReadFromPausedLeader);
}

fn simulate(seed: u64, bugs: Bugs) -> Result<(), String> {
    let mut cluster = RandomCluster::new(seed, bugs);
    for _ in 0..STEPS_PER_RUN {
        cluster.step()?;
    }
    cluster.check_recovery()
}

fn assert_detected(bug: Bug) {
    for seed in (FIRST_BUG_SEED..BUG_SEEDS_MAX).chain(0..FIRST_BUG_SEED) {
        if let Err(violation) = simulate(seed, Bugs::only(bug)) {
            println!("seed {seed} detects {bug:?}: {violation}");
            return;
        }
    }
    panic!("none of {BUG_SEEDS_MAX} seeds detects {bug:?}");
}
