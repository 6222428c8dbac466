//! Rolling upgrades and downgrades.
//!
//! The test binary can act like a future version with one new kind of Raft command, `probe`. The
//! cluster must use that command only once all members support it. From then on, the current
//! version must no longer start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use test_support::{Cli, Client, Cluster, StopFlag, assert_contains, golden, require, wait};

/// Selects the version that a server imitates. The values below are selectors, not version numbers.
const VERSION_VARIABLE: &str = "SOLDER_TEST_LEVEL";
const CURRENT_VERSION: &str = "2";
const FUTURE_VERSION: &str = "3";

/// The advice in both errors of an outdated member: for its store, and for an unknown command.
const UPGRADE_ADVICE: &str = "Install the version";

const WRITERS: usize = 4;

/// Threads that keep writing to all members. Each thread has its own keys.
struct WriteLoad {
    stop: Arc<StopFlag>,
    writers: Vec<JoinHandle<BTreeMap<String, String>>>,
}

impl WriteLoad {
    fn start(cluster: &Cluster) -> WriteLoad {
        let stop = Arc::new(StopFlag::default());
        let mut writers = Vec::new();
        for writer in 0..WRITERS {
            let addresses = cluster.addresses();
            let stop = stop.clone();
            writers.push(thread::spawn(move || write_keys(&addresses, writer, &stop)));
        }
        WriteLoad { stop, writers }
    }

    /// Stops the writers, and checks that the cluster has every acknowledged write.
    fn stop_and_verify(mut self, cluster: &Cluster) {
        self.stop.set();
        for writer in self.writers.drain(..) {
            let acknowledged = writer.join().unwrap();
            assert!(!acknowledged.is_empty(), "a writer made no progress");
            for (key, value) in acknowledged {
                assert_eq!(cluster.value(0, &key), Some(value), "{key}");
            }
        }
    }
}

impl Drop for WriteLoad {
    /// Stops the writers if the test fails.
    fn drop(&mut self) {
        self.stop.set();
    }
}

/// Writes to each member in turn. Returns the last value of each key whose last put was
/// acknowledged.
fn write_keys(
    addresses: &[SocketAddr],
    writer: usize,
    stop: &StopFlag,
) -> BTreeMap<String, String> {
    let mut acknowledged = BTreeMap::new();
    let mut count = 0;
    while !stop.is_set() {
        let key = format!("k{writer}.{}", count % 50);
        let value = count.to_string();
        let mut client = Client::new(addresses[(writer + count) % addresses.len()]);
        if client.put(key.as_bytes(), value.as_bytes()).is_ok() {
            acknowledged.insert(key, value);
        } else {
            // A failed put may still take effect.
            acknowledged.remove(&key);
        }
        count += 1;
    }
    acknowledged
}

fn spawn_as(cluster: &mut Cluster, member: usize, version: &str) {
    cluster.set_env(member, VERSION_VARIABLE, version);
    cluster.spawn(member);
}

/// Restarts a member as this version, and waits until all members agree on a leader.
fn restart_as(cluster: &mut Cluster, member: usize, version: &str) {
    cluster.stop_and_assert_success(member);
    spawn_as(cluster, member, version);
    cluster.wait_until_serving(member);
    cluster.leader();
}

/// Returns whether the member's write-ahead log has a `probe` entry. Only the future version can
/// decode that entry.
fn wal_has_new_command(cluster: &Cluster, member: usize) -> bool {
    let cli = Cli::new().env(VERSION_VARIABLE, FUTURE_VERSION);
    let dump = cli.run(["wal", "dump", cluster.data_dir(member).to_str().unwrap()]);
    dump.stdout.contains("probe")
}

#[test]
#[ignore = "slow"]
fn upgrade_under_load_can_be_reverted_until_it_is_complete() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let load = WriteLoad::start(&cluster);

    // Upgrade two members, and wait longer than they need to publish their version.
    restart_as(&mut cluster, 0, FUTURE_VERSION);
    restart_as(&mut cluster, 1, FUTURE_VERSION);
    thread::sleep(Duration::from_secs(1));
    // Member 2 is not upgraded, so the new command is unused and the others can still downgrade.
    assert!(!wal_has_new_command(&cluster, 2));

    restart_as(&mut cluster, 1, CURRENT_VERSION);
    restart_as(&mut cluster, 0, CURRENT_VERSION);

    for member in cluster.all() {
        restart_as(&mut cluster, member, FUTURE_VERSION);
    }
    load.stop_and_verify(&cluster);
    for member in cluster.all() {
        wait::until("the new command is used", || wal_has_new_command(&cluster, member));
    }
    cluster.client(1).put(b"key", b"1").unwrap();

    // Now a downgraded member exits, and the others continue.
    cluster.stop_and_assert_success(2);
    spawn_as(&mut cluster, 2, CURRENT_VERSION);
    golden::assert_message("downgrade", &cluster.wait_for_exit_error(2));
    cluster.client(0).put(b"key", b"2").unwrap();

    spawn_as(&mut cluster, 2, FUTURE_VERSION);
    assert_eq!(cluster.value(2, "key").as_deref(), Some("2"));
}

#[test]
#[ignore = "slow"]
fn member_that_is_downgraded_after_a_crash_exits_at_the_new_command() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    restart_as(&mut cluster, 0, FUTURE_VERSION);
    restart_as(&mut cluster, 1, FUTURE_VERSION);

    // Kill the last member right after its upgrade, so that its store may not record the upgrade.
    cluster.stop_and_assert_success(2);
    spawn_as(&mut cluster, 2, FUTURE_VERSION);
    for member in [0, 1] {
        wait::until("the new command is used", || wal_has_new_command(&cluster, member));
    }
    cluster.kill(2);

    // The member must exit either way: at its store's record, or when it meets the `probe` entry.
    spawn_as(&mut cluster, 2, CURRENT_VERSION);

    cluster.server_mut(2).wait_for_exit();
    assert_contains(&cluster.log_tail(2), UPGRADE_ADVICE);
    cluster.client(0).put(b"key", b"1").unwrap();
}
