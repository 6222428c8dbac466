//! A member's storage is rolled back: its SD card is replaced with an older image of that card.
//!
//! The member has then lost writes that it acknowledged. It must not vote until a leader has sent
//! it those writes again.
//!
//! A member cannot see the loss on its own disk. But each running peer remembers, in RAM only, the
//! member's latest start and acknowledgement, and reports them when the two connect. A member whose
//! disk lacks either knows that it was rolled back. A peer forgets both when it restarts.

use std::fs;
use std::path::PathBuf;

use test_support::{Cluster, assert_contains, require, wait};

use crate::cluster::helpers::messages::{assert_golden, redact_numbers};
use crate::cluster::helpers::requests::get;
use crate::cluster::helpers::{copy_dir, local_value, wait_for_local_value};

const ROLLED_BACK_LOG: &str = "this board's storage was rolled back";

// These parts of the error do not depend on whether the voter knows which learner has newer data.
const ONLY_VOTER_ERROR: &str = "only voter, m0, rejects writes";
const NEWER_DATA_ADVICE: &str = " has newer data";

fn image_dir(cluster: &Cluster, member: usize) -> PathBuf {
    cluster.dir(member).join("image")
}

/// Stops the members, copies their data, and starts them again.
fn save_images(cluster: &mut Cluster, members: &[usize]) {
    for &member in members {
        cluster.stop(member);
        copy_dir(&cluster.data_dir(member), &image_dir(cluster, member));
    }
    cluster.start_all();
    cluster.leader();
}

/// Kills the members, and replaces their data with the saved images.
fn roll_back(cluster: &mut Cluster, members: &[usize]) {
    for &member in members {
        cluster.kill(member);
        cluster.wipe(member);
        fs::rename(image_dir(cluster, member), cluster.data_dir(member)).unwrap();
    }
}

/// Writes the key, and waits until all members have applied the write.
fn replicate(cluster: &Cluster, value: &str) {
    cluster.put(0, "key", value);
    for member in cluster.all() {
        wait_for_local_value(cluster, member, "key", value);
    }
}

#[test]
#[ignore = "slow"]
fn rolled_back_follower_catches_up_and_counts_for_the_quorum_again() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let follower = cluster.follower();
    save_images(&mut cluster, &[follower]);
    replicate(&cluster, "1");

    roll_back(&mut cluster, &[follower]);
    cluster.spawn(follower);

    wait_for_local_value(&cluster, follower, "key", "1");
    wait::until("the follower is ready", || {
        get(cluster.address(follower), "/readyz").status == 200
    });
    cluster.wait_for_log(follower, ROLLED_BACK_LOG);

    // Without the third member, a write needs the follower.
    let leader = cluster.leader();
    let third = (0..3).find(|&member| member != leader && member != follower).unwrap();
    cluster.kill(third);
    cluster.client(leader).put(b"key", b"2").unwrap();
    wait_for_local_value(&cluster, follower, "key", "2");
}

/// The offline voter may be campaigning with a vote that the rolled-back member has forgotten.
#[test]
#[ignore = "slow"]
fn one_of_five_voters_serves_clients_while_it_waits_for_an_offline_voter() {
    require::solder();
    let mut cluster = Cluster::with_voters(5);
    let [offline, restored] = [3, 4];
    save_images(&mut cluster, &[restored]);
    cluster.move_leader_to(0);
    replicate(&cluster, "1");

    cluster.kill(offline);
    roll_back(&mut cluster, &[restored]);
    cluster.spawn(restored);

    cluster.wait_for_log(restored, ROLLED_BACK_LOG);
    wait::until("the member is ready", || get(cluster.address(restored), "/readyz").status == 200);
    cluster.put(restored, "key", "2");
    assert_eq!(cluster.value(restored, "key").as_deref(), Some("2"));
    assert_contains(&get(cluster.address(restored), "/page/overview").text, "waiting for m3");

    cluster.spawn(offline);
    cluster.wait_for_log(restored, "has all data again, up to entry");
}

