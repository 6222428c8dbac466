//! Tests the linearizability checker with random histories.
//!
//! The checker must accept every history of a correct store. After a mutation has injected a bug
//! into the history, the checker must reject it: always if it has the event log, and at least at a
//! given rate if it does not.
//!
//! A history lists the clients' calls and responses. The event log lists every change that the
//! store really made. `Execution::generate` produces both from a model store. A mutation, such as a
//! stale read or a lost write, returns `None` if the history has no call that it can change.

use std::ops::Range;

use fastrand::Rng;

use super::generator::Execution;
use super::mutations::{MUTATIONS, Mutation};
use test_support::checkers::linearizability;

/// The detection rates are calibrated for these seeds, so the environment cannot change them.
const SEEDS: Range<u64> = 0..3_000;
const CALLS_PER_HISTORY: usize = 50;

#[test]
#[ignore = "slow"]
fn accepts_every_valid_history() {
    for seed in SEEDS {
        let execution = Execution::generate(&mut Rng::with_seed(seed), CALLS_PER_HISTORY);
        let history = execution.history();
        let log = execution.event_log().unwrap();

        assert_eq!(linearizability::check(&history, None), Ok(()), "seed {seed}");
        assert_eq!(linearizability::check(&history, Some(&log)), Ok(()), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn rejects_mutated_histories() {
    for mutation in &MUTATIONS {
        assert_detected(mutation);
    }
}

fn assert_detected(mutation: &Mutation) {
    let name = mutation.name;
    let mut mutated = 0;
    let mut missed_without_log = Vec::new();

    for seed in SEEDS {
        let mut rng = Rng::with_seed(seed);
        let mut execution = Execution::generate(&mut rng, CALLS_PER_HISTORY);
        if (mutation.apply)(&mut execution, &mut rng).is_none() {
            continue;
        }
        mutated += 1;

        let history = execution.history();
        // A mutation may make the log itself invalid, which also counts as a detection.
        let log = execution.event_log();
        let with_log = log.and_then(|log| linearizability::check(&history, Some(&log)));
        assert!(with_log.is_err(), "{name}: seed {seed} is accepted with the event log");
        if linearizability::check(&history, None).is_ok() {
            missed_without_log.push(seed);
        }
    }
    // A mutation that rarely applies would make the detection rate meaningless.
    assert!(mutated > SEEDS.count() / 4, "{name}: applies to only {mutated} histories");

    let percent = 100 * (mutated - missed_without_log.len()) / mutated;
    println!("{name}: {percent}% of {mutated} histories rejected without the event log");
    assert!(percent >= mutation.detection_percent_min, "{name}: missed {missed_without_log:?}");
}
