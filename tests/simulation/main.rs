//! Runs simulated clusters with faults. A seed determines everything that happens.
//!
//! ```text
//! cargo test --test simulation                                        a few hundred seeds, and all deliberate bugs
//! SEED=17 cargo test --test simulation seeds                          one of them
//! TRACE=1 SEED=17 cargo test --test simulation seeds -- --nocapture   prints everything that happens in it
//! SEEDS=0..500000 cargo test --profile soak --test simulation seeds   about an hour
//! ```

mod checker_tests;
mod simulator;

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use simulator::knobs::Knobs;
use simulator::{Failure, Report};
use solder_base::types::{Bug, Bugs};
use test_support::{bugs, random};

/// The seeds that run if the environment names no others.
const SEEDS: Range<u64> = 0..400;

/// Runs with this many seeds, as in CI, also check that every kind of fault has happened often.
const SEEDS_FOR_COVERAGE: u64 = 2500;

/// Each bug must be found within this number of seeds, in worlds that are hard on it
/// (`Knobs::against`). The first seeds that found the bugs: 1 for AppliedTwice, ReadByEarlierRound
/// and ReadFromPausedLeader, 2 BatchesShareBlock and MarksIgnored, 9 TruncatedSuffixKept, 31
/// PersistedByIndexAlone, and 0 for all others. Of a hundred seeds, four find
/// PersistedByIndexAlone; all other bugs are found by more.
const SEEDS_FOR_A_BUG: u64 = 100;

#[test]
fn seeds() {
    let (seeds, total) = assert_all_pass("seeds", SEEDS, simulator::run);
    if seeds >= SEEDS_FOR_COVERAGE {
        assert_tried(&total);
    }
}

#[test]
fn sources() {
    let (seeds, total) = assert_all_pass("sources", 0..100, simulator::run_with_sources);
    assert!(seeds < 100 || total.idle_ticks > 10_000, "{total:?}");
    if seeds >= 500 {
        let Report { relayed, relayed_by_learners, returns, went_back, roles_changed, .. } = total;
        assert!(relayed > 20_000 && relayed_by_learners > 2_000 && returns > 1_000, "{total:?}");
        assert!(went_back > 50 && roles_changed > 100, "{total:?}");
    }
}

#[test]
fn boards_behind_nat() {
    let (seeds, total) = assert_all_pass("boards_behind_nat", 0..40, simulator::run_with_nat);
    assert!(seeds < 40 || total.roles_changed > 30 && total.disconnected_replaced > 0, "{total:?}");
}

type Run = fn(u64) -> Result<Report, Failure>;

/// Returns the number of seeds that ran, and the sum of their reports.
fn assert_all_pass(test: &str, usual: Range<u64>, run: Run) -> (u64, Report) {
    let seeds = random::seed_range(usual);
    let (total, failures) = run_all(seeds.clone(), run);
    for Failure { seed, reason } in &failures {
        eprintln!("SEED={seed} cargo test --test simulation {test}\n    {reason}");
    }
    eprintln!("{} seeds: {total:?}", seeds.end - seeds.start);
    assert!(failures.is_empty(), "{} of {} seeds failed", failures.len(), seeds.end - seeds.start);
    (seeds.end - seeds.start, total)
}

/// Runs one seed per core at a time, and prints the progress every half minute.
fn run_all(seeds: Range<u64>, run: Run) -> (Report, Vec<Failure>) {
    let next = AtomicU64::new(seeds.start);
    let results = Mutex::new((Report::default(), Vec::new()));
    let told = Mutex::new(Instant::now());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let result = run(seed);
                    let mut results = results.lock().expect("no panic while held");
                    match result {
                        Ok(report) => results.0.add(&report),
                        Err(failure) => results.1.push(failure),
                    }
                    let mut told = told.lock().expect("no panic while held");
                    if told.elapsed() > Duration::from_secs(30) {
                        *told = Instant::now();
                        let failed: Vec<u64> =
                            results.1.iter().map(|one: &Failure| one.seed).collect();
                        eprintln!("at seed {seed} of {seeds:?}, failed: {failed:?}");
                    }
                }
            });
        }
    });
    results.into_inner().expect("no panic while held")
}

