//! The device controller: scenarios, and a simulation of several boards with faults.
//!
//! ```text
//! cargo test --test core devices::                                       500 seeds, and all deliberate bugs
//! TRACE=1 SEED=17 cargo test --test core devices::seeds -- --nocapture   prints everything that happens in one seed
//! SEEDS=0..100000 cargo test --profile soak --test core devices::seeds
//! ```
//!
//! The simulation checks the calls to the drivers and the level of the hardware, not what the
//! controller reports. `checks` lists the invariants. `priorities` runs the same faults against a
//! model of the priority table, and `reloads` adds changes of the config.

mod automations;
mod board;
mod checks;
mod clients;
mod full_store;
mod guards;
mod installations;
mod limits;
mod outputs;
mod pair;
mod priorities;
mod reloads;
mod scenarios;
mod schedules;
mod store;
mod upgrade;
mod world;
mod year;

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, thread};

use solder_base::types::{Bug, Bugs};
use test_support::random;

use self::world::{Counts, World};

const SEEDS: Range<u64> = 0..500;

/// Each deliberate bug must be found within this many seeds.
const SEEDS_FOR_A_BUG: u64 = 3000;

/// Simulates one seed. The error is the first violation.
type Simulation = fn(u64, Bugs) -> Result<Counts, String>;

/// Runs the seeds on all processors, and returns the sum of their counts.
fn run_seeds(test: &str, seeds: Range<u64>, run: Simulation) -> Counts {
    let next = AtomicU64::new(seeds.start);
    let failures = AtomicU64::new(0);
    let total = Mutex::new(Counts::new());

    let work = || loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= seeds.end {
            break;
        }

        match run(seed, Bugs::default()) {
            Ok(counts) => {
                let mut total = total.lock().expect("no panic while held");
                for (what, count) in counts {
                    *total.entry(what).or_default() += count;
                }
            }
            Err(reason) => {
                eprintln!("SEED={seed} cargo test --test core {test}\n    {reason}");
                failures.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });

    let total = total.into_inner().expect("no panic while held");
    eprintln!("seeds {seeds:?}: {total:?}");
    assert_eq!(failures.into_inner(), 0, "some seeds failed");
    total
}

/// Checks that some seed shows the symptom with the bug, and passes without it.
fn assert_bug_is_found(bug: Bug, symptom: &str, run: Simulation) {
    if env::var("BUG").is_ok_and(|name| name != format!("{bug:?}")) {
        return;
    }

    let (seed, reason) = (0..SEEDS_FOR_A_BUG)
        .filter_map(|seed| Some((seed, run(seed, Bugs::only(bug)).err()?)))
        .find(|(_, reason)| reason.contains(symptom))
        .unwrap_or_else(|| panic!("{bug:?} was not found in {SEEDS_FOR_A_BUG} seeds"));
    assert_eq!(run(seed, Bugs::default()).err(), None, "seed {seed} also fails without {bug:?}");
    eprintln!("{bug:?}: seed {seed}: {reason}");
}

#[test]
fn seeds() {
    let seeds = random::seed_range(SEEDS);
    let total = run_seeds("devices::seeds", seeds.clone(), World::run);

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
    for bug in DEVICE_BUGS {
        assert_bug_is_found(bug, symptom(bug), World::run);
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
