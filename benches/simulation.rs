//! Measures how many seconds of a simulated cluster one core computes per second.
//!
//! Run it with `cargo bench --bench simulation`.

#[allow(dead_code, unused_imports, reason = "the benchmark only runs clusters without faults")]
#[path = "../tests/core/simulation/simulator/mod.rs"]
mod simulator;

use std::time::Instant;

use simulator::{Config, SECOND};
use solder_base::types::Bugs;

const SEED: u64 = 1;
const SIMULATED_SECONDS: u64 = 600;

fn main() {
    println!("replicas  operations/s  simulated s per s of one core  acknowledged");
    for (voters, ops_per_second) in [(1, 20), (3, 20), (3, 200), (5, 20), (7, 20)] {
        let config = Config::fault_free(voters, ops_per_second, SIMULATED_SECONDS * SECOND);

        let started = Instant::now();
        let stats = simulator::run(SEED, config, Bugs::default()).unwrap();
        let real_seconds = started.elapsed().as_secs_f64();

        let simulated_seconds = stats.simulated_time as f64 / SECOND as f64;
        let speedup = simulated_seconds / real_seconds;
        let throughput = stats.acknowledged_calls as f64 / simulated_seconds;
        println!("{voters:8}  {ops_per_second:12}  {speedup:29.0}  {throughput:.1}/s");
    }
}
