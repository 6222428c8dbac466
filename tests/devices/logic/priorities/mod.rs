//! Compares outputs with a model of the priority table, in the fault simulator.
//!
//! The priority table decides an output's level when safety settings, a limit, commands and rules
//! disagree. Each of two boards has one such output, the *boiler*, with random settings. The model
//! shares no code with the controller. It requires "on" or "off", or it allows both where the
//! result depends on a race, such as a command that has no outcome yet.
//!
//! | Module | Job |
//! |---|---|
//! | [`settings`], [`workload`] | Generate the settings, and change them during a run |
//! | [`observation`], [`timeouts`], [`observer`], [`view`] | Record what each board knows |
//! | [`model`], [`rules`], [`conditions`], [`timers`], [`commands`] | Derive the boiler's level |
//! | [`compare`], [`final_checks`] | Check the hardware against the model |
//! | [`coverage`] | Count which conditions have decided a level |
//!
//! A *named rule* wants an output on while all of its conditions are true. The older forms of a
//! rule switch it by an input (a *wire*), a sensor (a *threshold*) or the time of day (a
//! *schedule*). A *limit* keeps an output off unless its conditions are known to be true. A
//! *sample* is a comparison that the simulator makes once a second.

mod commands;
mod compare;
mod conditions;
mod coverage;
mod final_checks;
mod logic;
mod model;
mod observation;
mod observer;
mod outages;
mod rules;
mod settings;
mod timeouts;
mod timers;
mod view;
mod workload;

use std::ops::Range;
use std::time::Duration;

use solder_device_logic::{DeviceBug, DeviceBugs};
use test_support::random;

use self::coverage::{FAULT_CASES, Feature};
use self::logic::Yes;
pub(crate) use self::model::Row;
pub(crate) use self::observation::Observation;
pub(crate) use self::observer::{FIRST_NUMBER_COMMAND_ID, Observer};
use self::settings::Forms;
use self::workload::Focus;
use crate::sim::cluster::NO_RESERVE;
use crate::sim::invariants::Invariant;
use crate::sim::runner::{assert_bugs_are_found, assert_coverage, run_seeds};
use crate::sim::{Counts, RunResult, World};
use crate::time::{millis, secs};

const SEEDS: Range<u64> = 0..1500;
/// With fewer seeds than this, the counts are too noisy to check the coverage.
const COVERAGE_SEEDS_MIN: u64 = 500;
const OUTAGE_SEEDS: Range<u64> = 0..600;
const OUTAGE_COVERAGE_SEEDS_MIN: u64 = 200;
const RUN_TIME: Duration = secs(90);

/// The rows that can require a level. The other rows only make the model allow both levels.
///
/// The highest row that applies decides the level. `Rest` is the pause after the maximum on time,
/// and `LastingOff` is the command `off for` or `off keep`. `AnyRule`, `AllRules` and `LatestRule`
/// stand for the three modes in which several rules combine: `any`, `all` and `latest`.
const REQUIRED_ROWS: [Row; 15] = [
    Row::Rest,
    Row::Interlock,
    Row::Limit,
    Row::LastingOff,
    Row::Failsafe,
    Row::Command,
    Row::Return,
    Row::LongestOn,
    Row::MinOn,
    Row::MinOff,
    Row::Withdrawal,
    Row::AnyRule,
    Row::AllRules,
    Row::LatestRule,
    Row::NoRules,
];

/// The situations that the seeds must reach. An *explained block* is a boiler that is off although
/// the model wants "on", and whose report says that it is blocked.
const REQUIRED_EVENTS: [&str; 17] = [
    "return after a restart",
    "cancelled return",
    "command beats the partner's rule",
    "rule waits for the partner's command",
    "rule waits for a stopped partner",
    "named rule",
    "named rule among older forms",
    "paused under `all`",
    "explained blocks",
    "required in a full store",
    "required without a quorum",
    "power cuts",
    "crashes",
    "clean stops",
    "failed drives",
    "failed saves",
    "clock jumps",
];

fn simulate(seed: u64, bugs: DeviceBugs) -> RunResult {
    let forms = match seed % 4 {
        0 => Forms::Older,
        1 => Forms::Named,
        _ if matches!(seed % 16, 7 | 11) => Forms::Outages,
        _ => Forms::Mixed,
    };
    let focus = match seed % 16 {
        1 => Some(Focus::TimedOff),
        9 => Some(Focus::Interlock),
        _ => None,
    };
    simulate_with_focus(forms, focus, seed, bugs)
}

fn simulate_forms(forms: Forms, seed: u64, bugs: DeviceBugs) -> RunResult {
    simulate_with_focus(forms, None, seed, bugs)
}

