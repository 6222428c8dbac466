//! Simulates a whole cluster in one thread, in virtual time. A seed determines the run.
//!
//! ```text
//!   seed --> Knobs --> World: a queue of happenings in the order of virtual time
//!                        |
//!     clients, nemesis --+--> board: Replica + Wal on a twin disk + Store on a twin database or LMDB
//!                        |        ^ effects take time: syncs, applying, flushes, messages
//!                        v        |
//!                      judges <---+ after every step
//! ```
//!
//! The code of raft, wal, store and replica is the real one. Simulated are the things around it:
//! networks, disks, power, clients, and the threads that run it. So every order of events can
//! occur, and can be repeated.
//!
//! Most seeds use swarm testing: a few kinds of fault at high rates, some aimed at elections and
//! divergent logs (`ambush`).
//!
//! Situations that occur too rarely at random are played step by step (`stories`), in worlds that
//! look for one particular bug.
//!
//! A run has two halves. In the first, faults occur at the rates that the seed determines. Then
//! they stop, all boards that still have a disk come back, and within a time limit, all must serve
//! again and agree.

#![allow(unreachable_pub, reason = "shared by a test and a benchmark, each a crate of its own")]
#![allow(dead_code, reason = "neither of the two uses all of it")]

mod ambush;
mod boards;
mod clients;
mod database;
pub mod knobs;
mod nemesis;
mod network;
mod pilot;
mod stories;
mod trace;
mod world;

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use solder_base::types::{Bug, Bugs};
use test_support::checkers;

use self::knobs::Knobs;
pub use self::world::Report;
use self::world::World;

/// `Err` holds the reason why the run is wrong.
type Verdict = Result<(), String>;

/// Virtual time in microseconds.
pub type Micros = u64;

/// The reason why a run is wrong, with its seed.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    pub reason: String,
}

/// Runs the simulation with the settings that `seed` determines.
pub fn run(seed: u64) -> Result<Report, Failure> {
    run_ordinary(seed, Bugs::default())
}

/// Like [`run`], with deliberate bugs. The world is not chosen to suit them.
pub fn run_ordinary(seed: u64, bugs: Bugs) -> Result<Report, Failure> {
    run_with(seed, Knobs::of_seed(&mut fastrand::Rng::with_seed(seed)), bugs)
}

/// The same in a world with many learners, whose sources fail, lag and go back in time.
pub fn run_with_sources(seed: u64) -> Result<Report, Failure> {
    run_with(seed, Knobs::with_sources(&mut fastrand::Rng::with_seed(seed)), Bugs::default())
}

/// The same in a world with boards that cannot reach each other.
pub fn run_with_nat(seed: u64) -> Result<Report, Failure> {
    run_with(seed, Knobs::with_nat(&mut fastrand::Rng::with_seed(seed)), Bugs::default())
}

/// Runs a world that is hard on a bug, with this bug in the code.
pub fn run_with_bug(seed: u64, bug: Bug) -> Result<Report, Failure> {
    let knobs = Knobs::against(bug, &mut fastrand::Rng::with_seed(seed));
    run_with(seed, knobs, Bugs::only(bug))
}

/// Runs the same world without the bug.
pub fn run_without_bug(seed: u64, bug: Bug) -> Result<Report, Failure> {
    let knobs = Knobs::against(bug, &mut fastrand::Rng::with_seed(seed));
    run_with(seed, knobs, Bugs::default())
}

/// Runs one world. A failed assertion in the code under test is a failure of the run, too.
pub fn run_with(seed: u64, knobs: Knobs, bugs: Bugs) -> Result<Report, Failure> {
    let run = || World::new(seed, knobs, bugs)?.run();
    static HOOK: Once = Once::new();
    HOOK.call_once(capture_panics);
    IS_SIMULATING.set(true);
    let outcome = panic::catch_unwind(AssertUnwindSafe(run));
    IS_SIMULATING.set(false);
    let reason = match outcome {
        Ok(Ok(report)) => return Ok(report),
        Ok(Err(reason)) => reason,
        Err(_) => LAST_PANIC.take(),
    };
    Err(Failure { seed, reason })
}

thread_local! {
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
    static IS_SIMULATING: Cell<bool> = const { Cell::new(false) };
}

/// Stores the message of a panic inside a simulation for the report of its seed. Deliberate bugs
/// would otherwise print thousands of panics. Other panics are printed as usual.
fn capture_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| match IS_SIMULATING.get() {
        true => LAST_PANIC.set(panic.to_string()),
        false => print(panic),
    }));
}
