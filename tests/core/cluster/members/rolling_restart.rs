//! `solder status --wait` returns only when it is safe to stop the next board.

use test_support::fault::{Hold, SmallDisk};
use test_support::{Cluster, Server, assert_contains, require, wait};

use crate::cluster::helpers::disks::{MIB, restart_with_full_disk, stop_and_move_data};
use crate::cluster::helpers::metrics::wait_for_metric;

#[track_caller]
fn assert_not_safe(cluster: &Cluster, observer: usize, reason: &str) {
    let stderr = cluster.cli(observer).fails("status --wait 1s");
    assert_contains(&stderr, "not safe to stop a board");
    assert_contains(&stderr, reason);
}

/// Freezes each of `members` in turn, while member 0 leads. Writes must stop for exactly the
/// `critical` ones, and the status must name those.
#[track_caller]
fn assert_critical(cluster: &Cluster, members: &[usize], critical: &[usize]) {
    for &member in members {
        cluster.move_leader_to(0);
        wait::until_ok(wait::TIMEOUT, || {
            let status = cluster.cli(0).run("status -w json").json();
            let names = critical.iter().map(|&index| name_of(cluster, index));
            let is_named = status["quorum"]["critical"] == serde_json::json!(Vec::from_iter(names));
            let is_tolerant = status["summary"].to_string().contains("tolerates");
            if is_named && is_tolerant == critical.is_empty() { Ok(()) } else { Err(status) }
        });

        cluster.pause(member);
        let writer = cluster.cli(if member == 0 { 1 } else { 0 });
        if critical.contains(&member) {
            writer.fails("put key value --command-timeout=4s");
        } else {
            writer.retry("put key value");
        }
        cluster.resume(member);
    }
}

fn name_of(cluster: &Cluster, member: usize) -> String {
    let id = cluster.id(member);
    cluster.member_ids(0).into_iter().find(|(_, found)| *found == id).unwrap().0
}

/// Restarts a member with a disk that can hang. It never gets the condition `disk-hung`.
fn prepare_disk(cluster: &mut Cluster, member: usize) -> Hold {
    cluster.stop(member);
    cluster.set_env(member, "SOLDER_TEST_HUNG_AFTER_MS", "600000");
    let disk = Hold::new(cluster.server_mut(member), "WAL sync");
    cluster.spawn(member);
    cluster.wait_until_serving(member);
    disk
}

fn connected_cluster(size: usize) -> Cluster {
    let mut cluster = Cluster::in_namespaces(size);
    cluster.configure_all();
    let cluster = cluster.bootstrap();
    cluster.move_leader_to(0);
    cluster.cli(0).ok("status --wait");
    cluster
}

#[test]
fn notices_a_disk_that_hangs_in_an_idle_cluster() {
    require::solder();
    let mut cluster = Cluster::with_voters(3).bootstrap();
    let disk = prepare_disk(&mut cluster, 2);

    for leader in [0, 2] {
        cluster.move_leader_to(leader);
        cluster.cli(1).ok("status --wait");

        disk.begin();
        assert_not_safe(&cluster, 1, "");
        assert_not_safe(&cluster, 1, "m2 has not synced the latest write");
        assert_contains(&cluster.cli(1).run("status").stdout, "writes stop if m0 or m1 fails");
        wait_for_metric(&cluster, 1, "solder_cluster_spare_voters", 0.0);
        disk.release();
    }
}

#[test]
fn promises_no_failover_while_hung_disks_block_a_write() {
    require::solder();
    let mut cluster = Cluster::with_voters(3).bootstrap();
    let disks = [1, 2].map(|member| prepare_disk(&mut cluster, member));
    cluster.move_leader_to(0);
    cluster.cli(0).ok("status --wait");

    for disk in &disks {
        disk.begin();
    }
    assert_not_safe(&cluster, 0, "a test write has not completed");
    assert_contains(&cluster.cli(0).run("status").stdout, "failover is not confirmed");
}

#[test]
#[ignore = "slow"]
fn names_the_voters_that_are_needed_while_a_disk_hangs() {
    require::solder();
    let mut cluster = Cluster::with_voters(3).bootstrap();
    let disk = prepare_disk(&mut cluster, 2);
    cluster.move_leader_to(0);

    disk.begin();
    cluster.put(0, "key", "value");
    assert_critical(&cluster, &[2, 1], &[0, 1]);

    // An election needs the disk of the third voter, so this one comes last.
    cluster.kill(0);
    cluster.cli(1).fails("put key value --command-timeout=4s");
}

