//! Tests of the checkers: unit tests for each, and random histories that must be accepted, and
//! rejected once they are falsified.

mod linearizable;
mod marks;
mod model;
mod progress;
mod promises;
mod raft_safety;
mod roles;
mod spoil;
mod truth;
mod watches;

use test_support::checkers::linearizable::judge;

use self::model::Run;
use self::spoil::{SPOILS, Sight};

const SEEDS: u64 = 3_000;

/// Calls in one history.
const CALLS: usize = 50;

fn run(seed: u64) -> (Run, fastrand::Rng) {
    let mut rng = fastrand::Rng::with_seed(seed);
    (Run::by_chance(&mut rng, CALLS), rng)
}

#[test]
fn every_valid_history_is_accepted() {
    for seed in 0..SEEDS {
        let (run, _) = run(seed);
        let history = run.history();
        if let Err(why) = judge(&history, None) {
            panic!("seed {seed}, without the truth: {why}");
        }
        if let Err(why) = judge(&history, Some(&run.truth().unwrap())) {
            panic!("seed {seed}, with the truth: {why}");
        }
    }
}

#[test]
fn every_falsified_history_is_refused() {
    for spoil in SPOILS {
        let (mut tried, mut refused) = (0u64, 0u64);
        for seed in 0..SEEDS {
            let (mut run, mut rng) = run(seed);
            if !(spoil.apply)(&mut run, &mut rng) {
                continue;
            }
            tried += 1;
            let history = run.history();
            let with_truth = run.truth().and_then(|truth| judge(&history, Some(&truth)));
            assert!(with_truth.is_err(), "{}: accepted with the truth, seed {seed}", spoil.name);
            let without = judge(&history, None).is_err();
            assert!(
                without || spoil.sight != Sight::Always,
                "{}: accepted, seed {seed}",
                spoil.name
            );
            refused += u64::from(without);
        }
        let percent = 100 * refused / tried.max(1);
        println!("{}: {tried} tried, {percent} % refused without the truth", spoil.name);
        assert!(tried > SEEDS / 4, "{}: fits {tried} histories of {SEEDS} only", spoil.name);
        if let Sight::Mostly { percent_min } = spoil.sight {
            assert!(
                percent >= percent_min,
                "{}: only {percent} % refused without the truth",
                spoil.name
            );
        }
    }
}
