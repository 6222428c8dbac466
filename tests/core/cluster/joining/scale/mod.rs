//! Measures what clusters of different sizes cost. It prints a table for `benches/figures`, and
//! checks that every put reaches every member. To run it at full length:
//!
//! ```text
//! cargo build --release
//! SOLDER_UNDER_TEST=target/release-lto/solder cargo test --test integration what_a_cluster_costs -- --ignored --nocapture
//! ```
//!
//! All members are processes on this machine, connected over loopback. Their data is in `TMPDIR`.
//! Run it as root, because `ss` shows only root which process owns a connection.
//!
//! | Variable | Meaning |
//! |---|---|
//! | `CLUSTERS=3,3+20` | Voters and learners of each cluster. `3+20+house` adds devices and services |
//! | `SECONDS_SETTLING` | An extra wait before the idle phase |
//! | `SECONDS_IDLE` | The length of the idle phase |
//! | `SECONDS_OF_PUTS` | The length of the load phase, in which clients write to the leader |
//!
//! A learner is a member that replicates but does not vote. `3+20` means 3 voters and 20 learners.
//! For each cluster, the benchmark measures the idle cost, the time for a put to reach all members,
//! and the cost of a put under load.

mod counters;
mod load;
mod table;

use std::time::{Duration, Instant};
use std::{env, thread};

use counters::Counters;
use table::{IdleCost, LoadCost, Memory, Row};
use test_support::program::{is_benchmark, server_binary};
use test_support::random::env_number;
use test_support::watch::ResumingWatch;
use test_support::{Cluster, Server, print_uncaptured, require, wait};

use super::fixture::loopback;

const BENCHMARK_CLUSTERS: &str = "3,5,7,3+20,3+50,3+100,3+100+house";
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// Time for the work that is left over after a start.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// A typical board, with four devices and a service. A device is a GPIO input or output, and a
/// service is a port that the board publishes in DNS.
const DEVICES_CONFIG: &str = r#"gpio = "simulated"
devices.lamp = { line = "GPIO17", direction = "output" }
devices.fan = { line = "GPIO18", direction = "output" }
devices.button = { line = "GPIO27" }
devices.door = { line = "GPIO22" }
service.sensor = { port = 5683, udp = true }
"#;

#[test]
#[ignore = "needs root"]
fn what_a_cluster_costs() {
    require::root("to see which process owns a connection");
    require::programs(&["ss"]);

    let default_specs = if is_benchmark() { BENCHMARK_CLUSTERS } else { "3+2+house" };
    let specs = env::var("CLUSTERS").unwrap_or_else(|_| default_specs.to_owned());
    let binary = server_binary();
    print_uncaptured(&format!("{specs} of {binary:?}, data in {:?}", env::temp_dir()));

    // Each row is printed twice: as progress, and in the final table.
    let mut rows = Vec::new();
    for spec in specs.split(',') {
        let row = measure(spec).to_string();
        println!("{}\n{row}", table::header());
        rows.push(row);
    }
    println!("{}\n{}", table::header(), rows.join("\n"));
}

/// One entry of `CLUSTERS`, such as `3+20+house`.
struct ClusterSpec {
    voters: usize,
    learners: usize,
    has_devices: bool,
}

impl ClusterSpec {
    fn parse(spec: &str) -> ClusterSpec {
        let counts = spec.trim_end_matches("+house");
        let (voters, learners) = counts.split_once('+').unwrap_or((counts, "0"));
        ClusterSpec {
            voters: voters.parse().unwrap(),
            learners: learners.parse().unwrap(),
            has_devices: spec.ends_with("+house"),
        }
    }
}

