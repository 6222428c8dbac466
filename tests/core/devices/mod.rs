//! The device controller: scenarios, and a simulation of several boards with faults.
//!
//! ```text
//! cargo test --test core devices::                                       500 seeds, and all deliberate bugs
//! TRACE=1 SEED=17 cargo test --test core devices::seeds -- --nocapture   prints everything that happens in one seed
//! SEEDS=0..100000 cargo test --profile soak --test core devices::seeds
//! ```
//!
//! The simulation checks the calls to the drivers and the level of the hardware, not what the
//! controller reports. `checks` lists the invariants.

mod automations;
mod board;
mod checks;
mod clients;
mod full_store;
mod pair;
mod scenarios;
mod schedules;
mod store;
mod world;
mod year;

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, thread};

use solder_base::types::{Bug, Bugs};

use self::world::{Counts, World};
use crate::support::seeds;

const SEEDS: Range<u64> = 0..500;

/// Each deliberate bug must be found within this many seeds.
const SEEDS_FOR_A_BUG: u64 = 3000;

#[test]
fn seeds() {
    let seeds = seeds::asked_for(SEEDS);
    let (next, results) = (AtomicU64::new(seeds.start), Mutex::new((Counts::new(), Vec::new())));
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) =
                    Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < seeds.end)
                {
                    let result = World::run(seed, Bugs::default());
                    let (total, failed) = &mut *results.lock().expect("no panic while held");
                    match result {
                        Ok(counts) => counts
                            .into_iter()
                            .for_each(|(what, n)| *total.entry(what).or_default() += n),
                        Err(reason) => {
                            eprintln!(
                                "SEED={seed} cargo test --test core devices::seeds\n    {reason}"
                            );
                            failed.push(seed);
                        }
                    }
                }
            });
        }
    });
    let (total, failed) = results.into_inner().expect("no panic while held");
    eprintln!("seeds {seeds:?}: {total:?}");
    assert!(failed.is_empty(), "{} seeds failed", failed.len());
    // Passing means nothing unless the runs have included enough of everything.
    if seeds == SEEDS {
        for what in world::COUNTED {
            assert!(total.get(what) >= Some(&20), "too few of {what:?}: {total:?}");
        }
    }
}

/// The violation that must reveal a bug. This proves that each check works, not only that some
/// check fails.
fn symptom(bug: Bug) -> &'static str {
    match bug {
        Bug::SharedBudget => "within a second",
        Bug::ThrottleLatches | Bug::WireForgets => "after all faults have ended",
        Bug::TimedSavedAsOn | Bug::ControlWaitsForDisk => "is on past its deadline",
        Bug::RestartEndsFailsafe => "leaves its failsafe level",
        Bug::InterlockTrustsIntent => "are on together",
        Bug::FailedCommandStays => "after it was reported as failed",
        Bug::ActsWithoutClaim => "door pulses more often",
        Bug::StopLeavesOn => "after a clean stop",
        Bug::SensorNeverExpires => "is shown as healthy",
        Bug::StateWrittenTwice => "is written again",
        other => panic!("{other:?} is not a bug of devices"),
    }
}

#[test]
fn bugs_are_found() {
    let is_asked = |bug: &Bug| env::var("BUG").map_or(true, |name| name == format!("{bug:?}"));
    for bug in DEVICE_BUGS.into_iter().filter(is_asked) {
        let is_symptom = |(_, reason): &(u64, String)| reason.contains(symptom(bug));
        let found = (0..SEEDS_FOR_A_BUG)
            .filter_map(|seed| Some((seed, World::run(seed, Bugs::only(bug)).err()?)))
            .find(is_symptom);
        let (seed, reason) =
            found.unwrap_or_else(|| panic!("{bug:?} was not found in {SEEDS_FOR_A_BUG} seeds"));
        assert_eq!(
            World::run(seed, Bugs::default()).err(),
            None,
            "seed {seed} also fails without {bug:?}"
        );
        eprintln!("{bug:?}: seed {seed}: {reason}");
    }
}

/// The deliberate bugs of the device controller.
const DEVICE_BUGS: [Bug; 12] = [
    Bug::SharedBudget,
    Bug::ThrottleLatches,
    Bug::TimedSavedAsOn,
    Bug::WireForgets,
    Bug::RestartEndsFailsafe,
    Bug::InterlockTrustsIntent,
    Bug::FailedCommandStays,
    Bug::ActsWithoutClaim,
    Bug::StopLeavesOn,
    Bug::ControlWaitsForDisk,
    Bug::SensorNeverExpires,
    Bug::StateWrittenTwice,
];
