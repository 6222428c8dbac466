//! Runs clients against a randomly configured cluster, while injecting random partitions, crashes,
//! pauses and membership changes.
//!
//! Each round injects up to four faults, and then heals them. The cluster must accept writes again
//! after every round. At the end, everything that the clients saw must be consistent, and no member
//! may use too much memory.

use fastrand::Rng;
use test_support::{Cluster, random};

use super::availability::wait_for_write;
use super::nemesis::Nemesis;
use super::workload::Workload;
use super::{FAST_ELECTIONS, stopped_cluster};

const ROUNDS: u64 = 4;
const THOROUGH_ROUNDS: u64 = 8;

/// The limit for a debug build. It allows for two Raft log tails, unflushed changes, and the
/// requests and responses in flight. A log tail is the recent entries that a member keeps in
/// memory.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// The low values make rare events frequent: flushes, new WAL segments, and write stalls.
const STORAGE_FLAGS: [(&str, &[&str]); 4] = [
    ("--flush-interval", &["50ms", "1s", "5m"]),
    ("--flush-pages-max", &["64", "1024"]),
    ("--pending-bytes-max", &["262144", "4194304"]),
    ("--wal-segment-bytes", &["2097152", "4194304"]),
];

#[test]
#[ignore = "needs root"]
fn three_members_stay_consistent() {
    let members = 3;
    run_with_random_faults(members, random::rounds(ROUNDS, THOROUGH_ROUNDS));
}

#[test]
#[ignore = "needs root"]
fn five_members_stay_consistent() {
    let members = 5;
    run_with_random_faults(members, random::rounds(ROUNDS / 2, THOROUGH_ROUNDS / 2));
}

fn run_with_random_faults(size: usize, rounds: u64) {
    let seed = random::seed();
    let mut rng = Rng::with_seed(seed);
    let mut cluster = start_random_cluster(size, &mut rng);

    let workload = Workload::new(&cluster, seed);
    workload.run_during(&mut cluster, |cluster| inject_faults(cluster, rng, rounds));

    for member in cluster.all() {
        let bytes = cluster.server(member).usage().anonymous_bytes().unwrap();
        assert!(bytes < MEMORY_BYTES_MAX, "member {member} uses {bytes} bytes of memory");
    }
    workload.assert_consistent(&cluster);
}

fn start_random_cluster(size: usize, rng: &mut Rng) -> Cluster {
    let mut cluster = stopped_cluster(size, &FAST_ELECTIONS);
    if rng.bool() {
        cluster.use_tls();
    }
    for (flag, values) in STORAGE_FLAGS {
        cluster.flags.push(format!("{flag}={}", values[rng.usize(..values.len())]));
    }

    println!("flags: {:?}", cluster.flags);
    cluster.bootstrap()
}

fn inject_faults(cluster: &mut Cluster, rng: Rng, rounds: u64) {
    let addresses = cluster.addresses();
    let mut nemesis = Nemesis::new(cluster, rng);

    for round in 0..rounds {
        let faults = nemesis.choose_faults();
        println!("round {round}: {faults:?}");

        // Faults overlap, except that a fault that needs a healthy cluster starts a new group.
        for group in faults.chunk_by(|_, next| !next.needs_healthy_cluster()) {
            for &fault in group {
                nemesis.inject(fault);
                nemesis.sleep_randomly();
            }

            nemesis.heal();
            wait_for_write(&addresses);
        }
    }
}
