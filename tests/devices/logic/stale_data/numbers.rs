//! Checks how long the rules of `b1` rely on the virtual numbers of `b0`.
//!
//! ```text
//!   level   a reading    --> fan      runs while it has a value
//!   target  a set point  --> stove    runs while `b1/room` is below it
//!                        '-> boiler   has the same rule, and a limit that reads it
//! ```
//!
//! After the random faults, the reading is renewed at the last moment for a while. Then `b0` dies.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use solder_device_logic::controller::NumberSpec;
use solder_device_logic::{DeviceBugs, Level, Number, NumberRange};
use test_support::random;

use crate::priorities::FIRST_NUMBER_COMMAND_ID;
use crate::sim::board::{SimBoard, SimOutput};
use crate::sim::invariants::Invariant;
use crate::sim::process::{Exit, LEASE_TTL, SHORT_DOWNTIME};
use crate::sim::runner::{assert_coverage, run_seeds};
use crate::sim::{BoardId, FAULT_PHASE, RunResult, World, pick};
use crate::store::put_op;
use crate::time::{HOUR, millis, secs};

const SEEDS: Range<u64> = 0..60;
const OWNER: BoardId = 0;
const READER: BoardId = 1;
const MAX_AGE: Duration = secs(6);
/// A second, and the rounding of times.
const EXPIRY_DELAY_MAX: Duration = millis(1010);
const LOW_TARGET: f64 = 10.0;
const HIGH_TARGET: f64 = 20.0;

/// When the reading really expires.
type Expiry = Rc<Cell<Duration>>;

fn number(initial: Option<f64>, max_age: Option<Duration>) -> NumberSpec {
    let max_age_ms = max_age.map(|time| time.as_millis() as u64);
    let range = NumberRange { max: Number(30.0), max_age_ms, ..NumberRange::default() };
    NumberSpec { range, unit: String::new(), initial: initial.map(Number) }
}

fn simulate(seed: u64, bugs: DeviceBugs) -> RunResult {
    World::new(seed, bugs).run(|world| {
        world.add_numbers();
        world.start_all_boards();

        let expiry = Expiry::default();
        let renewed = expiry.clone();
        world.schedule_repeatedly(FAULT_PHASE, secs(3), move |world| {
            let value = pick(&mut world.rng, &[1.0, 1.0, 1.0, 2.0]);
            world.set_reading(value, &renewed);
        });
        world.schedule_repeatedly(FAULT_PHASE, secs(40), |world| {
            let value = pick(&mut world.rng, &[LOW_TARGET, HIGH_TARGET]);
            world.set_number(OWNER, "target", value);
        });
        let watched = expiry.clone();
        world.sample(move |world| world.check_reading_has_not_outlived(watched.get()));

        world.run_faults_until_recovered();
        world.check_renewed_reading_lasts(&expiry);
        world.check_set_point_outlasts_its_board();
    })
}

impl World {
    fn add_numbers(&mut self) {
        self.boards.resize_with(2, SimBoard::default);
        self.boards[OWNER].numbers.insert("level", number(None, Some(MAX_AGE)));
        self.boards[OWNER].numbers.insert("target", number(Some(HIGH_TARGET), None));
        self.boards[READER].numbers.insert("room", number(Some(15.0), None));

        for (name, condition) in [
            ("fan", "b0/level above 0"),
            ("stove", "b1/room below b0/target"),
            ("boiler", "b1/room below b0/target"),
        ] {
            self.boards[READER].outputs.insert(name, SimOutput::default());
            let key = format!("devices/b1/{name}/rule/run");
            self.store.write(vec![put_op(&key, &format!("on while {condition}"))]);
        }
        self.store.write(vec![put_op("devices/b1/boiler/limit", "while b0/target above 0")]);
        self.age_keys();
    }

    /// Returns false if the board is not running.
    fn set_number(&mut self, board_id: BoardId, name: &str, value: f64) -> bool {
        self.trace(|| format!("b{board_id}/{name} is set to {value}"));
        let result = self.with_controller(board_id, |controller, now| {
            controller.set_number(now, name, Number(value), "a client", FIRST_NUMBER_COMMAND_ID)
        });
        matches!(result, Some(Ok(())))
    }

    fn set_reading(&mut self, value: f64, expiry: &Expiry) {
        if self.set_number(OWNER, "level", value) {
            expiry.set(self.now + MAX_AGE);
        }
    }

    fn is_driven_on(&self, name: &str) -> bool {
        let board = &self.boards[READER];
        board.process.is_some()
            && board.outputs[name].level_of_finished_call().is_some_and(Level::is_on)
    }

    fn check_reading_has_not_outlived(&mut self, expires_at: Duration) {
        if self.is_driven_on("fan") && self.now > expires_at + EXPIRY_DELAY_MAX {
            self.report_violation(Invariant::ReadingExpiresOnTime, "the fan is on".to_owned());
        }
    }

    fn check_renewed_reading_lasts(&mut self, expiry: &Expiry) {
        let history = |world: &World| {
            let starts = world.boards[READER].outputs["fan"].pulse_or_toggle_count;
            (world.is_driven_on("fan"), starts, world.store.text("devices/b0/level/info"))
        };
        self.set_reading(1.0, expiry);
        self.run_for(secs(2));
        let (_, starts, report) = history(self);

        for _ in 0..3 {
            let lead = self.random_duration(millis(300));
            self.run_until(expiry.get() - lead);
            self.set_reading(1.0, expiry);
        }
        self.run_for(secs(2));

        if history(self) != (true, starts, report) {
            let details = "a renewal has stopped the fan, or was written".to_owned();
            self.report_violation(Invariant::ReadingExpiresOnTime, details);
        }
    }

    fn check_set_point_outlasts_its_board(&mut self) {
        let is_high = self.store.text("devices/b0/target") == HIGH_TARGET.to_string();
        let is_stored = self.store.text("devices/b0/target/saved").contains("value");
        self.record_coverage(if is_stored { "saved set points" } else { "initial set points" });

        self.exit_process(OWNER, Exit::PowerCut, HOUR);
        let delay = self.random_duration(2 * LEASE_TTL);
        self.run_for(delay);
        if self.rng.bool() {
            self.record_coverage("restarts without the set point's board");
            self.exit_process(READER, Exit::PowerCut, SHORT_DOWNTIME);
        }
        self.run_for(LEASE_TTL);

        for (room, must_heat) in [(25.0, false), (15.0, is_high), (5.0, true)] {
            self.set_number(READER, "room", room);
            self.run_for(secs(1));

            if self.is_driven_on("stove") != must_heat {
                let details = format!("the stove is wrong at {room} degrees");
                self.report_violation(Invariant::SetPointOutlastsItsBoard, details);
            }
            if self.is_driven_on("boiler") {
                self.report_violation(Invariant::StaleLimitTrips, "the boiler is on".to_owned());
            }
        }
    }
}

#[test]
fn no_number_misleads_a_rule_because_of_stale_data() {
    let seeds = random::seed_range(SEEDS);
    let counts = run_seeds(seeds.clone(), simulate);
    if seeds == SEEDS {
        let events =
            ["saved set points", "initial set points", "restarts without the set point's board"];
        assert_coverage(&counts, &events, 10);
    }
}
