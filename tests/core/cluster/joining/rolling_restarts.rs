//! A clean restart of each voter in turn fails no request of a learner's clients, and applies no
//! write twice. `LEARNERS=17 ROUNDS=10` is for a long run.
//!
//! A learner forwards its clients' writes to the leader, and must hide a change of leader from
//! them. The clients do not retry. The members are real processes on loopback, with the voters
//! first. On a clean stop, a leader first hands over its leadership.

use std::thread;

use test_support::random::{env_number, rounds};
use test_support::{Client, Cluster, StopFlag};

use super::fixture::loopback::{self, EMPTY_CONFIG};

const VOTERS: usize = 3;
const WRITERS: usize = 8;
const ROUNDS: u64 = 2;
const THOROUGH_ROUNDS: u64 = 4;

#[test]
#[ignore = "slow"]
fn a_learner_fails_no_request_while_the_voters_restart() {
    let learners = env_number("LEARNERS").unwrap_or(2);
    let mut cluster = loopback::form_cluster(VOTERS, EMPTY_CONFIG);
    loopback::add_learners(&mut cluster, learners, EMPTY_CONFIG);
    let stop = &StopFlag::default();

    // The scope fails the test if any of its threads panics.
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let client = cluster.client(VOTERS + writer % learners);
            scope.spawn(move || write_and_verify(client, &format!("key{writer}"), stop));
        }

        // A separate thread, so that the writers also stop if a restart fails.
        let result = scope.spawn(|| restart_voters(&mut cluster)).join();
        stop.set();
        result.expect("all voters have restarted");
    });
}

/// Restarts every voter once in each round, beginning with the leader.
fn restart_voters(cluster: &mut Cluster) {
    for _ in 0..rounds(ROUNDS, THOROUGH_ROUNDS) {
        let leader = cluster.leader();
        for offset in 0..VOTERS {
            let voter = (leader + offset) % VOTERS;
            cluster.stop_and_assert_success(voter);
            cluster.spawn(voter);
            cluster.wait_until_serving(voter);
        }
    }
}

/// Writes a key and reads it back until `stop` is set. A key's version counts the puts that were
/// applied, so a lost or repeated put shows in the next read.
fn write_and_verify(mut client: Client, key: &str, stop: &StopFlag) {
    let mut puts = 0;

    while !stop.is_set() {
        client.put(key.as_bytes(), b"value").expect("every put succeeds");
        puts += 1;

        // Most of the time should be spent in puts, so that one is in flight at each handover.
        if puts % 10 == 0 {
            assert_eq!(version(&mut client, key), puts, "each put of {key} is applied once");
        }
    }

    assert_eq!(version(&mut client, key), puts, "each put of {key} is applied once");
}

fn version(client: &mut Client, key: &str) -> i64 {
    client.get(key.as_bytes()).expect("every get succeeds").kvs[0].version
}