fn simulate_with_focus(
    forms: Forms,
    focus: Option<Focus>,
    seed: u64,
    bugs: DeviceBugs,
) -> RunResult {
    World::new(seed, bugs).run(|world| {
        world.schedule_boiler_workload(forms, focus);
        if forms == Forms::Outages {
            world.schedule_outages();
        }
        world.expire_leases_every_second();
        world.schedule(millis(500), sample_every_second);

        world.run_until(RUN_TIME);
        for board_id in world.board_ids() {
            world.check_final_readings(board_id);
            world.check_limit_is_saved(board_id);
        }
    })
}

/// Compares each boiler with the model, and counts how often the model requires a level. This does
/// not poll the controllers, so it reveals a timer that they have forgotten to set.
fn sample_every_second(world: &mut World) {
    world.schedule(secs(1), sample_every_second);
    for board_id in world.board_ids() {
        if world.is_down_or_stopping(board_id) {
            continue;
        }
        world.update_model(board_id);
        world.record_coverage("samples");

        let Some(required) = world.compare_level_with_model(board_id) else { continue };
        let Observer { model, view, .. } = &world.observers[board_id];
        for name in model.coverage(view, required) {
            world.record_coverage(name);
        }
        world.record_coverage(if required.is_on == Yes { "required on" } else { "required off" });
        if world.check_space(NO_RESERVE).is_err() {
            world.record_coverage("required in a full store");
        }
        if !world.is_connected(board_id) {
            world.record_coverage("required without a quorum");
        }
    }
}

#[test]
#[ignore = "slow"]
fn hardware_matches_the_model() {
    let seeds = random::seed_range(SEEDS);
    let seed_count = seeds.end - seeds.start;
    let counts = run_seeds(seeds, simulate);

    if seed_count >= COVERAGE_SEEDS_MIN {
        // Each row, event and feature must occur at least once in 50 seeds, on average.
        assert_coverage(&counts, &REQUIRED_ROWS.map(Row::name), seed_count / 50);
        assert_coverage(&counts, &REQUIRED_EVENTS, seed_count / 50);
        assert_coverage(&counts, &Feature::ALL.map(Feature::name_in_rule), seed_count / 50);
        assert_coverage(&counts, &Feature::ALL.map(Feature::name_in_limit), seed_count / 50);
        assert_model_is_strict(&counts);
    }
}

/// Among the seeds of all forms, too few reach each of the [`FAULT_CASES`].
#[test]
#[ignore = "slow"]
fn outages_agree_with_the_model() {
    let seeds = random::seed_range(OUTAGE_SEEDS);
    let seed_count = seeds.end - seeds.start;
    let counts = run_seeds(seeds, |seed, bugs| simulate_forms(Forms::Outages, seed, bugs));

    if seed_count >= OUTAGE_COVERAGE_SEEDS_MIN {
        assert_coverage(&counts, &FAULT_CASES, seed_count / 50);
    }
}

/// In this seed, the sensor of a rule with `if-unknown on` fails while the output waits for
/// `min-on`, and another rule wants "off". Few seeds reach that case.
#[test]
fn failed_sensor_ends_min_on_despite_if_unknown_on() {
    assert_eq!(simulate(60031, DeviceBugs::default()).err(), None);
}

/// A model that always allows both levels would pass every seed.
/// So it must require a level in most samples, and "on" in a fair share of them.
/// The bounds only guard against a change that makes the model lenient.
fn assert_model_is_strict(counts: &Counts) {
    let on_percent = 100 * counts["required on"] / counts["samples"];
    let off_percent = 100 * counts["required off"] / counts["samples"];
    assert!(on_percent + off_percent >= 65, "the model allows too much");
    assert!(on_percent >= 12, "the model rarely requires \"on\"");
}

/// Each deliberate bug in the controller must contradict a particular row of the model.
#[test]
#[ignore = "slow"]
fn finds_every_deliberate_bug() {
    let cases = [
        (DeviceBug::OverrideBeatsLimit, Invariant::ModelRequiresOff(Row::Limit)),
        (DeviceBug::UnknownLimitHolds, Invariant::ModelRequiresOff(Row::Limit)),
        (DeviceBug::LimitForgottenAtStart, Invariant::ModelRequiresOff(Row::Limit)),
        (DeviceBug::RuleEndsTimedOff, Invariant::ModelRequiresOff(Row::LastingOff)),
        (DeviceBug::AnyActsAsLatest, Invariant::ModelRequiresOn(Row::AnyRule)),
        (DeviceBug::WithdrawnRuleStaysOn, Invariant::ModelRequiresOff(Row::NoRules)),
        (DeviceBug::RestSkipped, Invariant::ModelRequiresOff(Row::Rest)),
        (DeviceBug::BlockedSilently, Invariant::BlockIsReported),
        (DeviceBug::ForSurvivesUnknown, Invariant::ModelRequiresOff(Row::AnyRule)),
        (DeviceBug::WithinNeverEnds, Invariant::ModelRequiresOff(Row::Limit)),
        (DeviceBug::GapIgnored, Invariant::ModelRequiresOn(Row::AnyRule)),
        (DeviceBug::ReadingNeverExpires, Invariant::ModelRequiresOff(Row::AnyRule)),
        (DeviceBug::MinOnIgnored, Invariant::ModelRequiresOn(Row::MinOn)),
        (DeviceBug::MinOffIgnored, Invariant::ModelRequiresOff(Row::MinOff)),
        (DeviceBug::AllSkipsPausedRule, Invariant::ModelRequiresOff(Row::AllRules)),
        (DeviceBug::WithdrawalSwitchesOn, Invariant::ModelRequiresOff(Row::Withdrawal)),
    ];
    assert_bugs_are_found(&cases, simulate);
}

