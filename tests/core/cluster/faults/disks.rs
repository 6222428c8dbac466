//! Tests that a cluster stays available and consistent while one member's disk is full or slow.
//!
//! A `Workload` runs clients and watches during each scenario, and afterwards checks what they saw.

use std::thread;
use std::time::{Duration, Instant};

use test_support::fault::SmallDisk;
use test_support::{Cluster, print_uncaptured};

use super::availability::{measure_downtime, wait_for_write};
use super::slow_disk::SlowDisk;
use super::workload::Workload;
use super::{FAST_ELECTIONS, stopped_cluster};
use crate::cluster::helpers::disks::MIB;

/// The member with the faulty disk.
const FAULTY: usize = 0;
const HEALTHY: usize = 1;

/// With these flags, a member soon needs more disk space.
const FREQUENT_FLUSHES: [&str; 3] =
    ["--flush-interval=50ms", "--pending-bytes-max=262144", "--wal-segment-bytes=2097152"];

#[test]
#[ignore = "needs root"]
fn cluster_survives_a_full_disk_on_a_follower_or_the_leader() {
    let flags = [FAST_ELECTIONS.as_slice(), &FREQUENT_FLUSHES].concat();
    let mut cluster = stopped_cluster(3, &flags);
    let disk = SmallDisk::mount(64 * MIB);
    cluster.keep_data_on(FAULTY, disk.path());
    cluster.start_all();
    let seed = 2;
    let workload = Workload::new(&cluster, seed);

    workload.run_during(&mut cluster, |cluster| {
        // The full disk is first a follower's, and then the leader's.
        for leader in [HEALTHY, FAULTY] {
            fill_and_free_disk(cluster, &disk, leader);
        }
    });

    workload.assert_consistent(&cluster);
    // Stop the members before the disk is unmounted.
    drop(cluster);
}

/// Fills the disk while `leader` leads. Writes must succeed again once there is free space. The
/// downtime is only printed.
fn fill_and_free_disk(cluster: &mut Cluster, disk: &SmallDisk, leader: usize) {
    cluster.move_leader_to(leader);
    let downtime = measure_downtime(cluster, |cluster| {
        let free_bytes = 0;
        disk.fill(free_bytes);
        grow_database(cluster, &format!("grow/{leader}"));
        // Keep the disk full for several more flushes.
        thread::sleep(Duration::from_secs(1));
    });

    disk.free();
    // A full disk may have raised etcd's NOSPACE alarm, which rejects writes.
    let alarms = cluster.disarm_alarms();
    let role = if leader == FAULTY { "the leader" } else { "a follower" };
    print_uncaptured(&format!("full disk on {role}: downtime {downtime:?}, {alarms} alarms"));
    wait_for_write(&cluster.addresses());
}

/// Writes about 5 MB of new keys, or as many as it can in three seconds.
fn grow_database(cluster: &Cluster, prefix: &str) {
    let mut client = cluster.client(HEALTHY).with_timeout(Duration::from_millis(500));
    let start = Instant::now();
    for index in 0..300 {
        if start.elapsed() > Duration::from_secs(3) {
            break;
        }
        // The cluster may reject writes while a disk is full.
        let _ = client.put(format!("{prefix}/{index}").as_bytes(), &[b'.'; 16 << 10]);
    }
}

#[test]
#[ignore = "needs root and mkfs.ext4"]
fn cluster_survives_a_slow_disk_on_the_leader() {
    let mut cluster = stopped_cluster(3, &FAST_ELECTIONS);
    let disk = SlowDisk::mount();
    cluster.keep_data_on(FAULTY, &disk.path());
    cluster.start_all();
    let seed = 3;
    let workload = Workload::new(&cluster, seed);

    // These stalls are far below, close to, and far above the election timeout of 500 ms.
    workload.run_during(&mut cluster, |cluster| {
        for stall_ms in [50, 400, 2000] {
            cluster.move_leader_to(FAULTY);
            disk.stall_during(Duration::from_millis(stall_ms), || {
                // Let the workload run while the disk stalls.
                thread::sleep(Duration::from_secs(2));
                wait_for_write(&cluster.addresses_but(FAULTY));
            });
        }
    });

    workload.assert_consistent(&cluster);
    // Stop the members before the disk is unmounted.
    drop(cluster);
}
