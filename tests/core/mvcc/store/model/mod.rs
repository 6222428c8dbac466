//! Compares the store with a simple reference model, under random commands, reads and faults.
//!
//! The model is a list of all changes, with no database, flushes or garbage collection (GC). Each
//! seed applies the same entries to the model and to several stores. In between, the stores flush,
//! defragment, run out of space and crash, each at its own times. None of that may be visible:
//! every outcome and every read must equal the model's.
//!
//! | Module | Job |
//! |---|---|
//! | `workload`, `catch_up` | The main simulations. Each has a `run` function for one seed |
//! | `large_ranges` | A third simulation, with many keys |
//! | `driver` | Applies entries to the model and the stores, and compares the outcomes |
//! | `checks`, `pinned_reads` | Compare random reads with the model |
//! | `hot_keys` | Compares the cache of hot keys with the model |
//! | `faulty_store` | A store whose background jobs fail at random |
//! | `generator` | Random commands and requests |
//! | `reference` | The model |
//!
//! `SEED=n` runs one seed, and `SEEDS=a..b` several. `OPERATIONS=n` sets the length of a workload.

mod catch_up;
mod checks;
mod driver;
mod faulty_store;
mod generator;
mod hot_keys;
mod large_ranges;
mod pinned_reads;
mod reference;
mod workload;

use std::ops::Range;
use std::panic;

use solder_base::types::{Bug, Bugs};
use test_support::random;

const SEEDS: Range<u64> = 0..150;
const OPERATIONS_PER_SEED: u64 = 800;

#[test]
fn store_matches_the_model() {
    let seeds = random::seed_range(SEEDS);
    let custom_length = random::env_number("OPERATIONS");
    let length = custom_length.unwrap_or(OPERATIONS_PER_SEED);

    let mut total = 0;
    random::run_seeds(
        seeds.clone(),
        |seed| Ok(workload::run(seed, Bugs::default(), length)),
        |operations| total += operations,
    );

    // CI's long run must cover at least half a million operations.
    println!("{total} operations");
    if seeds.count() >= 1000 && custom_length.is_none() {
        assert!(total >= 500_000, "only {total} operations");
    }
}

#[test]
fn large_ranges_match_the_model() {
    // A seed costs much more than in the other simulations, so most seeds are skipped.
    let simulate = |seed: u64| {
        if seed.is_multiple_of(40) {
            large_ranges::run(seed);
        }
        Ok(())
    };
    random::run_seeds(random::seed_range(SEEDS), simulate, |()| {});
}

#[test]
#[ignore = "slow"]
fn lagging_store_catches_up_to_the_same_content() {
    let simulate = |seed| {
        catch_up::run(seed, Bugs::default());
        Ok(())
    };
    random::run_seeds(random::seed_range(SEEDS), simulate, |()| {});
}

/// The bug: a flush does not write the applied index in the same transaction as the data.
#[test]
fn finds_bug_applied_twice() {
    assert_some_seed_fails(|seed| {
        workload::run(seed, Bugs::only(Bug::AppliedTwice), OPERATIONS_PER_SEED);
    });
}

/// The bug: GC deletes records that a transfer has yet to send. A transfer copies the records of
/// one store to a store that has fallen behind.
#[test]
fn finds_bug_compact_past_transfer() {
    assert_some_seed_fails(|seed| catch_up::run(seed, Bugs::only(Bug::CompactPastTransfer)));
}

/// The bug: the cache of hot keys ignores a delete, including the deletes of a revoked lease.
#[test]
fn finds_bug_hot_key_survives_delete() {
    assert_some_seed_fails(|seed| {
        workload::run(seed, Bugs::only(Bug::HotKeySurvivesDelete), OPERATIONS_PER_SEED);
    });
}

/// The bug: the cache of hot keys is kept when a transfer replaces the store.
#[test]
fn finds_bug_hot_key_survives_transfer() {
    assert_some_seed_fails(|seed| catch_up::run(seed, Bugs::only(Bug::HotKeySurvivesTransfer)));
}

/// Checks that a simulation detects a deliberate bug in the store.
fn assert_some_seed_fails(simulate: fn(u64)) {
    // About one seed in a hundred finds the rarest bug.
    for seed in 0..2000 {
        if panic::catch_unwind(|| simulate(seed)).is_err() {
            println!("seed {seed} finds the bug");
            return;
        }
    }
    panic!("no seed finds the bug");
}