// The tests below run seeds with situations that are too rare to occur in `SEEDS`.

#[track_caller]
fn assert_seed_passes(seed: u64) {
    assert_eq!(
        simulate_forms(Forms::Older, seed, DeviceBugs::default()).err(),
        None,
        "seed {seed}"
    );
}

/// A late command suppresses a wire, and one snapshot of the store directly follows another.
#[test]
fn rare_races_around_a_sync_agree_with_the_model() {
    assert_seed_passes(27_116);
    assert_seed_passes(71_887);
}

/// A schedule switches off while a wire wants "on". After a power cut, the board's local store
/// lacks the schedule. The wire has not changed, so the output stays off.
#[test]
fn off_from_a_lost_rule_agrees_with_the_model() {
    assert_seed_passes(88_570);
}

/// A schedule arrives just after its window has closed, so it does not end a manual "on".
#[test]
fn window_that_has_just_closed_agrees_with_the_model() {
    assert_seed_passes(25_153);
}

/// A removed wire leaves the output on, and a new hold wire wants "off". Then the way in which the
/// rules combine changes from `latest` to `any`.
#[test]
fn level_of_a_removed_wire_ends_with_the_mode_latest() {
    assert_seed_passes(91_835);
}

/// An input's board restarts, and responds to a check before its last report is committed.
#[test]
fn report_from_before_a_restart_agrees_with_the_model() {
    assert_seed_passes(4836);
}

/// One rule has switched the output on. Another rule switches it off because a device is unknown.
#[test]
fn unknown_device_of_another_rule_does_not_wait_for_min_on() {
    assert_eq!(simulate_forms(Forms::Mixed, 3679, DeviceBugs::default()).err(), None);
}

/// `longest-on` ends a command before a wire has read its input. The wire counts after the rest.
#[test]
fn command_that_has_run_too_long_does_not_suppress_a_wire() {
    assert_eq!(simulate(10_152, DeviceBugs::default()).err(), None);
}

/// The other output of the interlock gets a command before the board has read that output's limit.
#[test]
fn first_snapshot_may_cancel_a_command_across_the_interlock() {
    for seed in [9193, 11_449] {
        assert_eq!(simulate(seed, DeviceBugs::default()).err(), None);
    }
}

/// After a power cut, the board restores an override that had ended, and stops before its first sync.
#[test]
fn outdated_off_agrees_with_the_model() {
    assert_eq!(simulate(23_039, DeviceBugs::default()).err(), None);
}

/// In the mode `latest`, `longest-on` expires just after a wire has switched the output off.
#[test]
fn longest_on_during_a_slow_off_agrees_with_the_model() {
    assert_eq!(simulate(54_520, DeviceBugs::default()).err(), None);
}

/// A press arrives long after its end, or in one batch with the pause of its button.
#[test]
fn delayed_presses_agree_with_the_model() {
    for seed in [62_450, 69_776] {
        assert_eq!(simulate(seed, DeviceBugs::default()).err(), None, "seed {seed}");
    }
}

/// After a restart, `off for` ends a millisecond and a half early.
#[test]
fn rounded_end_of_off_for_agrees_with_the_model() {
    assert_eq!(simulate(92_817, DeviceBugs::default()).err(), None);
}

/// The power fails before a new rule has read its inputs, so the board restores a manual "on".
#[test]
fn restored_command_does_not_wait_for_min_off() {
    assert_eq!(simulate(11_541, DeviceBugs::default()).err(), None);
}

/// An edit needs a new remote input. A limit trips or a rule ends before that input has been read.
#[test]
fn reading_a_new_input_does_not_delay_limits_and_rules() {
    for seed in [77_032, 86_451, 90_270] {
        assert_eq!(simulate(seed, DeviceBugs::default()).err(), None);
    }
}

/// The clock becomes trusted after a restart has restored an override that no window ends.
#[test]
fn restored_override_without_a_window_ignores_the_clock() {
    assert_eq!(simulate(2445, DeviceBugs::default()).err(), None);
}

/// A paused rule has the output off. While the board is down, `all` is replaced with `latest`.
#[test]
fn change_to_latest_during_a_restart_keeps_the_output_off() {
    assert_eq!(simulate(93_050, DeviceBugs::default()).err(), None);
}
