//! One token makes one cluster: boards form a cluster by a discovery service, with random events
//! from seeds.
//!
//! ```text
//! cargo test --test integration joining::simulation                                   a thousand seeds and more, and the deliberate bugs that they must find
//! SEED=17 cargo test --test integration simulation::seeds                     one of them
//! SEEDS=1000..99000 cargo test --release --test integration simulation::seeds minutes
//! ```
//!
//! The decisions are those of the real code: `join::decision`, and the service's registry on a real
//! store. The events around them are simulated: messages that are lost, duplicated and delayed;
//! requests that overtake each other within the service; its restarts, and the end of its token;
//! strangers that know the token; boards that lose their power after each step, their data, or
//! their whole card.

mod board;
mod service;
mod world;

use std::ops::Range;

use test_support::random;

use self::world::{Bend, Report, World};

const SEEDS: Range<u64> = 0..200;

/// Each deliberate bug must be found within this many seeds.
const SEEDS_FOR_A_BEND: u64 = 100;

#[test]
fn seeds() {
    let (seeds, mut total) = (random::seed_range(SEEDS), Report::default());
    for seed in seeds.clone() {
        match World::new(seed, None).run() {
            Ok(report) => total.add(&report),
            Err(why) => {
                panic!("SEED={seed} cargo test --test integration simulation::seeds\n    {why}")
            }
        }
    }
    eprintln!("{} seeds: {total:?}", seeds.end - seeds.start);
    // CI runs this many.
    if seeds.count() >= 1500 {
        assert_tried(&total);
    }
}

/// Checks that all kinds of events have happened. Otherwise success would prove nothing.
fn assert_tried(total: &Report) {
    let Report {
        founded,
        joined,
        blocked,
        crashes,
        wiped,
        lost_data,
        lost,
        doubled,
        outrun,
        late,
        ended,
        restarts,
        strangers,
    } = *total;
    for (what, count, least) in [
        ("clusters", founded, 750),
        ("boards that joined", joined, 3000),
        ("tokens whose founder lost its card first", blocked, 40),
        ("boards without power", crashes, 750),
        ("lost cards", wiped, 100),
        ("lost data with keys left", lost_data, 100),
        ("lost messages", lost, 4000),
        ("doubled messages", doubled, 2000),
        ("registrations that others outran", outrun, 400),
        ("boards that came after the size was reached", late, 400),
        ("tokens that ended", ended, 40),
        ("restarts of the service", restarts, 400),
        ("registrations of strangers", strangers, 400),
    ] {
        assert!(count >= least, "only {count} {what}");
    }
}

#[test]
fn a_seed_repeats_its_run() {
    for seed in random::seed_range(SEEDS).take(20) {
        let (first, second) = (World::new(seed, None).run(), World::new(seed, None).run());
        assert_eq!(format!("{first:?}"), format!("{second:?}"), "seed {seed}");
    }
}

/// Checks that the judge finds these deliberate bugs.
#[test]
fn bugs_that_make_two_clusters_are_found() {
    for bend in [Bend::Impatient, Bend::FirstById, Bend::Credulous] {
        let found = (0..SEEDS_FOR_A_BEND)
            .find_map(|seed| World::new(seed, Some(bend)).run().err().map(|why| (seed, why)));
        let (seed, why) = found.unwrap_or_else(|| panic!("{bend:?} was not found"));
        eprintln!("{bend:?}: seed {seed}: {why}");
    }
}
