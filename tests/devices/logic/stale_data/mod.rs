//! Checks that no output is on because of stale data, whatever delays or hides a change.
//!
//! A float switch on `b0` drives a chain of up to three virtual switches. Three outputs read the
//! end of the chain. Each switch is on a random board, and so are the outputs.
//!
//! ```text
//!   float --> first --> second --> third --+--> fan     follows it
//!                                          +--> opener  pulses when it comes on
//!                                          '--> drain   has the limit `while third off`
//! ```
//!
//! The checks compare the driver calls with the real position of the float switch. Each step from
//! one board to another may add one grace period.
//!
//! [`numbers`] and [`alarms`] check virtual numbers and alert switches in the same way.

mod alarms;
mod numbers;

use std::ops::Range;
use std::time::Duration;

use solder_device_logic::{DeviceBug, DeviceBugs, Level, OutputRules};
use test_support::random;

use crate::sim::board::{SimBoard, SimInput, SimOutput};
use crate::sim::invariants::Invariant;
use crate::sim::runner::{assert_bugs_are_found, assert_coverage, run_seeds};
use crate::sim::{BoardId, FAULT_PHASE, RunResult, World, pick};
use crate::store::put_op;
use crate::time::{GRACE, millis, secs};

const SEEDS: Range<u64> = 0..300;
const NAMED_RULE_SEEDS: Range<u64> = 0..100;
const PRESS_AGE_MAX: Duration = secs(10);
const SAMPLE_INTERVAL: Duration = millis(250);

/// Covers the timeout of a lost request, and the longest pause before a driver is retried.
const RECOVERY_TIME: Duration = secs(20);

#[derive(Clone, Copy)]
pub(crate) struct Chain {
    output_board: BoardId,
    /// How often a change passes from one board to another on its way to the outputs.
    hops: u32,
    link: Link,
}

/// How each output follows its input.
#[derive(Clone, Copy, PartialEq)]
enum Link {
    Wire,
    NamedRule,
}

fn simulate(seed: u64, bugs: DeviceBugs) -> RunResult {
    simulate_links(Link::Wire, seed, bugs)
}

fn simulate_links(link: Link, seed: u64, bugs: DeviceBugs) -> RunResult {
    World::new(seed, bugs).run(|world| {
        let chain = world.add_chain(link);
        world.start_all_boards();

        let interval = pick(&mut world.rng, &[secs(4), secs(15), secs(25)]);
        world.schedule_repeatedly(FAULT_PHASE, interval, |world| world.flip_input(0, "float"));
        world.schedule_repeatedly(FAULT_PHASE, secs(6), move |world| {
            world.flip_input(chain.output_board, "demand");
        });
        world.run_faults_until_recovered();
        world.check_chain_has_recovered(chain);
    })
}

impl World {
    fn start_all_boards(&mut self) {
        for board_id in self.board_ids() {
            self.schedule(Duration::ZERO, move |world| world.start_process(board_id));
        }
    }

    fn run_faults_until_recovered(&mut self) {
        self.schedule_faults(5);
        self.schedule_partial_faults(2);
        self.expire_leases_every_second();

        self.run_until(FAULT_PHASE);
        self.run_until(self.faults.last_fault_ends_at.max(self.now) + RECOVERY_TIME);
    }

    /// Runs a check now, and then after each `SAMPLE_INTERVAL`.
    fn sample(&mut self, mut check: impl FnMut(&mut World) + 'static) {
        check(self);
        self.schedule(SAMPLE_INTERVAL, |world| world.sample(check));
    }

    fn add_chain(&mut self, link: Link) -> Chain {
        self.boards.resize_with(3, SimBoard::default);
        self.boards[0].inputs.insert("float", SimInput::default());

        let mut route = vec![0];
        let mut end = "b0/float".to_owned();
        for name in ["first", "second", "third"].into_iter().take(self.rng.usize(0..=3)) {
            let board_id = self.random_board();
            let switch = SimOutput { is_virtual: true, ..SimOutput::default() };
            self.add_follower(board_id, name, switch, &end, link);
            route.push(board_id);
            end = format!("b{board_id}/{name}");
        }

        let output_board = self.random_board();
        route.push(output_board);
        self.add_outputs(output_board, &end, link);

        let hops = route.windows(2).filter(|step| step[0] != step[1]).count() as u32;
        *self.chain.insert(Chain { output_board, hops, link })
    }

    fn add_outputs(&mut self, board_id: BoardId, end: &str, link: Link) {
        let pulse = OutputRules { pulse: Some(millis(500)), ..OutputRules::default() };
        self.add_follower(board_id, "opener", SimOutput::new(pulse), end, link);
        self.add_follower(board_id, "fan", SimOutput::default(), end, link);

        let limit_key = format!("devices/b{board_id}/drain/limit");
        self.store.write(vec![put_op(&limit_key, &format!("while {end} off"))]);
        self.boards[board_id].inputs.insert("demand", SimInput::default());
        self.add_follower(
            board_id,
            "drain",
            SimOutput::default(),
            &format!("b{board_id}/demand"),
            link,
        );

        self.age_keys();
    }

    /// The boards have had the keys so far for a long time, so no power cut takes them back.
    fn age_keys(&mut self) {
        for _ in 0..60 {
            self.store.write(vec![put_op("unrelated", "")]);
        }
        for board in &mut self.boards {
            board.applied_revision = self.store.history.len();
        }
    }

