//! A deterministic simulator of several boards that share a cluster.
//!
//! Each board runs the real `Controller`. Everything around it is simulated: the hardware, the
//! disk, the network, the store and the clients. [`World`] holds all of that, and a queue of events
//! in virtual time. One seeded generator makes every random choice, so a seed always gives the
//! same run. Changing the order of random draws changes the run of every seed.
//!
//! A standard run has five phases:
//!
//! 1. Random faults, commands and input changes, for [`FAULT_PHASE`].
//! 2. Recovery without new faults, after which every output must have its correct level.
//! 3. A check that commands and button presses take effect quickly ([`latency`]).
//! 4. A check of how devices behave while the store rejects writes ([`full_store`]).
//! 5. A start with older data, as after a restore ([`rewinds`]).
//!
//! This file has the event loop. Each submodule adds the methods of one area to `World`.
//!
//! The *controller* is the logic that switches a board's outputs. It does no I/O: it receives
//! events and returns effects, such as "drive this output". The `priorities` and `reloads` tests
//! reuse this simulator with their own workloads.

pub(crate) mod board;
pub(crate) mod clients;
pub(crate) mod cluster;
mod drivers;
mod effects;
mod faults;
mod full_store;
pub(crate) mod invariants;
mod latency;
pub(crate) mod process;
mod rewinds;
pub(crate) mod runner;
mod workload;

use std::collections::BTreeMap;
use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use fastrand::Rng;

use solder_device_logic::DeviceBugs;

use self::board::SimBoard;
use self::clients::Command;
use self::faults::ClusterFaults;
use self::invariants::{Invariant, Violation};
use crate::ordering::OrderRecord;
use crate::priorities::Observer;
use crate::stale_data::Chain;
use crate::store::SimStore;
use crate::time::secs;

/// Faults start only before this time.
pub(crate) const FAULT_PHASE: Duration = secs(40);
/// Long enough for the longest fault, lease and retry to end.
const RECOVERY_PHASE: Duration = secs(75);

/// A standard run enables each kind of fault with a probability of 1 in this number.
pub(crate) const FAULT_RARITY: u8 = 2;

/// An index into [`World::boards`]. In keys and messages, board 0 is called `b0`.
pub(crate) type BoardId = usize;

/// How often each kind of event has occurred. Tests use this to check their own coverage.
pub(crate) type Counts = BTreeMap<&'static str, u64>;

/// The counts of a run, or its first violation of an invariant.
pub(crate) type RunResult = Result<Counts, Violation>;

type Event = Box<dyn FnOnce(&mut World)>;

#[derive(Default)]
pub(crate) struct World {
    /// The virtual time since the start of the run.
    pub(crate) now: Duration,
    pub(crate) rng: Rng,
    /// The deliberate bugs that are enabled in the controllers.
    bugs: DeviceBugs,
    pub(crate) store: SimStore,
    pub(crate) boards: Vec<SimBoard>,
    /// Every command that a client has sent so far.
    pub(crate) commands: Vec<Command>,
    /// The `priorities` tests attach a model to each board. In other runs, this is empty.
    pub(crate) observers: Vec<Observer>,
    /// How far past noon the wall clocks were at time zero, or `None` if they are not trusted.
    pub(crate) clock_offset_s: Option<i64>,
    pub(crate) faults: ClusterFaults,
    /// The boards have the outputs in the table of [`board`].
    pub(crate) has_random_boards: bool,
    /// Most of the random commands for other boards are calls.
    pub(crate) sends_calls: bool,
    /// Only the `ordering` tests set this.
    pub(crate) order: Option<OrderRecord>,
    /// Only the `stale_data` tests set this.
    pub(crate) chain: Option<Chain>,

    /// Future events by their time, and then by the order in which they were scheduled.
    events: BTreeMap<(Duration, u64), Event>,
    last_event_number: u64,
    counts: Counts,
    violation: Option<Violation>,
    is_tracing: bool,
}

/// Returns a random element of `choices`. Repeat an element to make it more likely.
pub(crate) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

/// Returns `true` with a probability of 1 in `n`.
pub(crate) fn one_in(rng: &mut Rng, n: u8) -> bool {
    rng.u8(..n) == 0
}

