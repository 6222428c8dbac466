//! After a power cut of all boards, the voters wait for a late board, which may have the only copy
//! of a write. After any other restart they do not.

use std::fs;
use std::time::{Duration, Instant};

use test_support::cluster::Cluster;
use test_support::files::copy_dir;
use test_support::wait;

const WAITING: &str = "after a power cut";

/// Gives a stopped member's machine a new boot ID. Its next process waits the real minute.
fn reboot(cluster: &mut Cluster, member: usize) {
    let root = cluster.dir(member).join("root");
    let random = root.join("proc/sys/kernel/random");
    fs::create_dir_all(&random).unwrap();
    fs::write(random.join("boot_id"), fastrand::u64(..).to_string()).unwrap();

    cluster.set_env(member, "SOLDER_TEST_CLOCK_ROOT", root.to_str().unwrap());
    cluster.server_mut(member).use_real_time();
}

fn cut_power(cluster: &mut Cluster) {
    for member in cluster.all() {
        cluster.kill(member);
        reboot(cluster, member);
    }
}

/// Waits until a member that reaches a quorum says that it waits for `m0`, and returns the status.
fn status_while_waiting(cluster: &Cluster, member: usize) -> String {
    wait::until_ok(Duration::from_secs(30), || {
        let status = cluster.cli(member).run("status").stdout;
        let words = Vec::from_iter(status.split_whitespace()).join(" ");
        if words.contains("s for m0 to start") { Ok(words) } else { Err(status) }
    })
}

/// Starts `m1` and `m2`, and checks that they elect a leader long before a minute has passed.
fn assert_starts_without_m0(cluster: &mut Cluster) {
    let started = Instant::now();
    cluster.spawn(1);
    cluster.spawn(2);

    cluster.leader_among(&[1, 2]);
    assert!(started.elapsed().as_secs() < 40, "{}", cluster.log_tails());
}

#[test]
fn keeps_a_write_that_only_the_late_board_has() {
    let mut cluster = Cluster::with_voters(3);
    cluster.move_leader_to(0);
    cluster.put(0, "door", "open");

    // `m2` lags, and the card of `m1` drops the write.
    cluster.kill(2);
    cluster.pause(1);
    let card = cluster.dir(1).join("card");
    copy_dir(&cluster.data_dir(1), &card);
    cluster.resume(1);
    cluster.cli(0).retry("put door locked");
    for member in [0, 1] {
        cluster.kill(member);
    }
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    fs::rename(card, cluster.data_dir(1)).unwrap();
    for member in cluster.all() {
        reboot(&mut cluster, member);
    }

    cluster.spawn(1);
    cluster.spawn(2);
    let status = status_while_waiting(&cluster, 1);
    assert!(status.contains(WAITING) && !status.contains("recover"), "{status}");
    let error = cluster.cli(2).fails("put lamp on");
    assert!(error.contains(WAITING) && !error.contains("recover"), "{error}");

    // Neither a crash nor a clean restart makes a board forget the power cut.
    cluster.kill(1);
    cluster.stop(2);
    cluster.spawn(1);
    cluster.spawn(2);
    status_while_waiting(&cluster, 2);

    cluster.spawn(0);
    for member in cluster.all() {
        assert_eq!(cluster.cli(member).retry("get door --print-value-only").trim(), "locked");
    }
}

#[test]
fn continues_without_a_board_that_never_returns() {
    let mut cluster = Cluster::with_voters(3);
    cut_power(&mut cluster);

    for member in [1, 2] {
        cluster.set_env(member, "SOLDER_TEST_SPEEDUP", "20");
    }
    assert_starts_without_m0(&mut cluster);

    // The leader has ended the power cut, so a crash of the processes causes no further wait.
    cluster.cli(1).retry("put door locked");
    for member in [1, 2] {
        cluster.kill(member);
        cluster.server_mut(member).use_real_time();
    }
    assert_starts_without_m0(&mut cluster);
}

#[test]
fn does_not_wait_if_a_voter_has_rebooted_cleanly() {
    let mut cluster = Cluster::with_voters(3);
    cluster.kill(0);
    cluster.kill(1);
    cluster.stop(2);
    for member in cluster.all() {
        reboot(&mut cluster, member);
    }

    assert_starts_without_m0(&mut cluster);
}