#[test]
#[ignore = "needs root"]
fn notices_a_link_that_has_just_failed_in_one_direction() {
    let cluster = connected_cluster(3);

    for (from, to) in [(1, 2), (2, 1)] {
        cluster.cli(0).ok("status --wait");
        cluster.net().cut(from, to);
        assert_not_safe(&cluster, 0, "cannot reach");
        for observer in [1, 2] {
            assert_not_safe(&cluster, observer, "");
        }
        cluster.net().heal(from, to);
    }

    cluster.net().cut_both(1, 2);
    assert_critical(&cluster, &[1, 2, 0], &[0]);
}

#[test]
#[ignore = "needs root"]
fn five_voters_can_spare_one_despite_a_broken_link() {
    let cluster = connected_cluster(5);

    cluster.net().cut_both(3, 4);
    assert_contains(&cluster.cli(0).ok("status --wait"), "tolerates 1 failure");
    assert_critical(&cluster, &[4, 3, 2, 1, 0], &[]);
}

#[test]
#[ignore = "needs root"]
fn names_the_voters_that_are_needed_while_a_disk_is_full() {
    let disk = SmallDisk::mount(64 * MIB);
    let mut cluster = Cluster::with_voters(3).bootstrap();
    stop_and_move_data(&mut cluster, 2, &disk);
    restart_with_full_disk(&mut cluster, 2, &disk);
    cluster.server(2).wait_for_condition("disk-full");

    assert_critical(&cluster, &[2], &[0, 1]);
    assert_not_safe(&cluster, 0, "m2");
}

#[test]
fn two_boards_wait_for_the_disk_of_the_learner() {
    require::solder();
    let mut cluster = Cluster::single_member(&["--voters=3"]);
    let (learner, _) = cluster.join_learner();
    let disk = prepare_disk(&mut cluster, learner);
    assert_contains(&cluster.cli(learner).run("status --wait").stderr, "while the voter is down");

    disk.begin();
    assert_not_safe(&cluster, 0, "m1 has not synced");
}

#[test]
fn does_not_promise_failover_to_two_voters() {
    require::solder();
    let output = Cluster::with_voters(2).bootstrap().cli(0).run("status --wait");

    assert!(output.is_success(), "{output:?}");
    assert_contains(&output.stderr, "Writes stop while either voter is down");
}

#[test]
fn only_the_wait_writes_and_it_changes_no_revision() {
    let server = Server::new().started();
    server.cli().ok("put key value");
    let position = || {
        let status = server.cli().json("endpoint status")[0]["Status"].clone();
        (status["header"]["revision"].clone(), status["raftIndex"].as_u64().unwrap())
    };
    server.cli().ok("status --wait");
    let (revision, index) = position();

    server.cli().run("status");
    server.cli().ok("status --wait");

    assert_eq!(position(), (revision, index + 1));
}

#[test]
fn writes_continue_through_a_rolling_restart() {
    require::solder();
    let mut cluster = Cluster::with_voters(3).bootstrap();

    for member in cluster.all() {
        let other = cluster.all_but(member)[0];
        cluster.cli(member).ok("status --wait");
        cluster.kill(member);

        // The others still count the member as online, and its own server is down.
        let mut waits = [other, member].map(|at| cluster.cli(at).spawn("status --wait"));
        cluster.cli(other).retry("put key value");
        for wait in &mut waits {
            wait.wait_for_stderr(|text| text.contains("Waiting"));
            assert!(wait.is_running(), "{}", wait.stderr());
        }

        cluster.spawn(member);
        for wait in waits {
            let output = wait.wait();
            assert!(output.is_success(), "{output:?}");
            assert_contains(&output.stderr, "It is safe to stop the next board");
        }
    }
}

#[test]
fn fails_after_the_time_limit_if_a_board_has_just_frozen() {
    require::solder();
    let cluster = Cluster::with_voters(3).bootstrap();
    let leader = cluster.leader();
    let follower = cluster.follower();
    cluster.cli(leader).ok("status --wait");

    cluster.pause(follower);
    assert_contains(&cluster.cli(leader).fails("status --wait 1s"), "not safe to stop a board");
}

#[test]
fn does_not_promise_failover_to_a_single_board() {
    let output = Server::new().started().cli().run("status --wait");

    assert!(output.is_success(), "{output:?}");
    assert_contains(&output.stderr, "Writes stop while the voter is down");
}
