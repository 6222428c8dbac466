//! A deterministic simulator that runs a whole cluster in one thread, in virtual time.
//!
//! Each node runs Solder's real engine and storage jobs, with Raft, the WAL and the store. Everything
//! around that code is simulated: the network, disks, clocks, threads and clients. All of it is driven by one event
//! queue and one seeded random number generator, so a seed always reproduces the same run.
//!
//! ```text
//!   seed --> Config --> Simulation: takes the next event from the queue, and advances the clock
//!                           |
//!                           v
//!   clients, faults --> SimNode: Engine + WAL + Store  --> checkers, after every event
//!                           |
//!                           v
//!                       new events: messages, syncs and flushes, each with a random delay
//! ```
//!
//! A run has two phases:
//!
//! 1. In the **fault phase**, clients send requests while faults are injected. The checkers in
//!    `test_support::checkers` verify safety after every event.
//! 2. In the **recovery phase**, all faults are repaired. The cluster must accept writes again
//!    within a time limit, all stores must be equal, and the clients' history must be linearizable.
//!
//! | Module | Job |
//! |---|---|
//! | [`config`] | Derives the cluster size, fault rates and limits from the seed |
//! | [`simulation`], [`queue`] | The state of a run, and the event loop. Start reading here |
//! | [`node`], [`network`], [`database`] | The simulated machines, and the links between them |
//! | [`workload`] | Clients, watchers, access tokens and an operator |
//! | [`faults`] | Random faults |
//! | [`scenarios`] | Scripted sequences of faults that are too rare to occur at random |
//! | [`autopilot`] | Checks the automatic choice of voters |
//! | [`damage_checks`] | The guarantees for damaged stores and WALs |
//! | [`policy_checks`] | The guarantees for conflicts, quotas, alarms, leases and hung disks |
//! | [`fork_checks`] | The guarantees that remain if a quorum loses synced writes |
//! | [`recovery`], [`final_checks`] | The recovery phase, and the checks after it |
//!
//! `docs/internals/testing.md` lists every case that the simulator excludes.
//!
//! Adding, removing or reordering a random draw changes the run that every seed produces.

#![allow(unreachable_pub, reason = "a test and a benchmark include this as a private module")]

mod autopilot;
mod config;
mod damage_checks;
mod database;
mod faults;
mod final_checks;
mod fork_checks;
mod network;
mod node;
mod policy_checks;
mod queue;
mod recovery;
mod rng;
mod scenarios;
mod simulation;
mod stats;
mod trace;
mod workload;

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use solder_base::types::Bugs;

pub use self::config::Config;
use self::simulation::Simulation;
pub use self::stats::Stats;
pub use self::trace::hash_of;

/// A virtual time or duration, in microseconds.
pub type Micros = u64;

pub const MILLI: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;

/// An error ends the run, and describes the guarantee that was broken.
pub type SimResult<T = ()> = Result<T, String>;

thread_local! {
    static IS_SIMULATING: Cell<bool> = const { Cell::new(false) };
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs one simulation. `bugs` switches on deliberately wrong lines in Solder's code, to prove that
/// the checkers find them. A panic in the code under test is returned as an error.
pub fn run(seed: u64, config: Config, bugs: Bugs) -> SimResult<Stats> {
    static PANIC_HOOK: Once = Once::new();
    PANIC_HOOK.call_once(install_panic_hook);

    trace::begin_run();
    IS_SIMULATING.set(true);
    let simulate = || Simulation::new(seed, config, bugs)?.run();
    let result = panic::catch_unwind(AssertUnwindSafe(simulate));
    IS_SIMULATING.set(false);
    trace::finish_run(seed);

    result.unwrap_or_else(|_| Err(LAST_PANIC.take()))
}

/// Records panics inside a simulation instead of printing them, because deliberate bugs cause many
/// expected panics. Other panics are printed as usual.
fn install_panic_hook() {
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if IS_SIMULATING.get() {
            LAST_PANIC.set(info.to_string());
        } else {
            print_panic(info);
        }
    }));
}
