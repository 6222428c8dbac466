//! Admitting a board requires the private key of the cluster's CA, which only voters have. These
//! tests promote and lose voters.
//!
//! The CA signs each member's certificate, and an invite URL includes the CA's fingerprint.
//! `--force-new-cluster` turns one member into a new single-member cluster with the same data.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use std::fs;
use std::time::Instant;

use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, Voters, assert_golden};

const LOG_NEW_CA: &str = "creating a new CA";

#[test]
#[ignore = "needs root"]
fn a_learner_gets_the_ca_key_before_it_is_promoted() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&["--voters=3"]);
    lan.spawn_joining([1, 2], &url);

    // Poll without a pause, to see each voter right after its promotion.
    let start = Instant::now();
    while !knows_three_voters(&lan, &[0, 1, 2]) {
        assert_voters_have_ca_key(&lan);
        assert!(start.elapsed() < wait::TIMEOUT, "the learners were not promoted");
    }
    assert_voters_have_ca_key(&lan);

    // So the new voters can admit a board, even if the first board fails right now.
    lan.kill(0);
    lan.wait_until_serving(1);
    let url = lan.invite(1, &[]);
    lan.join(3, &url);
    let names = lan.member_names(3);
    assert!(names.contains(&"n2".into()) && names.contains(&"n3".into()), "{names:?}");
}

fn knows_three_voters(lan: &LanFixture, boards: &[usize]) -> bool {
    boards.iter().all(|&board| lan.voter_ids(board).len() == 3)
}

fn assert_voters_have_ca_key(lan: &LanFixture) {
    for voter in lan.members(0).iter().filter(|member| member.is_voter) {
        let board = ["n1", "n2", "n3"].iter().position(|name| *name == voter.name).unwrap();
        assert!(lan.tls_dir(board).join("ca.key").exists(), "{voter:?} has no CA key");
    }
}

/// Such a cluster identifies members by their keys, but `member add` takes no key. Any board could
/// then claim the new member's ID.
#[test]
#[ignore = "needs root"]
fn a_cluster_with_a_ca_rejects_member_add() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));

    let error = lan.cli(0).fails("member add x --peer-urls=https://10.77.0.9:2380");

    assert_contains(&error, "solder invite");
    assert_eq!(lan.members(0).len(), 2);
}

#[test]
#[ignore = "needs root"]
fn force_new_cluster_invalidates_invitations_and_creates_a_ca_if_needed() {
    let mut lan = LanFixture::with_boards(4);
    let first_url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &first_url);
    lan.assert_one_healthy_cluster_of(&[0, 1], Voters(1));
    let first_cluster_id = lan.wait_for_status(1).cluster;

    // The only voter is lost, and with it the CA key. The learner stops cleanly, because it can
    // apply entries before it has written them.
    lan.kill(0);
    lan.stop(1);
    lan.start_with(1, &["--force-new-cluster"]);
    lan.wait_for_log(1, LOG_NEW_CA);
    assert_ne!(lan.wait_for_status(1).cluster, first_cluster_id);

    // Only invitations of the new CA work, also after a restart.
    let second_url = lan.invite(1, &[]);
    lan.join(2, &second_url);
    // Point the old URL at the surviving board, because its original host is offline.
    let old_url = InviteUrl::parse(&first_url).with_hosts(&[lan.peer_address(1)]);
    assert_golden("old CA", &lan.expect_rejection_and_wipe(3, &["--discovery", &old_url]));
    lan.assert_one_healthy_cluster_of(&[1, 2], Voters(1));
    lan.kill(1);
    // Restart without `--force-new-cluster`.
    lan.spawn_with(1, &[]);
    lan.join(3, &second_url);
    lan.assert_one_healthy_cluster_of(&[1, 2, 3], Voters(3));

    // A voter keeps the CA when it creates a new cluster, but not the invitations.
    lan.kill_all();
    lan.start_with(2, &["--force-new-cluster"]);
    lan.wipe(0);
    let old_url = InviteUrl::parse(&second_url).with_hosts(&[lan.peer_address(2)]);
    assert_golden("same CA", &lan.expect_rejection_and_wipe(0, &["--discovery", &old_url]));
    let third_url = lan.invite(2, &[]);
    lan.join(0, &third_url);
    lan.assert_one_healthy_cluster_of(&[0, 2], Voters(1));
}

#[test]
#[ignore = "needs root"]
fn no_board_can_invite_if_no_voter_has_the_ca_key() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));

    lan.kill(0);
    fs::remove_file(lan.tls_dir(0).join("ca.key")).unwrap();
    lan.restart(0);
    lan.wait_until_serving(1);

    assert_golden("on the voter", &lan.cli(0).fails("invite"));
    assert_golden("on the learner", &lan.cli(1).fails("invite"));
}
