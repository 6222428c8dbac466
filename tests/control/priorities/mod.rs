//! Random rules, limits and commands under all faults of the simulation, compared with a model of
//! the priority table.
//!
//! The model shares no code with the controller. It requires "on" or "off", or allows both where
//! the result depends on a race, such as a command that has no answer yet. The test counts how
//! often the model requires a level, so that it cannot pass by allowing everything.
//!
//! | module | job |
//! |---|---|
//! | `setup` | draws the settings |
//! | `observer`, `view` | record what a board has been told |
//! | `model`, `rules`, `overrides` | derive the level from that |
//! | `compare` | checks the hardware |

mod compare;
mod logic;
mod model;
mod observer;
mod overrides;
mod rules;
mod setup;
mod view;

use std::ops::Range;
use std::time::Duration;

use solder_base::types::{Bug, Bugs, KeyRange, LeaseId, TxnOp, TxnRequest};
use solder_control::device::txn::{delete, put};
use solder_control::device::{Action, Level, OutputRules};

pub(super) use self::compare::Observation;
pub(super) use self::observer::Observer;
use self::setup::{BOARDS, BOILER, INPUTS, MODE, RIVAL, Rule, SENSOR, Setting, draw_safety, pick};
use super::board::{Board, End, Input, Output};
use super::world::{Counts, World, ms, s};
use super::{assert_bug_is_found, run_seeds};

const SEEDS: Range<u64> = 0..1500;

/// Commands, edits and inputs continue until after the last fault has ended.
const ACTIVITY: Duration = s(75);
const RUN_TIME: Duration = s(90);