/// Builds and measures the cluster that one entry of `CLUSTERS` describes.
fn measure(spec: &str) -> Row {
    let ClusterSpec { voters, learners, has_devices } = ClusterSpec::parse(spec);
    let config = if has_devices { DEVICES_CONFIG } else { loopback::EMPTY_CONFIG };

    let mut cluster = loopback::form_cluster(voters, config);
    loopback::add_learners(&mut cluster, learners, config);
    thread::sleep(SETTLING_TIME);
    let leader = cluster.leader();
    if has_devices {
        // Check that every board has published its devices and its service.
        let keys = cluster.cli(leader).ok("get '' --prefix --keys-only");
        assert_eq!(keys.matches("/door/info").count(), cluster.size(), "{keys}");
        assert_eq!(keys.matches("services/sensor/").count(), cluster.size(), "{keys}");
    }

    // A minute after the last change, each member writes its commit index to disk. Setting
    // `SECONDS_SETTLING` to 70 keeps that write out of the idle phase.
    thread::sleep(env_seconds("SECONDS_SETTLING", 0));
    let idle = measure_idle(&cluster, leader, voters);
    let idle_memory = measure_memory(&cluster, voters);
    let propagation_time = measure_propagation(&cluster, leader);
    let load = measure_load(&cluster, leader);
    let loaded_memory = measure_memory(&cluster, voters);

    if is_benchmark() {
        assert_eq!(cluster.leader(), leader, "the leader has changed, so measure again");
    }
    Row { spec: spec.to_owned(), idle, idle_memory, propagation_time, load, loaded_memory }
}

fn measure_idle(cluster: &Cluster, leader: usize, voters: usize) -> IdleCost {
    let duration = env_seconds("SECONDS_IDLE", if is_benchmark() { 60 } else { 1 });
    let start = Counters::read(cluster);
    thread::sleep(duration);
    let costs = Counters::read(cluster).since(&start);

    // The voters were started first, so they have the lowest indexes.
    let mut learners = costs[voters..].to_vec();
    learners.sort_by_key(|cost| cost.packets);
    IdleCost {
        duration,
        leader: costs[leader],
        median_learner: learners.get(learners.len() / 2).copied(),
        busiest_learner: learners.last().copied(),
    }
}

fn measure_load(cluster: &Cluster, leader: usize) -> LoadCost {
    let start = Counters::read(cluster);
    let start_time = Instant::now();
    let puts = load::put_for(
        cluster.address(leader),
        env_seconds("SECONDS_OF_PUTS", if is_benchmark() { 8 } else { 1 }),
    );
    let duration = start_time.elapsed();

    // The work of learners that still lag behind also belongs to these puts.
    let revision = cluster.wait_for_status(leader).revision;
    for member in cluster.all() {
        wait::until_ok(CATCH_UP_TIMEOUT, || match cluster.status(member) {
            Some(status) if status.revision >= revision => Ok(()),
            status => Err(status),
        });
    }

    let costs = Counters::read(cluster).since(&start);
    let total_cpu = costs.iter().map(|cost| cost.cpu).sum();
    LoadCost { puts, duration, leader: costs[leader], total_cpu }
}

/// Returns the median time from a put until a watch on every member has received it.
fn measure_propagation(cluster: &Cluster, leader: usize) -> Duration {
    const KEY: &[u8] = b"spread";
    let mut client = cluster.client(leader);
    let first_revision = client.put(KEY, b"").unwrap();
    let mut watches = Vec::new();
    for address in cluster.addresses() {
        watches.push(ResumingWatch::new(address, KEY, first_revision));
    }

    let mut times = Vec::new();
    // An odd number of samples has an exact median.
    for _ in 0..21 {
        // Let the cluster become idle, so that the previous put does not affect this one.
        thread::sleep(Duration::from_millis(250));
        let start = Instant::now();
        let revision = client.put(KEY, b"").unwrap();
        // `wait::until` polls too rarely for this measurement.
        while watches.iter().any(|watch| watch.last_revision() < revision) {
            assert!(start.elapsed() < CATCH_UP_TIMEOUT, "a member lacks revision {revision}");
            thread::sleep(Duration::from_micros(500));
        }
        times.push(start.elapsed());
    }
    median(times).unwrap()
}

fn measure_memory(cluster: &Cluster, voters: usize) -> Memory {
    let (voters, learners) = cluster.boards.split_at(voters);
    Memory { voter_bytes: median_memory(voters).unwrap(), learner_bytes: median_memory(learners) }
}

fn median_memory(servers: &[Server]) -> Option<u64> {
    median(servers.iter().map(|server| server.usage().anonymous_bytes().unwrap()).collect())
}

fn median<T: Ord + Copy>(mut values: Vec<T>) -> Option<T> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

fn env_seconds(name: &str, default: u64) -> Duration {
    Duration::from_secs(env_number(name).unwrap_or(default))
}
