//! Single faults with a defined result.

use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::json;
use test_support::client::{Client, b64};
use test_support::cluster::Cluster;
use test_support::fault::SmallDisk;
use test_support::random::env_number;
use test_support::skip::print_uncaptured;
use test_support::wait::{TIMEOUT, until};

use super::QUICK;
use super::boards::{start_cluster, stopped_cluster, until_written};
use super::inject::InjectFaults;
use super::knobs::Knobs;
use super::pauses::{longest_pause, median};
use super::slow_disk::SlowDisk;
use super::story::Story;

/// The leader's kernel reports its end, so no timeout is needed.
#[test]
fn writes_go_on_soon_after_the_leader_is_killed() {
    writes_go_on("kill -9 of the leader", Duration::from_secs(3), |cluster, leader| {
        cluster.boards[leader].kill();
    });
}

/// The leader's board vanishes without a message.
#[test]
fn writes_go_on_soon_after_the_leader_vanishes() {
    writes_go_on("the leader's wire pulled", Duration::from_secs(4), |cluster, leader| {
        cluster.net().unplug(leader);
    });
}

/// Uses etcd's default timeouts. `ROUNDS=9` gives a meaningful median.
fn writes_go_on(what: &str, time_max: Duration, lose: impl Fn(&mut Cluster, usize)) {
    let Some(mut cluster) = start_cluster(3, Knobs::plain(&[])) else { return };
    let mut times = Vec::new();
    for _ in 0..env_number("ROUNDS").unwrap_or(3_u64) {
        let leader = cluster.newest_leader();
        let others = cluster.addresses_but(leader);
        // On a machine with other work, every write takes longer.
        let usual: Vec<Duration> =
            (0..5).map(|_| until_written(&others, TIMEOUT).expect("it serves")).collect();
        lose(&mut cluster, leader);
        let time = until_written(&others, TIMEOUT);
        let time = time.unwrap_or_else(|why| panic!("{why}\n{}", cluster.log_tails()));
        times.push(time.saturating_sub(20 * median(usual)));
        cluster.heal();
        // Waits until all members follow the leader again.
        until_written(&cluster.addresses(), TIMEOUT).expect("it serves");
        thread::sleep(Duration::from_millis(1500));
    }
    // On a busy machine an election may have to be repeated. A fault would delay all of them.
    let best = times.iter().min().copied().expect("some");
    print_uncaptured(&format!(
        "{what}: written again after {:?} (median), {best:?} (best)",
        median(times)
    ));
    assert!(best < time_max, "{best:?}\n{}", cluster.log_tails());
}

#[test]
fn a_rolling_restart_hardly_interrupts_writes() {
    // A leader that stops hands over, which takes far less than this timeout, on a busy machine
    // too.
    let timeouts = ["--heartbeat-interval=500", "--election-timeout=5000"];
    let Some(mut cluster) = start_cluster(3, Knobs::plain(&timeouts)) else { return };
    let mut restart = || {
        longest_pause(&mut cluster, |cluster| {
            thread::sleep(Duration::from_millis(500));
            cluster.restart_each();
            thread::sleep(Duration::from_millis(500));
        })
    };
    // A busy machine may cause a pause by itself, but hardly three times.
    let pauses: Vec<Duration> =
        (0..3).map(|_| restart()).take_while(|pause| pause.as_secs() >= 4).collect();
    assert!(pauses.len() < 3, "{pauses:?}\n{}", cluster.log_tails());
}

/// The other logs no longer have what the member needs. It gets the leader's store, under load, and
/// its watchers miss nothing.
#[test]
fn a_member_far_behind_catches_up() {
    let Some(mut cluster) = start_cluster(3, Knobs::plain(&QUICK)) else { return };
    let story = Story::begin(&cluster, 1);
    story.under_load(&mut cluster, |cluster| {
        for round in 0..3 {
            let one = cluster.all_but(cluster.newest_leader())[0];
            cluster.leave_behind(one);
            cluster.start_all();
            // In the last round the member is killed while it catches up.
            if round == 2 {
                cluster.boards[one].kill();
                cluster.start_all();
            }
        }
    });
    story.judge(&cluster);
}

/// Any member may run out of space: the others continue, and so does it once it has space again.
#[test]
fn a_cluster_survives_a_full_disk_on_one_member() {
    let hungry =
        ["--flush-interval=50ms", "--pending-bytes-max=262144", "--wal-segment-bytes=2097152"];
    let Some(mut cluster) = stopped_cluster(3, Knobs::plain(&[&QUICK[..], &hungry].concat()))
    else {
        return;
    };
    let Some(disk) = SmallDisk::mount(64 << 20) else { return };
    cluster.keep_data_on(0, disk.path());
    cluster.start_all();
    let story = Story::begin(&cluster, 2);
    story.under_load(&mut cluster, |cluster| {
        for leads in [false, true] {
            cluster.move_leader_to(if leads { 0 } else { 1 });
            let pause = longest_pause(cluster, |cluster| {
                disk.fill(0);
                grow(&mut cluster.boards[1].client().with_timeout(Duration::from_millis(500)), leads);
                thread::sleep(Duration::from_secs(1));
            });
            disk.free();
            let alarms = cluster.disarm_alarms();
            print_uncaptured(&format!(
                "no room at one, which leads: {leads}: nothing was written for {pause:?}, {alarms} alarms"
            ));
            until_written(&cluster.addresses(), TIMEOUT)
                .unwrap_or_else(|why| panic!("leads {leads}: {why}\n{}", cluster.log_tails()));
        }
    });
    story.judge(&cluster);
    drop(cluster);
}