/// Checks that the runs have included enough of everything. Otherwise, their success would mean
/// nothing.
fn assert_tried(total: &Report) {
    let Report {
        acknowledged,
        crashes,
        crashes_writing,
        elections,
        transfers,
        torn,
        membership_changes,
        parts,
        crashes_in_parts,
        resets,
        met,
        retimed,
        relieved,
        roles_changed,
        demoted,
        went_back,
        found_old,
        diverged,
        ambushes,
        ..
    } = *total;
    for (what, count, least) in [
        ("acknowledged calls", acknowledged, 50_000),
        ("crashes", crashes, 1_000),
        ("crashes while the log was written", crashes_writing, 1_000),
        ("elections", elections, 1_000),
        ("transfers", transfers, 200),
        ("torn batches", torn, 15),
        ("membership changes", membership_changes, 500),
        ("pauses of commands", parts, 1_000),
        ("crashes with a command half done", crashes_in_parts, 100),
        ("resets of links", resets, 1_000),
        ("boards that met others and had no leader yet", met, 1_000),
        ("boards with new time-outs", retimed, 1_000),
        ("leaders without room that handed over", relieved, 30),
        ("changes by autopilot", roles_changed, 500),
        ("demotions by autopilot", demoted, 50),
        ("boards whose storage went back in time", went_back, 500),
        ("such boards that noticed", found_old, 300),
        ("logs that differed from a new leader's", diverged, 100),
        ("aimed faults", ambushes, 500),
    ] {
        assert!(count >= least, "only {count} {what}");
    }
}

#[test]
fn a_seed_always_gives_the_same_run() {
    for seed in random::seed_range(SEEDS).take(12) {
        let (first, second) = (simulator::run(seed), simulator::run(seed));
        assert_eq!(format!("{first:?}"), format!("{second:?}"), "seed {seed}");
    }
}

/// The others go on without boards whose cards are full, and such a board keeps its last room.
#[test]
fn writes_go_on_while_a_majority_has_room() {
    for seed in random::seed_range(0..6) {
        let knobs = Knobs::of_full_cards([3, 5][seed as usize % 2]);
        let report = simulator::run_with(seed, knobs, Bugs::default())
            .unwrap_or_else(|failure| panic!("{failure:?}"));
        let Report { silence, fed_full, cards_full, .. } = report;
        assert!(silence < 5_000_000 && fed_full == 0, "seed {seed}: {report:?}");
        assert!(cards_full > 0, "seed {seed}");
    }
}

/// Checks that the simulation can find bugs: each one that is put into the code on purpose must be
/// found.
#[test]
fn bugs_are_found() {
    // BUG=ReadByEarlierRound limits the test to this bug.
    let asked = |bug: &Bug| env::var("BUG").map_or(true, |name| name == format!("{bug:?}"));
    let bugs: Vec<Bug> = bugs::STORE_BUGS.into_iter().filter(asked).collect();
    let (next, missed) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(&bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if !is_found(bug) {
                        missed.lock().expect("no panic while held").push(bug);
                    }
                }
            });
        }
    });
    let missed = missed.into_inner().expect("no panic while held");
    assert!(missed.is_empty(), "not found in {SEEDS_FOR_A_BUG} seeds: {missed:?}");
}

/// Checks that ordinary seeds find a bug that needs a copy of the storage, a rollback and a
/// heartbeat within a few round trips. `THOROUGH=1` or `SEEDS=0..1000` gives it enough seeds.
/// `SEEDS=0..20000` prints a better estimate of the rate.
#[test]
#[ignore = "needs 1000 seeds, and runs in `.ci/run seeds`"]
fn ordinary_worlds_find_a_rare_bug() {
    let seeds = random::seed_range(0..1000);
    let (_, failures) = run_all(seeds.clone(), |seed| {
        simulator::run_ordinary(seed, Bugs::only(Bug::CommitUnmatched))
    });
    let found =
        failures.iter().filter(|failure| simulator::run(failure.seed).is_ok()).count() as u64;
    eprintln!(
        "{found} of the seeds {seeds:?} find the bug: {:?}",
        failures.iter().map(|one| one.seed).collect::<Vec<_>>()
    );
    assert!(
        found >= (seeds.end - seeds.start).div_ceil(2000),
        "fewer than one seed in 2000 finds the bug"
    );
}

fn is_found(bug: Bug) -> bool {
    let started = Instant::now();
    let found = (0..SEEDS_FOR_A_BUG).find_map(|seed| simulator::run_with_bug(seed, bug).err());
    let Some(Failure { seed, reason }) = &found else {
        eprintln!("{bug:?}: not found ({:.1?})", started.elapsed());
        return false;
    };
    let first_line = reason.lines().next().unwrap_or_default();
    eprintln!("{bug:?}: seed {seed} ({:.1?}): {first_line:.160}", started.elapsed());
    // The same seed must succeed without the bug, so that the bug is the cause.
    if let Err(failure) = simulator::run_without_bug(*seed, bug) {
        eprintln!("{bug:?}: seed {seed} fails without it, too: {}", failure.reason);
        return false;
    }
    true
}
