//! Runs a simulation for many seeds, either to show that none fails or to find a deliberate bug.
//!
//! A simulation runs device controllers under random faults that a seed determines, and returns the
//! first violated invariant. A *deliberate bug* is a switch in the controller that makes it
//! misbehave. Finding the bug proves that the check of an invariant works.
//!
//! A run also counts *events*, such as "power cuts", by name. Tests use the counts to check that
//! their seeds have reached the situations that they are meant to cover.

use std::ops::Range;

use solder_device_logic::{DeviceBug, DeviceBugs};
use test_support::{bugs, random};

use super::invariants::Invariant;
use super::{Counts, RunResult};

/// Each deliberate bug must be found within this many seeds.
const SEEDS_PER_BUG_MAX: u64 = 3000;

/// Simulates one seed, with these deliberate bugs enabled in the controller.
type Simulation = fn(u64, DeviceBugs) -> RunResult;

/// Asserts that no seed violates an invariant. Returns the event counts of all seeds together.
pub(crate) fn run_seeds(seeds: Range<u64>, simulate: Simulation) -> Counts {
    let run_seed = |seed| match simulate(seed, DeviceBugs::default()) {
        Ok(counts) => Ok(counts),
        Err(violation) => Err(violation.to_string()),
    };

    let mut total = Counts::new();
    random::run_seeds(seeds.clone(), run_seed, |counts| {
        for (event, count) in counts {
            *total.entry(event).or_default() += count;
        }
    });
    eprintln!("seeds {seeds:?}: {total:?}");
    total
}

/// Asserts that each of the events has occurred at least `min` times.
pub(crate) fn assert_coverage(counts: &Counts, events: &[&str], min: u64) {
    for event in events {
        let count = counts.get(event).copied().unwrap_or(0);
        assert!(count >= min, "{event:?} occurred only {count} times: {counts:?}");
    }
}

/// Asserts that each bug violates its invariant. The environment variable `BUG` selects one bug.
pub(crate) fn assert_bugs_are_found(cases: &[(DeviceBug, Invariant)], simulate: Simulation) {
    for (bug, invariant) in bugs::select(cases, |(bug, _)| bug) {
        assert_bug_is_found(bug, invariant, simulate);
    }
}

/// Asserts that some seed violates `invariant` with the bug enabled, and passes without the bug.
fn assert_bug_is_found(bug: DeviceBug, invariant: Invariant, simulate: Simulation) {
    for seed in 0..SEEDS_PER_BUG_MAX {
        if let Err(violation) = simulate(seed, DeviceBugs::only(bug))
            && violation.invariant == invariant
        {
            eprintln!("{bug:?}: seed {seed}: {violation}");
            let without_bug = simulate(seed, DeviceBugs::default());
            assert_eq!(without_bug.err(), None, "seed {seed} also fails without {bug:?}");
            return;
        }
    }
    panic!("{bug:?} did not violate {invariant:?} in {SEEDS_PER_BUG_MAX} seeds");
}
