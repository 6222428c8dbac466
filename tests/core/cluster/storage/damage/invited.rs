//! Damage in clusters whose boards join by invitation. These keep the number of voters odd.

use serde_json::json;
use test_support::{Cluster, require, wait};

use super::fixture::{
    NOTE, SETTINGS_PREFIX, assert_never_damaged, assert_writable, card_of, compact,
    damage_and_check, hold_copies, read_local, settings, store_settings, wait_until_intact,
    wait_until_repaired,
};
use crate::cluster::helpers::requests::elements;

/// Starts another board, and waits until it serves.
fn start_board(cluster: &mut Cluster, flags: &[&str]) -> usize {
    let name = format!("m{}", cluster.size());
    let member = cluster.add_board(&name);
    let peer_url = format!("--initial-advertise-peer-urls={}", cluster.peer_url(member));

    let mut all_flags = vec!["--name", name.as_str(), peer_url.as_str(), "--dns=off", "--no-mdns"];
    all_flags.extend(flags);
    cluster.spawn_with_flags(member, &all_flags);
    cluster.wait_until_serving(member);
    member
}

/// Returns a cluster that has the settings, and its invite URL.
fn start_invited(size: usize) -> (Cluster, String) {
    require::solder();
    let mut cluster = Cluster::named(&[]);
    start_board(&mut cluster, &[]);
    let url = cluster.cli(0).ok("invite").trim().to_owned();
    for _ in 1..size {
        start_board(&mut cluster, &["--discovery", &url]);
    }

    wait_for_voters(&cluster, if size.is_multiple_of(2) { size - 1 } else { size });
    store_settings(&cluster);
    (cluster, url)
}

fn wait_for_voters(cluster: &Cluster, expected: usize) {
    wait::until(&format!("the cluster has {expected} voters"), || {
        let list = cluster.call(0, "/v3/cluster/member/list", &json!({}));
        let members = elements(&list["members"]);
        members.iter().filter(|member| member["isLearner"] != true).count() == expected
    });
}

#[test]
#[ignore = "slow"]
fn a_replacement_board_does_not_copy_the_leaders_damage() {
    let (mut cluster, url) = start_invited(3);
    cluster.move_leader_to(0);
    cluster.stop(1);
    cluster.cli(0).retry("member remove m1");

    card_of(&cluster, 0).hide_rows_near(NOTE);
    let replacement = start_board(&mut cluster, &["--discovery", &url]);
    assert_eq!(read_local(cluster.address(replacement), SETTINGS_PREFIX).unwrap(), settings());

    compact(&cluster, 2);
    wait_until_repaired(&cluster, 0);
    for member in [2, replacement] {
        wait_until_intact(&cluster, member);
        assert_writable(&cluster, member);
        assert_never_damaged(cluster.address(member));
    }
}

#[test]
#[ignore = "slow"]
fn a_damaged_permanent_learner_does_not_stop_the_voters() {
    let (mut cluster, _) = start_invited(3);
    let url = cluster.cli(0).ok("invite --role replica");
    let learner = start_board(&mut cluster, &["--discovery", url.trim()]);
    cluster.stop(learner);
    card_of(&cluster, learner).flip_in_database(NOTE);

    let hold = hold_copies(&mut cluster, learner);
    cluster.spawn(learner);
    hold.wait();
    compact(&cluster, 0);
    assert_writable(&cluster, 0);

    cluster.kill(learner);
    assert_writable(&cluster, 0);

    hold.release();
    cluster.spawn(learner);
    wait_until_repaired(&cluster, learner);
}

#[test]
#[ignore = "slow"]
fn the_only_voter_is_repaired_from_its_learner() {
    let (mut cluster, _) = start_invited(2);

    damage_and_check(&cluster, 0);
    wait_until_repaired(&cluster, 0);
    // This only shortens the wait for the demotion.
    cluster.cli(0).retry("cluster set --replace-after 5s");
    wait_for_voters(&cluster, 1);
    cluster.cli(0).retry("cluster set --replace-after 10m");

    // This time, the voter starts with the damage, and the learner lacks the last write.
    let voter = cluster.leader();
    let learner = 1 - voter;
    cluster.stop(learner);
    cluster.put(voter, "alarm", "armed");
    cluster.kill(voter);
    card_of(&cluster, voter).flip_in_database(NOTE);
    cluster.spawn_or_resume_all();

    for member in [voter, learner] {
        wait_until_intact(&cluster, member);
        assert_eq!(cluster.value(member, "alarm").as_deref(), Some("armed"));
        assert_writable(&cluster, member);
    }
}
