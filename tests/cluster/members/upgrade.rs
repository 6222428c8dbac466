//! A rolling upgrade under load to a build that knows one more kind of command, and back before
//! that was used. And an older build among members that have agreed on the newer kind.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use test_support::client::Client;
use test_support::cluster::Cluster;
use test_support::program;
use test_support::program::skip_on_etcd;

use super::until;

const WRITERS: usize = 4;

/// Writes until `stop`, and returns the acknowledged values by key.
fn write(addresses: &[SocketAddr], writer: usize, stop: &AtomicBool) -> BTreeMap<String, String> {
    let mut acknowledged = BTreeMap::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (key, value) = (format!("k{writer}.{}", number % 50), number.to_string());
        let mut client = Client::new(addresses[(writer + number) % addresses.len()]);
        match client.put(key.as_bytes(), value.as_bytes()) {
            Ok(_) => drop(acknowledged.insert(key, value)),
            // The outcome is unknown.
            Err(_) => drop(acknowledged.remove(&key)),
        }
    }
    acknowledged
}

/// Stops the writers, even if the test fails.
struct StopAtEnd<'a>(&'a AtomicBool);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `meanwhile` while all writers write. In the end, everything acknowledged must be there.
fn under_load(cluster: &mut Cluster, meanwhile: impl FnOnce(&mut Cluster)) {
    let addresses: Vec<SocketAddr> = (0..3).map(|place| cluster.address(place)).collect();
    let stop = AtomicBool::new(false);
    let books: Vec<_> = thread::scope(|scope| {
        let run = |writer| {
            scope.spawn({
                let (addresses, stop) = (&addresses, &stop);
                move || write(addresses, writer, stop)
            })
        };
        let running: Vec<_> = (0..WRITERS).map(run).collect();
        let stop = StopAtEnd(&stop);
        meanwhile(cluster);
        drop(stop);
        running.into_iter().map(|writer| writer.join().expect("a writer does not panic")).collect()
    });
    for (key, value) in books.iter().flatten() {
        let rows = cluster.client(0).get(key.as_bytes()).expect("it serves");
        assert_eq!(
            rows.kvs.first().map(|row| row.value.as_slice()),
            Some(value.as_bytes()),
            "{key}"
        );
    }
    assert!(books.iter().all(|book| !book.is_empty()), "a client got no acknowledgement");
}

/// Restarts a member as a build of this level, and waits until all running members agree on a
/// leader.
fn restart(cluster: &mut Cluster, place: usize, level: &str) {
    cluster.terminate(place);
    cluster.set_env(place, "SOLDER_TEST_LEVEL", level);
    cluster.spawn(place);
    until("it serves again", || cluster.client(place).get(b"x").is_ok());
    cluster.leader();
}

/// How often a kind of entry is in a member's log.
fn logged(cluster: &Cluster, place: usize, what: &str) -> usize {
    let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
    command
        .env("SOLDER_TEST_LEVEL", "3")
        .args(["wal", "dump"])
        .arg(cluster.data_dir(place))
        .stdin(Stdio::null());
    let output = command.output().expect("the command runs").stdout;
    String::from_utf8_lossy(&output).lines().filter(|line| line.contains(what)).count()
}

#[test]
fn a_rolling_upgrade_under_load_and_back_before_it_is_complete() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    under_load(&mut cluster, |cluster| {
        restart(cluster, 0, "3");
        restart(cluster, 1, "3");
        // Longer than members wait before they publish a change.
        thread::sleep(Duration::from_secs(1));
        assert_eq!(logged(cluster, 2, "probe"), 0, "one member does not know it yet");
        restart(cluster, 1, "2");
        restart(cluster, 0, "2");
        for place in 0..3 {
            restart(cluster, place, "3");
        }
    });
    until("the new command is used", || (0..3).all(|place| logged(&cluster, place, "probe") > 0));
    cluster.client(1).put(b"x", b"1").expect("all applied it");

    // An older build no longer starts.
    cluster.terminate(2);
    cluster.set_env(2, "SOLDER_TEST_LEVEL", "2");
    cluster.spawn(2);
    cluster.server_mut(2).wait_for_exit();
    let words = cluster.log_tail(2);
    let facts = ["feature level 6", "levels up to 5", "Install the version"];
    assert!(facts.iter().all(|fact| words.contains(fact)), "{words}");
    cluster.client(0).put(b"x", b"2").expect("the others go on");
    cluster.set_env(2, "SOLDER_TEST_LEVEL", "3");
    cluster.spawn(2);
    until("it is back", || cluster.client(2).get(b"x").is_ok_and(|rows| rows.kvs[0].value == b"2"));
}

/// The cluster agrees on the new level while the member that was replaced by an older build is off.
#[test]
fn an_older_build_ends_at_an_entry_that_it_does_not_know() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    for place in 0..2 {
        restart(&mut cluster, place, "3");
    }
    cluster.terminate(2);
    cluster.set_env(2, "SOLDER_TEST_LEVEL", "3");
    cluster.spawn(2);
    until("the new command is used", || (0..2).all(|place| logged(&cluster, place, "probe") > 0));
    // Kill it at once, because its own store may not know the agreement yet.
    cluster.kill(2);
    cluster.set_env(2, "SOLDER_TEST_LEVEL", "2");
    cluster.spawn(2);
    cluster.server_mut(2).wait_for_exit();
    let words = cluster.log_tail(2);
    assert!(words.contains("Install the version"), "{words}");
    cluster.client(0).put(b"x", b"1").expect("the others go on");
}
