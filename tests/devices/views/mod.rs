//! One judge for all views of the devices: three boards with simulated lines, to which random
//! things happen.
//!
//! ```text
//!   seed --> Run --step--> boards, broker       commands, presses, settings, kill -9, SIGSTOP, restarts
//!             |                  |
//!             '--> Model         '--> Views     cables, keys, `gpio list`, `GET /devices`, the page, pigpio's protocol, MQTT
//!                    '------ judge ------'      at each quiet moment, device by device
//! ```
//!
//! `SEED=7` repeats the steps of a run, and `SEEDS=0..1000` makes many. `STEPS=100` is the length
//! of a run, and `TRACE=1` prints each step as it happens. `HOME_ASSISTANT=path/to/ha` also asks a
//! real Home Assistant.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::thread;

use test_support::program::skip_on_etcd;
use test_support::random::env_number;
use test_support::{random, skip};

use self::run::Run;

mod boards;
mod broker;
mod home_assistant;
mod judge;
mod model;
mod run;
mod view;

/// So few that they take a minute.
const STEPS: usize = 14;

/// Runs mostly wait for elections and leases.
const AT_A_TIME: usize = 3;

#[test]
fn all_views_agree() {
    if skip_on_etcd() {
        return;
    }
    if !broker::is_installed() {
        return skip::missing("the program mosquitto");
    }
    let steps = env_number("STEPS").unwrap_or(STEPS);
    let seeds = Mutex::new(random::seed_range(0..3));
    let failed = Mutex::new(Vec::new());
    // One Home Assistant can follow one run.
    let at_a_time = if home_assistant::script().is_some() { 1 } else { AT_A_TIME };
    thread::scope(|scope| {
        for _ in 0..at_a_time {
            scope.spawn(|| {
                while let Some(seed) = { seeds.lock().expect("no panic holds it").next() } {
                    let run = AssertUnwindSafe(|| Run::new(seed).go(steps));
                    let ended =
                        catch_unwind(run).unwrap_or_else(|_| Err("the test itself has failed".to_owned()));
                    if let Err(why) = ended {
                        println!(
                            "{why}\n\nagain: SEED={seed} STEPS={steps} cargo test --test integration devices::views\n"
                        );
                        failed.lock().expect("no panic holds it").push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().expect("no panic holds it");
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

#[test]
fn a_wrong_message_at_the_broker_is_noticed() {
    if !broker::is_installed() {
        skip::missing("the program mosquitto");
    } else if home_assistant::script().is_some() {
        skip::unsupported("Home Assistant can follow only one run");
    } else if !skip_on_etcd() {
        Run::new(0).notices_a_wrong_message().unwrap_or_else(|why| panic!("{why}"));
    }
}
