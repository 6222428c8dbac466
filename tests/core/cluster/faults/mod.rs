//! Tests real clusters under load while faults are injected, in the style of Jepsen.
//!
//! Each member is a process in its own network namespace, so a test can drop the packets between
//! any two members. The tests need root and `ip`.
//!
//! | Module | Purpose |
//! |---|---|
//! | `random_faults` | Tests: random combinations of all faults |
//! | `failover`, `partitions`, `recovery`, `disks`, `hot_keys` | Tests: one fault each |
//! | `locks` | Tests: mutual exclusion while leaders fail |
//! | `workload` | Runs clients, and checks that their results are consistent |
//! | `nemesis`, `operations`, `slow_disk` | Inject the faults |
//! | `availability` | Measures how long writes are interrupted |
//!
//! `ROUNDS` sets the length of a test. `SEED` repeats its random choices, but not its timing. To
//! validate the tests themselves, run them with `SOLDER_UNDER_TEST=/usr/bin/etcd`.

mod availability;
mod disks;
mod failover;
mod hot_keys;
mod locks;
mod nemesis;
mod operations;
mod partitions;
mod random_faults;
mod recovery;
mod slow_disk;
mod workload;

use std::net::SocketAddr;

use test_support::Cluster;

/// Short Raft timeouts, so that a test gets through many elections.
const FAST_ELECTIONS: [&str; 2] = ["--heartbeat-interval=50", "--election-timeout=500"];

/// Starts a cluster whose members all have these flags.
fn start_cluster(size: usize, flags: &[&str]) -> Cluster {
    stopped_cluster(size, flags).bootstrap()
}

/// Like [`start_cluster`], but only configures the members.
fn stopped_cluster(size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::in_namespaces(size);
    cluster.flags = flags.iter().map(|flag| flag.to_string()).collect();
    cluster.configure_all();
    cluster
}

/// Rotates the addresses so that the one at `first` comes first. `first` wraps around, so clients
/// can pass their own number to start at different members.
fn starting_at(addresses: &[SocketAddr], first: usize) -> Vec<SocketAddr> {
    let mut addresses = addresses.to_vec();
    let first = first % addresses.len();
    addresses.rotate_left(first);
    addresses
}
