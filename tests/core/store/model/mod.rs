//! Compares the store with a model that is too simple to be wrong. Both must give the same answers,
//! whatever happens to the store: flushes, crashes, compaction, full disks and full maps.
//!
//! `SEED=n` runs one seed, `SEEDS=a..b` runs several, and `OPERATIONS=n` sets the number of
//! operations in a seed. For a seed that fails, the test prints the command line that repeats it.

use test_support::random;

mod catch_up;
mod chance;
mod machine;
mod reference;

use std::ops::Range;
use std::panic;

use solder_base::types::{Bug, Bugs};

/// CI runs more seeds. A thousand of them have more than half a million operations.
const SEEDS: Range<u64> = 0..150;

fn for_each_seed(
    test: &str,
    all: Range<u64>,
    run: impl Fn(u64) -> u64 + panic::RefUnwindSafe,
) -> u64 {
    random::seed_range(all)
        .map(|seed| match panic::catch_unwind(|| run(seed)) {
            Ok(operations) => operations,
            Err(cause) => {
                eprintln!("\nto repeat: SEED={seed} cargo test --test core {test}\n");
                panic::resume_unwind(cause)
            }
        })
        .sum()
}

#[test]
fn the_store_answers_as_the_model_does() {
    let operations = for_each_seed("the_store_answers_as_the_model_does", SEEDS, |seed| {
        machine::run(seed, Bugs::default())
    });
    println!("{operations} operations");
    if random::seed_range(SEEDS).count() >= 1000 && std::env::var_os("OPERATIONS").is_none() {
        assert!(operations >= 500_000, "{operations} operations");
    }
}

#[test]
fn a_board_that_catches_up_ends_with_the_same_content() {
    for_each_seed("a_board_that_catches_up_ends_with_the_same_content", SEEDS, |seed| {
        catch_up::run(seed, Bugs::default())
    });
}

/// Checks that the tests above can find a bug: with one bug put into the store on purpose, some
/// seed must fail.
fn is_found(bug: Bug, run: impl Fn(u64, Bugs) -> u64 + panic::RefUnwindSafe) {
    let fails = |seed: &u64| panic::catch_unwind(|| run(*seed, Bugs::only(bug))).is_err();
    // About one seed in a hundred finds the rarest bug.
    let found = (0..2000).find(fails);
    println!(
        "{bug:?} is found by seed {}",
        found.unwrap_or_else(|| panic!("{bug:?} is not found"))
    );
}

#[test]
fn an_applied_index_beside_the_transaction_is_found() {
    is_found(Bug::AppliedTwice, machine::run);
}

#[test]
fn removal_that_passes_a_transfer_is_found() {
    is_found(Bug::CompactPastTransfer, catch_up::run);
}