impl World {
    pub(crate) fn new(seed: u64, bugs: DeviceBugs) -> World {
        World {
            rng: Rng::with_seed(seed),
            bugs,
            clock_offset_s: Some(0),
            is_tracing: env::var_os("TRACE").is_some(),
            ..World::default()
        }
    }

    /// Runs a scenario. A panic counts as a violation, because deliberate bugs can cause panics.
    pub(crate) fn run(mut self, scenario: impl FnOnce(&mut World)) -> RunResult {
        if catch_unwind(AssertUnwindSafe(|| scenario(&mut self))).is_err() {
            self.report_violation(Invariant::NoPanic, "the run has panicked".to_owned());
        }
        match self.violation {
            Some(violation) => Err(violation),
            None => Ok(self.counts),
        }
    }

    pub(crate) fn add_random_boards(&mut self) {
        self.has_random_boards = true;
        let board_count = self.rng.usize(2..=3);
        for _ in 0..board_count {
            self.boards.push(SimBoard::random(board_count, &mut self.rng));
        }
    }

    /// Runs the first two phases.
    pub(crate) fn run_faults_and_recovery(&mut self) {
        for board_id in self.board_ids() {
            self.put_wire_keys(board_id);
            self.schedule(Duration::ZERO, move |world| world.start_process(board_id));
            self.schedule_input_changes(board_id);
        }
        self.schedule_faults(FAULT_RARITY);
        self.schedule_commands();
        self.expire_leases_every_second();

        self.run_until(FAULT_PHASE + RECOVERY_PHASE);
        self.check_final_state();
    }

    pub(crate) fn board_ids(&self) -> std::ops::Range<BoardId> {
        0..self.boards.len()
    }

    /// Returns whether the boards are compared with the model of the `priorities` tests.
    pub(crate) fn has_model(&self) -> bool {
        !self.observers.is_empty()
    }

    pub(crate) fn schedule(&mut self, delay: Duration, event: impl FnOnce(&mut World) + 'static) {
        self.last_event_number += 1;
        self.events.insert((self.now + delay, self.last_event_number), Box::new(event));
    }

    /// Schedules an event at random intervals, from now until `period` has passed.
    pub(crate) fn schedule_repeatedly(
        &mut self,
        period: Duration,
        mean_interval: Duration,
        event: impl Fn(&mut World) + Clone + 'static,
    ) {
        let mut delay = self.random_duration(2 * mean_interval);
        while delay < period {
            self.schedule(delay, event.clone());
            delay += self.random_duration(2 * mean_interval);
        }
    }

    /// Runs events in order until the time `end`, or until an invariant is violated.
    pub(crate) fn run_until(&mut self, end: Duration) {
        while self.violation.is_none()
            && let Some((time, event)) = self.pop_event_due_by(end)
        {
            // Nothing changes between events, so this finds any deadline that has been missed.
            if time > self.now {
                self.now = time;
                self.check_deadlines();
                self.check_limit_trips();
                self.check_reasons();
            }
            event(self);
        }
        self.now = end;
    }

    fn pop_event_due_by(&mut self, end: Duration) -> Option<(Duration, Event)> {
        let next = self.events.first_entry()?;
        let (time, _event_number) = *next.key();
        if time <= end { Some((time, next.remove())) } else { None }
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        self.run_until(self.now + duration);
    }

    pub(crate) fn random_duration(&mut self, max: Duration) -> Duration {
        Duration::from_micros(self.rng.u64(1..=max.as_micros() as u64))
    }

    pub(crate) fn random_board(&mut self) -> BoardId {
        self.rng.usize(..self.boards.len())
    }

    /// Records an event for the coverage checks. See `Counts`.
    pub(crate) fn record_coverage(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Prints a line if `TRACE` is set.
    pub(crate) fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:8.3} {}", self.now.as_secs_f64(), line());
        }
    }

    /// Fails the run. Only the first violation is kept.
    pub(crate) fn report_violation(&mut self, invariant: Invariant, details: String) {
        self.violation.get_or_insert(Violation { invariant, time: self.now, details });
    }
}