    fn add_follower(
        &mut self,
        board_id: BoardId,
        name: &'static str,
        output: SimOutput,
        input: &str,
        link: Link,
    ) {
        self.boards[board_id].outputs.insert(name, output);
        let prefix = format!("devices/b{board_id}/{name}");
        let op = match link {
            Link::Wire => put_op(&format!("{prefix}/wire/{input}"), "follow"),
            Link::NamedRule => {
                put_op(&format!("{prefix}/rule/follow"), &format!("on while {input} on"))
            }
        };
        self.store.write(vec![op]);
    }

    fn float(&self) -> &SimInput {
        &self.boards[0].inputs["float"]
    }

    /// Returns whether the float switch has had this position within the last `period`.
    fn was_float(&self, is_on: bool, period: Duration) -> bool {
        let float = self.float();
        float.is_on == is_on || (float.press_count > 0 && self.now <= float.changed_at + period)
    }

    /// Runs before each driver call.
    pub(crate) fn check_drive_has_current_cause(
        &mut self,
        board_id: BoardId,
        name: &str,
        level: Level,
    ) {
        let Some(Chain { hops, link, .. }) = self.chain else { return };

        // A plain wire's output restores its level at startup. A failed call may leave it on.
        let board = &self.boards[board_id];
        let output = &board.outputs[name];
        let may_restore = name == "fan"
            && link == Link::Wire
            && board.last_exit.is_some()
            && self.now == board.running_process().started_at;
        if !level.is_on() || output.on_since.is_some() || output.is_virtual || may_restore {
            return;
        }

        let (invariant, has_cause) = if name == "opener" {
            let float = self.float();
            let is_recent =
                float.pressed_at.is_some_and(|at| self.now <= at + hops * PRESS_AGE_MAX);
            let is_unused = output.pulse_or_toggle_count < float.press_count;
            (Invariant::PulseFollowsRecentPress, is_recent && is_unused)
        } else {
            let has_cause = self.was_float(name == "fan", hops * GRACE.overdue_after);
            (Invariant::StaleValueSwitchesNothingOn, has_cause)
        };

        self.record_coverage("starts");
        if !has_cause {
            self.report_violation(invariant, format!("b{board_id}/{name} is driven on"));
        }
    }

    /// Runs whenever time advances.
    pub(crate) fn check_limit_trips(&mut self) {
        let Some(Chain { output_board, hops, .. }) = self.chain else { return };

        let board = &self.boards[output_board];
        let is_running = board.process.is_some()
            && board.outputs["drain"].level_of_finished_call().is_some_and(Level::is_on);
        if is_running && !self.was_float(false, hops * GRACE.stale_after) {
            self.report_violation(Invariant::StaleLimitTrips, "the drain is still on".to_owned());
        }
    }

    /// Caution must not last: both positions of the float switch reach all outputs again.
    fn check_chain_has_recovered(&mut self, chain: Chain) {
        let pulses = |world: &World| {
            world.boards[chain.output_board].outputs["opener"].pulse_or_toggle_count
        };
        let pulses_before = pulses(self);

        for _ in 0..2 {
            let is_high = self.float().is_on;
            let board = &self.boards[chain.output_board];
            let levels = ["fan", "drain"].map(|name| board.outputs[name].level.is_on());
            if levels != [is_high, !is_high && board.inputs["demand"].is_on] {
                self.report_violation(Invariant::FinalLevel, format!("fan and drain: {levels:?}"));
            }

            self.flip_input(0, "float");
            self.run_for(secs(2));
        }

        if pulses(self) != pulses_before + 1 {
            self.report_violation(Invariant::Latency, "the opener has not pulsed once".to_owned());
        }
    }
}

#[test]
fn no_output_is_on_because_of_stale_data() {
    let seeds = random::seed_range(SEEDS);
    let counts = run_seeds(seeds.clone(), simulate);
    if seeds == SEEDS {
        let events =
            ["starts", "pulses", "lost entries", "delayed writes", "clean stops", "power cuts"];
        assert_coverage(&counts, &events, 20);
    }
}

#[test]
fn no_named_rule_acts_on_stale_data() {
    let seeds = random::seed_range(NAMED_RULE_SEEDS);
    let counts = run_seeds(seeds.clone(), |seed, bugs| simulate_links(Link::NamedRule, seed, bugs));
    if seeds == NAMED_RULE_SEEDS {
        assert_coverage(&counts, &["starts", "pulses"], 20);
    }
}

/// In this seed, the write of a press times out and is committed anyway.
#[test]
fn press_pulses_once_although_its_write_has_timed_out() {
    assert_eq!(simulate(14796, DeviceBugs::default()).err(), None);
}

#[test]
#[ignore = "slow"]
fn finds_every_deliberate_bug() {
    let cases = [
        (DeviceBug::RemoteValueNeverAges, Invariant::StaleValueSwitchesNothingOn),
        (DeviceBug::ConfirmsOutdatedReport, Invariant::StaleLimitTrips),
        (DeviceBug::OldPressCounts, Invariant::PulseFollowsRecentPress),
        (DeviceBug::VirtualSwitchAlwaysKnown, Invariant::StaleValueSwitchesNothingOn),
    ];
    assert_bugs_are_found(&cases, simulate);
}