/// These must occur in at least one seed of 50, on average. The names of rows count seconds.
const COUNTED: [&str; 19] = [
    "the rest",
    "the limit",
    "a lasting off",
    "the failsafe",
    "a command",
    "longest-on or min-off",
    "any rule",
    "all rules",
    "the latest rule",
    "the lack of rules",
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

#[test]
fn seeds() {
    let seeds = test_support::random::seed_range(SEEDS);
    let runs = seeds.end - seeds.start;
    let counts = run_seeds("devices::priorities::seeds", seeds, run);
    if runs < 500 {
        return;
    }

    for what in COUNTED {
        assert!(counts.get(what) >= Some(&(runs / 50)), "too few of {what:?}");
    }
    let percent = |what| 100 * counts[what] / counts["samples"];
    assert!(percent("required on") + percent("required off") >= 65, "the model allows too much");
    assert!(percent("required on") >= 12, "the model rarely requires \"on\"");
}

/// A late command suppresses a wire, and one sync follows another. The usual seeds lack these
/// races.
#[test]
fn rare_races_around_a_sync_agree_with_the_model() {
    for seed in [27_116, 71_887] {
        assert_eq!(run(seed, Bugs::default()).err(), None, "seed {seed}");
    }
}

/// A schedule switches off while a wire wants "on". After a power cut, the board's own store lacks
/// the schedule. The wire has not changed, so the output stays off.
#[test]
fn off_from_a_lost_rule_agrees_with_the_model() {
    assert_eq!(run(88_570, Bugs::default()).err(), None);
}

/// A schedule arrives just after its window has closed, so it does not end a manual "on".
#[test]
fn a_window_that_has_just_closed_agrees_with_the_model() {
    assert_eq!(run(25_153, Bugs::default()).err(), None);
}

/// A removed wire leaves the output on, a new hold wire wants "off", and the mode becomes `any`.
#[test]
fn the_level_of_a_removed_wire_ends_with_the_mode_latest() {
    assert_eq!(run(91_835, Bugs::default()).err(), None);
}

#[test]
fn bugs_are_found() {
    for (bug, symptom) in [
        (Bug::OverrideBeatsLimit, "is on against the limit"),
        (Bug::UnknownLimitHolds, "is on against the limit"),
        (Bug::LimitForgottenAtStart, "is on against the limit"),
        (Bug::RuleEndsTimedOff, "is on against a lasting off"),
        (Bug::AnyActsAsLatest, "is off against any rule"),
        (Bug::WithdrawnRuleStaysOn, "is on against the lack of rules"),
        (Bug::RestSkipped, "is on against the rest"),
        (Bug::BlockedSilently, "no condition says why"),
    ] {
        assert_bug_is_found(bug, symptom, run);
    }
}

fn run(seed: u64, bugs: Bugs) -> Result<Counts, String> {
    World::new(seed, bugs).simulate(|world| {
        for at in 0..BOARDS {
            world.add_boiler_board(at);
        }
        for at in 0..BOARDS {
            world.plan_boiler_board(at);
        }

        // With half of all kinds of faults in every seed, few commands would get an answer.
        let rarity = pick(&mut world.rng, &[2, 4, 8]);
        world.plan_faults(rarity);
        if world.rng.u8(..4) == 0 {
            world.repeat_until(ACTIVITY, s(20), World::jump_clock);
        }
        world.expire_leases();
        world.after(ms(500), World::sample);

        world.run_until(RUN_TIME);
        for at in 0..BOARDS {
            world.check_view(at);
        }
    })
}

impl World {
    fn add_boiler_board(&mut self, at: usize) {
        let safety = draw_safety(&mut self.rng);
        let mut board = Board::default();
        board.inputs.extend(INPUTS.map(|name| (name, Input::default())));
        board.sensors.insert(SENSOR, Duration::ZERO);
        board.temperature = Some(pick(&mut self.rng, &[0, 2]));

        board.outputs.insert(BOILER, Output::new(safety.clone(), self.rng.u8(..4) == 0));
        board.outputs.insert(MODE, Output::new(OutputRules::default(), false));
        if safety.interlock.is_some() {
            let rules =
                OutputRules { interlock: safety.interlock.clone(), ..OutputRules::default() };
            board.outputs.insert(RIVAL, Output::new(rules, false));
        }

        self.boards.push(board);
        self.observers.push(Observer::new(at, safety));
    }

    fn plan_boiler_board(&mut self, at: usize) {
        let rules = pick(&mut self.rng, &[0, 1, 1, 2, 2, 2, 3, 4]);
        let mut settings: Vec<_> =
            (0..rules).map(|_| Setting::Rule(Rule::draw(at, &mut self.rng))).collect();
        if self.rng.u8(..3) == 0 {
            settings.push(Setting::draw_limit(at, &mut self.rng));
        }
        if self.rng.u8(..3) > 0 {
            settings.push(Setting::draw_combine(&mut self.rng));
        }
        for setting in settings {
            self.put_setting(at, setting);
        }
        self.after(Duration::ZERO, move |world| world.start(at));

        for input in INPUTS {
            self.repeat_until(ACTIVITY, s(12), move |world| world.flip(at, input));
        }
        self.repeat_until(ACTIVITY, s(8), move |world| {
            let values = [None, Some(0), Some(0), Some(0), Some(1), Some(1), Some(2), Some(2)];
            world.boards[at].temperature = pick(&mut world.rng, &values);
        });

        let command_interval = pick(&mut self.rng, &[s(5), s(12), s(40)]);
        self.repeat_until(ACTIVITY, command_interval, move |world| world.command_board(at));
        let edit_interval = pick(&mut self.rng, &[s(10), s(30), s(100)]);
        self.repeat_until(ACTIVITY, edit_interval, move |world| world.edit_setting(at));
    }

    fn command_board(&mut self, at: usize) {
        let level = Level::from(self.rng.bool());
        let timed = Action::Timed(level, ms(self.rng.u64(1000..15_000)));
        let plain = Action::Level(level);

        if self.rng.u8(..4) == 0 {
            self.command(at, at, MODE, plain, false);
        } else if self.boards[at].outputs.contains_key(RIVAL) && self.rng.bool() {
            self.command(at, at, RIVAL, timed, false);
        } else {
            let action = pick(
                &mut self.rng,
                &[plain, plain, timed, timed, Action::Keep(level), Action::Auto],
            );
            let from = pick(&mut self.rng, &[at, at, 1 - at]);
            let is_raw_put = self.rng.u8(..20) == 0;
            self.command(from, at, BOILER, action, is_raw_put);
        }
    }

    fn edit_setting(&mut self, at: usize) {
        let existing = self.rng.choice(&self.observers[at].view.settings).cloned();
        let setting = match (self.rng.u8(..8), existing) {
            (0..=2, Some(setting)) => {
                return self.write_setting(delete(KeyRange::single(setting.key(at).as_bytes())));
            }
            (3, Some(Setting::Rule(rule))) => Setting::Paused(rule),
            (_, Some(Setting::Paused(rule))) => Setting::Rule(rule),
            (4, _) => Setting::draw_limit(at, &mut self.rng),
            (5, _) => Setting::draw_combine(&mut self.rng),
            _ => Setting::Rule(Rule::draw(at, &mut self.rng)),
        };
        self.put_setting(at, setting);

        // After a power cut at this moment, the board's own store may lack the change.
        if self.rng.u8(..8) == 0 {
            let delay = self.up_to(ms(60));
            self.after(delay, move |world| world.end_process(at, End::PowerCut, s(1)));
        }
    }

    fn put_setting(&mut self, at: usize, setting: Setting) {
        let key = setting.key(at);
        let value = setting.to_string();
        let meanings = self.observers[at].meanings.entry(key.as_str().into()).or_default();
        meanings.insert(value.as_str().into(), setting);
        self.write_setting(put(key.as_str().into(), value.as_str(), LeaseId::NONE));
    }

    fn write_setting(&mut self, op: TxnOp) {
        let request = TxnRequest { success: vec![op], ..TxnRequest::default() };
        if self.commit(&request, None).is_ok() {
            self.deliver();
        }
    }

    fn jump_clock(&mut self) {
        self.clock_offset_s = pick(&mut self.rng, &[None, Some(-20), Some(0), Some(20)]);
        self.count("clock jumps");
        self.trace(|| format!("the offset of the clocks is {:?}", self.clock_offset_s));
        for at in 0..BOARDS {
            self.observe(at, Observation::ClockJumped);
            self.call(at, |_, _| ());
        }
    }

    /// Compares once a second without waking the controller, which reveals a forgotten timer.
    fn sample(&mut self) {
        self.after(s(1), World::sample);
        for at in 0..BOARDS {
            if !self.is_running(at) {
                continue;
            }
            self.update_model(at);
            self.count("samples");

            let Some((is_on, reason)) = self.compare_level(at) else { continue };
            self.count(reason);
            self.count(if is_on { "required on" } else { "required off" });
            if self.check_space(None).is_err() {
                self.count("required in a full store");
            }
            if !self.is_connected(at) {
                self.count("required without a quorum");
            }
        }
    }
}
