//! Clusters of real processes, each member in a network namespace of its own, under load and with
//! faults.
//!
//! ```text
//!   clients at all members: put, get, txn, compact --> History --+
//!   leases, kept for a while and then left                       +--> judges
//!   large writes now and then
//!   watches, resumed at any member that answers   --> Truth -----+
//!        ^
//!   faults: links cut in one direction or both, cables pulled, kill -9, SIGSTOP, restarts, disks full or slow
//! ```
//!
//! The tests need root and `ip`. Without them, they print a message and test nothing. `SEED=..`
//! repeats the actions (not their results), and `ROUNDS=..` is for long runs.
//! `SOLDER_UNDER_TEST=/usr/bin/etcd` checks the tests themselves.

mod boards;
mod bulk;
mod inject;
mod knobs;
mod leases;
mod locks;
mod pauses;
mod scenes;
mod slow_disk;
mod story;

use test_support::random::{rounds, seed};
use test_support::skip::print_uncaptured;

/// Short timeouts, so that a test has many elections.
const QUICK: [&str; 2] = ["--heartbeat-interval=50", "--election-timeout=500"];

fn by_chance(test: &str, members: usize, rounds: u64) {
    let seed = seed();
    print_uncaptured(&format!(
        "{test}: again with SEED={seed} ROUNDS={rounds} cargo test --test integration {test}"
    ));
    story::by_chance(members, seed, rounds, &QUICK);
}

#[test]
fn three_members_with_random_faults() {
    by_chance("three_members_with_random_faults", 3, rounds(4, 8));
}

#[test]
fn five_members_with_random_faults() {
    by_chance("five_members_with_random_faults", 5, rounds(2, 4));
}
