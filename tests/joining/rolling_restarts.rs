//! A clean restart of each voter in turn fails no request of a learner's clients, and applies no
//! write twice. `LEARNERS=17 ROUNDS=10` is for a long run.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use test_support::client::Client;
use test_support::cluster::Cluster;
use test_support::random::{env_number, rounds};
use test_support::skip::print_uncaptured;

use super::scale::Fleet;

const VOTERS: usize = 3;
const WRITERS: usize = 8;

/// Writes a key and reads it back until `is_done`. A key's version counts the puts that were
/// applied, so a lost or repeated put shows in the next read. Returns the number of puts.
fn write_and_verify(mut client: Client, key: &str, is_done: &AtomicBool) -> i64 {
    let mut puts = 0;

    while !is_done.load(Ordering::Relaxed) {
        client.put(key.as_bytes(), b"value").expect("every put succeeds");
        puts += 1;

        // Most of the time should be spent in puts, so that one is in flight at each handover.
        if puts % 10 == 0 {
            assert_eq!(version(&mut client, key), puts, "each put of {key} is applied once");
        }
    }

    assert_eq!(version(&mut client, key), puts, "each put of {key} is applied once");
    puts
}

fn version(client: &mut Client, key: &str) -> i64 {
    client.get(key.as_bytes()).expect("every get succeeds").kvs[0].version
}

/// Restarts every voter once, beginning with the leader.
fn restart_voters(cluster: &mut Cluster) {
    let leader = cluster.leader();
    for offset in 0..VOTERS {
        let voter = (leader + offset) % VOTERS;
        cluster.terminate(voter);
        cluster.spawn(voter);
        cluster.wait_until_serving(voter);
    }
}

#[test]
fn a_learner_fails_no_request_while_the_voters_restart() {
    let learners = env_number("LEARNERS").unwrap_or(2);
    let mut cluster = Fleet::found(VOTERS, false).grow(learners).cluster;
    let is_done = AtomicBool::new(false);

    let clients: Vec<Client> =
        (0..WRITERS).map(|writer| cluster.client(VOTERS + writer % learners)).collect();

    let puts: i64 = thread::scope(|scope| {
        let writers: Vec<_> = clients
            .into_iter()
            .enumerate()
            .map(|(writer, client)| {
                let is_done = &is_done;
                scope.spawn(move || write_and_verify(client, &format!("key{writer}"), is_done))
            })
            .collect();

        // A separate thread, so that the writers also stop if a restart fails.
        let restarts = scope.spawn(|| {
            for _ in 0..rounds(2, 4) {
                restart_voters(&mut cluster);
            }
        });
        let restarted = restarts.join();
        is_done.store(true, Ordering::Relaxed);
        restarted.expect("all voters have restarted");

        writers.into_iter().map(|writer| writer.join().expect("no request has failed")).sum()
    });

    print_uncaptured(&format!("{puts} puts during the rolling restarts"));
}
