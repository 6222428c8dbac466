//! Checks what an alert switch shows while its board keeps restarting.
//!
//! The alarm is raised once a door has been open for [`DELAY`]. That `for` is either in its own
//! rule, or in that of another switch that it follows.

use std::ops::Range;
use std::time::Duration;

use solder_device_logic::DeviceBugs;
use solder_device_logic::controller::SavedState;
use test_support::random;

use super::SAMPLE_INTERVAL;
use crate::sim::board::{SimBoard, SimInput, SimOutput};
use crate::sim::invariants::Invariant;
use crate::sim::process::Exit;
use crate::sim::runner::{assert_coverage, run_seeds};
use crate::sim::{FAULT_PHASE, RunResult, World, pick};
use crate::store::put_op;
use crate::time::secs;

const SEEDS: Range<u64> = 0..100;
const DELAY: Duration = secs(5);
/// After this time without the cluster, a board believes its own store, which may be out of date.
const CLUSTER_WAIT: Duration = secs(10);

/// What the board has saved in the cluster, and so must remember.
#[derive(Clone, Copy, PartialEq)]
enum Memory {
    Open,
    Clear,
    /// The alarm was raised for the door's opening at this time.
    Raised(Duration),
}

fn simulate(seed: u64, bugs: DeviceBugs) -> RunResult {
    World::new(seed, bugs).run(|world| {
        world.add_alarm();
        world.start_all_boards();

        world.schedule_repeatedly(FAULT_PHASE, secs(12), |world| world.flip_input(0, "door"));
        world.schedule_repeatedly(FAULT_PHASE, secs(12), World::restart_alarm_board);
        let mut memory = Memory::Open;
        world.sample(move |world| world.check_alarm(&mut memory));
        world.run_faults_until_recovered();

        let expected = if world.boards[0].inputs["door"].is_on { "on" } else { "off" };
        if world.store.text("devices/b0/alarm") != expected {
            world.report_violation(Invariant::FinalLevel, format!("the alarm is not {expected}"));
        }
    })
}

impl World {
    fn add_alarm(&mut self) {
        let mut board = SimBoard::default();
        board.inputs.insert("door", SimInput::default());
        let switch = |is_alert| SimOutput { is_virtual: true, is_alert, ..SimOutput::default() };
        board.outputs.extend([("ajar", switch(false)), ("alarm", switch(true))]);
        self.boards.push(board);

        let delayed = format!("on while b0/door on for {DELAY:?}");
        let rule = if self.rng.bool() { &delayed } else { "on while b0/ajar on" };
        self.store.write(vec![put_op("devices/b0/ajar/rule/open", &delayed)]);
        self.store.write(vec![put_op("devices/b0/alarm/rule/open", rule)]);
        self.age_keys();
    }

    fn restart_alarm_board(&mut self) {
        let downtime = self.random_duration(secs(3));
        match pick(&mut self.rng, &[Exit::Stop, Exit::Crash, Exit::PowerCut]) {
            Exit::Stop => self.request_stop(0, downtime),
            exit => self.exit_process(0, exit, downtime),
        }
    }

    fn check_alarm(&mut self, memory: &mut Memory) {
        let board = &self.boards[0];
        let Some(process) = &board.process else { return };
        let uptime = self.now - process.started_at;
        let report = &process.controller.reports(uptime)["alarm"];
        let door = &board.inputs["door"];
        let opened_at = door.is_on.then_some(door.changed_at);

        // Both of these times may have passed before the next sample.
        let soon = |time| time <= self.now + SAMPLE_INTERVAL;
        let may_be_raised = opened_at.is_some_and(|at| soon(at + DELAY))
            || (process.watched_revision.is_none() && soon(process.started_at + CLUSTER_WAIT));
        let is_outdated = match *memory {
            Memory::Raised(at) => opened_at != Some(at),
            Memory::Clear => may_be_raised,
            Memory::Open => false,
        };
        if is_outdated {
            *memory = Memory::Open;
        }

        let (violation, is_counting) = match (*memory, report.shown_state()) {
            (Memory::Raised(_), "off") => (Some(Invariant::NoFalseAllClear), false),
            (Memory::Clear, "on") => (Some(Invariant::NoEarlyAlarm), false),
            (_, "unknown") => (None, false),
            _ => (None, door.is_on && uptime < DELAY),
        };

        if process.watched_revision.is_some() && self.is_alarm_saved(report.shown_state()) {
            match (opened_at, report.shown_state()) {
                (Some(at), "on") => *memory = Memory::Raised(at),
                (None, "off") => *memory = Memory::Clear,
                _ => {}
            }
        }

        if let Some(invariant) = violation {
            self.report_violation(invariant, "the alarm has the wrong level".to_owned());
        }
        match *memory {
            Memory::Raised(_) if is_counting => self.record_coverage("raised after a restart"),
            Memory::Clear if is_counting => self.record_coverage("clear after a restart"),
            _ => {}
        }
    }

    /// Tells whether the cluster has the alarm's newest state, in which it shows this level.
    fn is_alarm_saved(&self, shown: &str) -> bool {
        let stored = serde_json::from_str::<SavedState>(&self.store.text("devices/b0/alarm/saved"));

        stored.is_ok_and(|stored| self.boards[0].volatile_file.get("alarm") == Some(&stored))
            && self.store.text("devices/b0/alarm") == shown
    }
}

#[test]
fn no_alarm_is_cleared_or_raised_because_of_stale_data() {
    let seeds = random::seed_range(SEEDS);
    let counts = run_seeds(seeds.clone(), simulate);
    if seeds == SEEDS {
        assert_coverage(&counts, &["raised after a restart", "clear after a restart"], 50);
    }
}
