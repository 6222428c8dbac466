//! Tests of the device controller, which decides when a board switches its outputs.
//!
//! The controller does no I/O: it receives events and returns effects, such as "drive this output".
//! So these tests run it against simulated hardware, a simulated store and a virtual clock.
//!
//! | Module | What it tests |
//! |---|---|
//! | this file | The safety invariants, in the fault simulator [`sim`] |
//! | [`priorities`] | Random rules, limits and commands against a model, in the same simulator |
//! | [`ordering`] | Delayed commands from every source, in the same simulator |
//! | [`reloads`] | Config reloads, in the same simulator |
//! | [`stale_data`] | Outputs that depend on other boards, in the same simulator |
//! | [`year`] | Schedules and a thermostat against a model, for a whole year |
//! | [`single_board`] | Commands, wires and keys on one board, step by step. A simulator of MQTT senders |
//! | [`board_pair`] | Automations, limits and overrides on two boards, step by step |
//! | [`recipes`] | Each recipe of the manual, for a whole day |
//! | [`calendar`] | The times at which schedules change |
//! | [`syntax`] | The text form of automations |
//!
//! An *invariant* is a rule that the simulator checks in every run, such as "`on for 5s` ends on
//! time" or "interlocked outputs are never on together". `sim/invariants/mod.rs` lists them all.
//!
//! ```text
//! cargo test --test device_logic
//! TRACE=1 SEED=17 cargo test --test device_logic under_random_faults -- --nocapture
//! SEEDS=0..100000 cargo test --profile soak --test device_logic under_random_faults
//! BUG=StopLeavesOn cargo test --test device_logic -- --ignored --exact finds_every_deliberate_bug
//! ```

mod board_pair;
mod calendar;
mod ordering;
mod priorities;
mod recipes;
mod record;
mod reloads;
mod sim;
mod single_board;
mod stale_data;
mod store;
mod syntax;
mod time;
mod year;

use std::ops::Range;

use solder_device_logic::{DeviceBug, DeviceBugs};
use test_support::random;

use self::sim::invariants::Invariant;
use self::sim::runner::{assert_bugs_are_found, assert_coverage, run_seeds};
use self::sim::{RunResult, World};

const SEEDS: Range<u64> = 0..500;

/// A pass means little unless the seeds have produced each of these events often enough.
/// The names are those that the simulator passes to `World::record_coverage`.
const REQUIRED_EVENTS: [&str; 28] = [
    // The store rejects writes: it is over its quota, is corrupt, or has no space for its WAL.
    "full stores",
    "corrupt alarms",
    "full WALs",
    // A pump could not read its remote input, and had to go to its `if-unknown` level.
    "fallbacks in a full store",
    // A client switched a heater off, which must work even over the quota.
    "safe commands in a full store",
    "power cuts",
    "crashes",
    "clean stops",
    // A partition cuts off one board. In an outage, the whole cluster has no quorum.
    "partitions",
    "outages",
    // A board hears from the leader but gets no entries, or its writes are committed much later.
    "lost entries",
    "delayed writes",
    // A call to switch an output has failed, or a board could not write a file to its full disk.
    "failed drives",
    "failed saves",
    // A command's result. After "unknown", the command may or may not take effect.
    "commands done",
    "commands failed",
    "commands unknown",
    // A client tried to take back a command that it had written to the store.
    "withdrawals",
    // A call arrived at the output's board again, or could not start in time.
    "repeated calls",
    "expired calls",
    "pulses",
    "hung sensors",
    // A device changed so often that its board limited the writes of its state.
    "throttled devices",
    // A board started with older data, which may have had a wire that was paused or removed since.
    "lost writes",
    "salvages",
    "restores",
    "new cards",
    "withdrawn wires",
];

/// Simulates random boards under random faults, and then checks that they have recovered.
fn simulate(seed: u64, bugs: DeviceBugs) -> RunResult {
    World::new(seed, bugs).run(|world| {
        world.sends_calls = !seed.is_multiple_of(2);
        world.add_random_boards();
        world.schedule_partial_faults(sim::FAULT_RARITY);
        world.run_faults_and_recovery();
        // Commands and inputs must now take effect within a second, even with noisy inputs.
        world.run_latency_phase();
        // While the store rejects writes, outputs must stay safe. Afterwards, they must recover.
        world.run_full_store_phase();
        // No output may come on because of what an older store says.
        world.run_rewind_phase();
    })
}

#[test]
fn invariants_hold_under_random_faults() {
    let seeds = random::seed_range(SEEDS);
    let counts = run_seeds(seeds.clone(), simulate);

    if seeds == SEEDS {
        // Each event must occur 20 times in total. Other seed ranges may be too short for that.
        assert_coverage(&counts, &REQUIRED_EVENTS, 20);
    }
}

/// A salvage brings back a command from before the output's first report.
#[test]
fn command_without_a_saved_state_does_not_run_again() {
    assert_eq!(simulate(11_704, DeviceBugs::default()).err(), None);
}

/// Enables one deliberate bug in the controller at a time. Each bug must violate a particular
/// invariant, which proves that the check of that invariant works.
///
/// `FinalLevel` requires that, after all faults, each output matches its last command, its safety
/// settings or its *wire*, the rule that links it to an input.
#[test]
#[ignore = "slow"]
fn finds_every_deliberate_bug() {
    let cases = [
        // All devices share one budget for writes, so a noisy input delays commands.
        (DeviceBug::SharedBudget, Invariant::Latency),
        // An output that switches too often is stopped forever, and keeps a wrong level.
        (DeviceBug::ThrottleLatches, Invariant::FinalLevel),
        (DeviceBug::TimedSavedAsOn, Invariant::OnHasReason),
        (DeviceBug::WithdrawnRuleStaysOn, Invariant::OnHasReason),
        // A wire ignores that its input has changed while the board was down.
        (DeviceBug::WireForgets, Invariant::FinalLevel),
        (DeviceBug::RestartEndsFailsafe, Invariant::FailsafeSurvivesRestart),
        // An output turns on before the other output of its interlock is confirmed off.
        (DeviceBug::InterlockTrustsIntent, Invariant::Interlock),
        (DeviceBug::FailedCommandStays, Invariant::FailedCommandHasNoEffect),
        // A board pulses without first marking the command as taken, so a restart can repeat it.
        (DeviceBug::ActsWithoutClaim, Invariant::OnePulsePerCommand),
        (DeviceBug::StopLeavesOn, Invariant::SafeAfterStop),
        // No output is switched while a file is being written, so a slow disk delays the "off".
        (DeviceBug::ReaderStaysAsleep, Invariant::VisitsSuffice),
        (DeviceBug::ControlWaitsForDisk, Invariant::TimedCommandEnds),
        (DeviceBug::SensorNeverExpires, Invariant::StaleSensorIsUnknown),
        (DeviceBug::StateWrittenTwice, Invariant::OneWritePerChange),
    ];
    assert_bugs_are_found(&cases, simulate);
}