#[test]
#[ignore = "slow"]
fn rolled_back_majority_rejects_writes_and_suggests_recovery() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    save_images(&mut cluster, &[1, 2]);
    replicate(&cluster, "1");

    roll_back(&mut cluster, &[1, 2]);
    // A rolled-back member follows a leader only after a quorum has confirmed that leader without
    // it. Only `m0` is intact, so that never happens, and the cluster stays unavailable.
    cluster.spawn_or_resume_all();

    for member in cluster.all() {
        // The explanation is complete once the members have found each other.
        let error = wait::until_ok(wait::TIMEOUT, || {
            let error = cluster.cli(member).fails("put other 1 --command-timeout=1s");
            let all_online = "3 of 3 voters";
            let two_rolled_back = "2 of 3 voters";
            let facts =
                [all_online, two_rolled_back, "(m1, m2)", "(with the server stopped) on m0"];
            if facts.iter().all(|fact| error.contains(fact)) { Ok(error) } else { Err(error) }
        });
        assert_golden(&format!("put at m{member}"), &redact_numbers(&error));
    }
    assert_eq!(local_value(&cluster, 0, "key").as_deref(), Some("1"));
}

/// After a power cut, no member remembers what the others had acknowledged, so the rollback goes
/// unnoticed. The member with the longest log must win the election.
#[test]
#[ignore = "slow"]
fn member_with_the_newest_data_wins_after_a_power_cut() {
    let mut cluster = Cluster::with_voters(3);
    save_images(&mut cluster, &[1, 2]);
    replicate(&cluster, "1");

    // A member can apply an entry before its WAL has it. Without member 2, a put waits until member
    // 0 has synced its WAL.
    cluster.kill(2);
    cluster.put(0, "other", "1");

    roll_back(&mut cluster, &[1, 2]);
    // This leaves no member running, as after a power cut.
    cluster.kill(0);
    cluster.start_all();

    for member in cluster.all() {
        wait_for_local_value(&cluster, member, "key", "1");
    }
}

#[test]
#[ignore = "slow"]
fn only_voter_rejects_writes_if_its_learner_has_newer_data() {
    require::solder();
    let mut cluster = Cluster::with_voters(1);
    let (learner, _) = cluster.join_learner();
    replicate(&cluster, "1");
    save_images(&mut cluster, &[0]);
    replicate(&cluster, "2");

    roll_back(&mut cluster, &[0]);
    cluster.spawn(0);

    // After a start, the voter waits at most one election timeout for its learner's report, because
    // an offline peer must not block it. On a busy machine, the learner may connect later, and the
    // voter accepts writes until then.
    cluster.wait_for_log(0, "storage was rolled back");
    let error = wait::until_ok(wait::TIMEOUT, || {
        let output = cluster.cli(0).run("put other 1 --command-timeout=1s");
        if output.stderr.contains(ONLY_VOTER_ERROR) { Ok(output.stderr) } else { Err(output) }
    });
    assert_contains(&error, NEWER_DATA_ADVICE);
    assert_eq!(local_value(&cluster, learner, "key").as_deref(), Some("2"));
}

#[test]
#[ignore = "slow"]
fn only_voter_accepts_no_write_until_its_learner_has_reported() {
    require::solder();
    // The wait for the learner ends after one election timeout.
    let mut cluster = Cluster::single_member(&["--election-timeout=50000"]);
    let (learner, _) = cluster.join_learner();
    replicate(&cluster, "1");
    cluster.stop(0);
    cluster.pause(learner);

    cluster.spawn(0);
    wait_for_local_value(&cluster, 0, "key", "1");

    let early = cluster.cli(0).run("put key 2 --command-timeout=1s");
    assert!(!early.is_success(), "the voter has not waited for its learner");
    cluster.resume(learner);
    replicate(&cluster, "3");
}
