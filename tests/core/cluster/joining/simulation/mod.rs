//! Simulates boards that form a cluster from one discovery token. Whatever goes wrong, the token
//! must never create two clusters.
//!
//! Each board registers with a discovery service. The first registered board founds the cluster,
//! and the others join it. The boards' decisions (`join::next_step`), the service's registry and
//! its store are the real code. The network, the boards' disks and all faults are simulated, and a
//! seed determines the whole run.
//!
//! ```text
//! cargo test --test integration joining::simulation                  # the default seeds
//! SEED=17 cargo test --test integration joining::simulation          # one seed
//! SEEDS=0..1500 cargo test --test integration joining::simulation    # enough seeds to check the coverage
//! ```

mod board;
mod checker;
mod discovery;
mod run;
mod stats;

use std::ops::Range;

use test_support::random;

use self::run::{Bug, Simulation};
use self::stats::Stats;

const SEEDS: Range<u64> = 0..200;

/// The coverage thresholds apply to runs with at least this many seeds, as in CI.
const SEEDS_FOR_COVERAGE: u64 = 1500;

/// Each deliberate bug must be found within this many seeds.
const SEEDS_PER_BUG: u64 = 100;

#[test]
fn one_token_creates_at_most_one_cluster() {
    let seeds = random::seed_range(SEEDS);
    let seed_count = seeds.end - seeds.start;

    let mut total = Stats::default();
    // `None` runs the boards without a deliberate bug.
    random::run_seeds(seeds, |seed| Simulation::new(seed, None).run(), |stats| total.add(&stats));

    eprintln!("{seed_count} seeds: {total:?}");
    if seed_count >= SEEDS_FOR_COVERAGE {
        // Check that each kind of event, such as a crash or a lost message, occurred often enough.
        total.assert_coverage();
    }
}

#[test]
fn same_seed_gives_the_same_run() {
    for seed in random::seeds(SEEDS).take(20) {
        assert_eq!(Simulation::new(seed, None).run(), Simulation::new(seed, None).run());
    }
}

#[test]
fn finds_every_deliberate_bug() {
    // Each bug breaks the boards' logic in one way. A board founds the cluster itself after three
    // failed attempts to join. The board with the lowest ID founds the cluster. A registration that
    // was made without the cluster's secret counts as a board.
    for bug in [Bug::FoundAfterTimeout, Bug::OrderById, Bug::TrustForeignRegistrations] {
        let Some((seed, error)) = first_failure(bug) else { panic!("{bug:?} was not found") };
        eprintln!("{bug:?}: seed {seed}: {error}");
    }
}

/// Returns the first seed that fails with `bug`, and its error.
fn first_failure(bug: Bug) -> Option<(u64, String)> {
    for seed in 0..SEEDS_PER_BUG {
        if let Err(error) = Simulation::new(seed, Some(bug)).run() {
            return Some((seed, error));
        }
    }
    None
}
