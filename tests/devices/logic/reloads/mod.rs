//! Reloads of a board's config while its controller runs.
//!
//! A reload has two steps. First, the controller *retires* the devices that change: it puts them
//! into their safe state. Then the server either *reconfigures* the controller with the new
//! definitions, or cancels the reload.
//!
//! The tests in this file add random reloads ([`workload`]) to the fault simulator in `sim`. All of
//! the simulator's invariants must still hold, as well as those in [`invariants`], [`fan`] and
//! [`counter`]. [`scenarios`] has step-by-step tests.
//!
//! The *controller* is the logic that switches a board's outputs. The simulator runs the real
//! controllers of several boards in virtual time, and each seed gives one reproducible run.

mod counter;
mod fan;
mod invariants;
mod renames;
mod scenarios;
mod workload;

use std::ops::Range;

use solder_device_logic::{DeviceBug, DeviceBugs};
use test_support::random;

pub(crate) use self::counter::counter_role;
pub(crate) use self::workload::ReloadState;
use crate::sim::invariants::Invariant;
use crate::sim::runner::{assert_bugs_are_found, assert_coverage, run_seeds};
use crate::sim::{RunResult, World};

const SEEDS: Range<u64> = 0..200;

/// A pass means little unless the seeds have produced each of these events often enough.
const REQUIRED_EVENTS: [&str; 7] = [
    "applied reloads",
    "renaming reloads",
    // The server rejected the config file, so the controller never learned of the reload.
    "invalid reloads",
    "cancelled reloads",
    // The process was killed during the reload.
    "interrupted reloads",
    "reloads while cut off",
    "reloads in a full store",
];

/// Runs faults and reloads together, and then checks that the boards have recovered: their levels,
/// their response times, and their behaviour while the store rejects writes.
fn simulate(seed: u64, bugs: DeviceBugs) -> RunResult {
    World::new(seed, bugs).run(|world| {
        world.add_random_boards();
        // Each board gets a fan and a pulse counter. A reload redefines random devices. It may also
        // add or remove the fan, or rename the fan and the counter.
        world.schedule_reloads();
        world.run_faults_and_recovery();

        // Each remaining fan must follow its input. An unused name must have no published state.
        world.check_final_fans();
        world.run_latency_phase();
        world.run_full_store_phase();
    })
}

#[test]
#[ignore = "slow"]
fn invariants_hold_across_random_reloads() {
    let seeds = random::seed_range(SEEDS);
    let counts = run_seeds(seeds.clone(), simulate);

    if seeds == SEEDS {
        // Each event must occur 20 times in total. Other seed ranges may be too short for that.
        assert_coverage(&counts, &REQUIRED_EVENTS, 20);
    }
}

#[test]
fn rare_reloads_keep_the_invariants() {
    let seeds = [
        // An output is added and removed again while its board is cut off.
        478,
        // An output is retired after a failed "on" of a driver that has never worked.
        1114, // A board gets an "off" before it has read the output's wire.
        1109, // A reload switches an output off before its wire has read its input.
        1327,
    ];
    for seed in seeds {
        assert_eq!(simulate(seed, DeviceBugs::default()).err(), None, "seed {seed}");
    }
}

/// Each deliberate bug in the controller must violate a particular invariant.
#[test]
#[ignore = "slow"]
fn finds_every_deliberate_bug() {
    let cases = [
        // A reload also switches the outputs that it does not change.
        (DeviceBug::ReloadDrivesAll, Invariant::ReloadSparesOtherDevices),
        // A reload drops the old driver of an output that is still on.
        (DeviceBug::RetiredWhileOn, Invariant::OffBeforeRedefinition),
        // A redefined counter loses the pulses that it has not yet published.
        (DeviceBug::ReloadLosesCount, Invariant::ReloadKeepsCount),
        // The published state of a removed device stays if the first attempt to delete it fails.
        (DeviceBug::RemovedReportStays, Invariant::RemovedDeviceHasNoReport),
    ];
    assert_bugs_are_found(&cases, simulate);
}