/// Writes new keys, for which the database needs more space.
fn grow(client: &mut Client, leads: bool) {
    let began = Instant::now();
    for number in 0..300 {
        if began.elapsed() > Duration::from_secs(3) {
            return;
        }
        // The write may be refused.
        let _ = client.put(format!("grow/{leads}/{number}").as_bytes(), &[b'.'; 16 << 10]);
    }
}

#[test]
fn a_slow_disk_at_the_leader_loses_nothing() {
    let Some(mut cluster) = stopped_cluster(3, Knobs::plain(&QUICK)) else { return };
    let Some(disk) = SlowDisk::mount() else { return };
    cluster.keep_data_on(0, &disk.path());
    cluster.start_all();
    let story = Story::begin(&cluster, 3);
    story.under_load(&mut cluster, |cluster| {
        // Pauses around the election timeout, and far longer.
        for still in [50, 400, 2000] {
            cluster.move_leader_to(0);
            let stutter = disk.stutter(Duration::from_millis(still));
            thread::sleep(Duration::from_secs(2));
            let others = &cluster.addresses()[1..];
            until_written(others, TIMEOUT)
                .unwrap_or_else(|why| panic!("{why}\n{}", cluster.log_tails()));
            drop(stutter);
        }
    });
    story.judge(&cluster);
    drop(cluster);
}

/// Two members cannot reach each other. That must not cause one election after another.
#[test]
fn a_cut_link_causes_at_most_one_election() {
    for members in [3, 5] {
        let Some(mut cluster) = start_cluster(members, Knobs::plain(&QUICK)) else { return };
        let leader = cluster.newest_leader();
        let other = cluster.all_but(leader)[0];
        let before = cluster.wait_for_status(leader).term;
        let pause = longest_pause(&mut cluster, |cluster| {
            cluster.net().cut_both(leader, other);
            thread::sleep(Duration::from_secs(3));
            cluster.net().cut(cluster.all_but(leader)[1], other);
            thread::sleep(Duration::from_secs(2));
            cluster.net().heal_all();
            thread::sleep(Duration::from_millis(500));
        });
        let after = cluster.wait_for_status(cluster.newest_leader()).term;
        print_uncaptured(&format!(
            "{members} members, a pair cut: no write for {pause:?}, terms {before} to {after}"
        ));
        assert!(after <= before + 2, "terms {before} to {after}\n{}", cluster.log_tails());
        // The link was cut for longer than that, so writes went on meanwhile.
        assert!(pause < Duration::from_secs(5), "{pause:?}\n{}", cluster.log_tails());
    }
}

#[test]
fn an_isolated_leader_serves_only_serializable_reads() {
    let Some(mut cluster) = start_cluster(3, Knobs::plain(&QUICK)) else { return };
    let leader = cluster.newest_leader();
    let others = cluster.addresses_but(leader);
    let patient = |time| cluster.boards[leader].client().with_timeout(Duration::from_millis(time));
    cluster.put(leader, "k", "old");
    cluster.all_but(leader).into_iter().for_each(|other| cluster.net().cut_both(leader, other));
    let may_be_stale = json!({"key": b64(b"k"), "serializable": true});
    // Before it has noticed its isolation, and afterwards.
    for _ in 0..10 {
        let rows = patient(60_000)
            .range(&may_be_stale)
            .expect("a serializable read needs no other member");
        assert_eq!(rows.kvs[0].value, b"old");
        assert!(patient(100).put(b"k", b"nobody is told").is_err(), "acknowledged by a minority");
        assert!(patient(100).get(b"k").is_err(), "read at a minority");
    }
    until_written(&others, TIMEOUT).expect("there is a majority");
    until("the isolated leader steps down", || cluster.wait_for_status(leader).leader == 0);
    let rows =
        patient(60_000).range(&may_be_stale).expect("a serializable read needs no other member");
    assert_eq!(rows.kvs[0].value, b"old");
    cluster.heal();
    let revision = cluster.client(leader).retry(TIMEOUT, |client| client.get(b"k")).revision;
    cluster.assert_equal_at(revision);
}

/// It has lost its votes, so it must not come back under its old id.
#[test]
fn a_member_that_lost_its_disk_is_refused_under_its_old_id() {
    let Some(mut cluster) = start_cluster(3, Knobs::plain(&QUICK)) else { return };
    let lost = cluster.all_but(cluster.newest_leader())[0];
    cluster.boards[lost].kill();
    fs::remove_dir_all(cluster.boards[lost].data_dir()).expect("it is there");
    cluster.boards[lost].spawn();
    let deadline = Instant::now() + TIMEOUT;
    let status = loop {
        if let Some(status) = cluster.boards[lost].exit_status() {
            break status;
        }
        assert!(Instant::now() < deadline, "it runs\n{}", cluster.log_tails());
        thread::sleep(Duration::from_millis(20));
    };
    assert!(!status.success(), "{status}");
    let words = cluster.boards[lost].log_tail();
    assert!(words.contains("has already been bootstrapped"), "{words}");
    until_written(&cluster.addresses_but(lost), TIMEOUT).expect("there is a majority");
}

/// The board comes back under a new id, as an operator would do it.
#[test]
fn a_member_that_lost_its_disk_is_replaced() {
    let Some(mut cluster) = start_cluster(3, Knobs::plain(&QUICK)) else { return };
    let story = Story::begin(&cluster, 4);
    story.under_load(&mut cluster, |cluster| {
        for lost in cluster.all() {
            cluster.replace(lost, lost == 1);
        }
    });
    story.judge(&cluster);
}
