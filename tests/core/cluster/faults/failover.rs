//! Tests how quickly a cluster accepts writes again after it loses its leader.
//!
//! A busy machine can delay any single failover, but a bug delays all of them. So each test makes
//! several attempts, and checks the fastest.
//!
//! Each member is a process in its own network namespace. The default election timeout is 1 s.

use std::thread;
use std::time::Duration;

use test_support::{Cluster, print_uncaptured, random};

use super::availability::{NOISE_FACTOR, measure_downtime, median, wait_for_write};
use super::{operations, start_cluster};

const ATTEMPTS: u64 = 3;

/// The kernel closes the leader's connections, so the followers need not wait for a timeout.
#[test]
#[ignore = "needs root"]
fn writes_resume_soon_after_the_leader_is_killed() {
    let mut cluster = start_cluster(3, &[]);

    let time = fastest_failover(&mut cluster, "killed", |cluster, leader| cluster.kill(leader));

    assert!(time < Duration::from_secs(3), "{time:?}");
}

/// The connections stay open, so the followers notice only that the heartbeats have stopped.
#[test]
#[ignore = "needs root"]
fn writes_resume_soon_after_the_leader_is_unplugged() {
    let mut cluster = start_cluster(3, &[]);

    let unplug = |cluster: &mut Cluster, leader| cluster.net().unplug(leader);
    let time = fastest_failover(&mut cluster, "unplugged", unplug);

    assert!(time < Duration::from_secs(4), "{time:?}");
}

/// A leader that shuts down transfers its leadership first, so no election timeout has to expire.
#[test]
#[ignore = "needs root"]
fn rolling_restart_does_not_wait_for_an_election_timeout() {
    let slow_elections = ["--heartbeat-interval=500", "--election-timeout=5000"];
    let mut cluster = start_cluster(3, &slow_elections);

    let mut downtimes = Vec::new();
    for _ in 0..ATTEMPTS {
        let downtime = measure_downtime(&mut cluster, |cluster| {
            // The writers need time before and after the restart to measure their usual latency.
            thread::sleep(Duration::from_millis(500));
            operations::rolling_restart(cluster);
            thread::sleep(Duration::from_millis(500));
        });
        // One attempt that is clearly shorter than the election timeout of 5 s passes the test.
        if downtime < Duration::from_secs(4) {
            return;
        }
        downtimes.push(downtime);
    }
    panic!("every rolling restart interrupted writes: {downtimes:?}");
}

/// Repeatedly makes the leader fail, and returns the shortest time until the next successful write.
/// Also prints the median, which is meaningful with `ROUNDS=9`.
fn fastest_failover(
    cluster: &mut Cluster,
    label: &str,
    fail: impl Fn(&mut Cluster, usize),
) -> Duration {
    let mut times = Vec::new();
    for _ in 0..random::rounds(ATTEMPTS, ATTEMPTS) {
        let leader = cluster.newest_leader();
        let followers = cluster.addresses_but(leader);
        let usual_latency = median((0..5).map(|_| wait_for_write(&followers)).collect());

        fail(cluster, leader);
        let outage = wait_for_write(&followers);
        let allowance_for_busy_machine = NOISE_FACTOR * usual_latency;
        times.push(outage.saturating_sub(allowance_for_busy_machine));

        // Start the next round from a steady state: give the old leader more than an election
        // timeout to reconnect to both peers.
        operations::heal(cluster);
        wait_for_write(&cluster.addresses());
        thread::sleep(Duration::from_millis(1500));
    }

    let fastest = *times.iter().min().unwrap();
    print_uncaptured(&format!("leader {label}: median {:?}, fastest {fastest:?}", median(times)));
    fastest
}
