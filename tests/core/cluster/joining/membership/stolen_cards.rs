//! After `member remove --stolen`, the CA key on the removed board's SD card no longer works.
//!
//! Each board is a real server on a simulated LAN. A *guest* is a member that another member does
//! not list.

use serde_json::json;
use test_support::files::copy_dir;
use test_support::{assert_contains, cluster, wait};

use crate::cluster::joining::fixture::{LanFixture, Voters};

/// The founder, whose card is stolen.
const STOLEN: usize = 0;
/// A board that the stolen card lists.
const VICTIM: usize = 1;

fn join_all(lan: &mut LanFixture, boards: &[usize], via: usize) {
    let url = lan.invite(via, &[]);
    for &board in boards {
        lan.join(board, &url);
    }
}

fn remove_as_stolen(lan: &mut LanFixture, board: usize, via: usize) {
    // The cluster rejects a removal until the remaining voters are stably connected.
    lan.cli(via).retry(format!("member remove {} --stolen", cluster::name(board)));
    lan.kill(board);
}

fn move_leader(lan: &LanFixture, board: usize) {
    lan.cli(board).retry(format!("move-leader {}", cluster::name(board)));
}

#[test]
#[ignore = "needs root"]
fn a_copy_of_the_card_and_its_new_members_cannot_affect_a_board() {
    let (remaining, thieves) = ([VICTIM, 2, 3], [STOLEN, 4, 5]);
    let mut lan = LanFixture::with_boards(6);
    lan.start_first_board(&[]);
    join_all(&mut lan, &[VICTIM], STOLEN);

    let card = lan.scratch.path().join("card");
    lan.stop(STOLEN);
    copy_dir(&lan.data_dir(STOLEN), &card);
    lan.restart(STOLEN);
    join_all(&mut lan, &[2, 3], STOLEN);
    wait::until("three boards vote", || lan.voter_ids(VICTIM).len() == 3);
    remove_as_stolen(&mut lan, STOLEN, VICTIM);
    lan.assert_one_healthy_cluster_of(&remaining, Voters(3));

    // The boards must remember the theft after a power cut, and without a leader.
    let victim_id = lan.id(VICTIM);
    lan.kill_all();

    // The copy admits two boards. One becomes its leader, and connects to the victim as a guest.
    lan.wipe(STOLEN);
    copy_dir(&card, &lan.data_dir(STOLEN));
    lan.restart(STOLEN);
    join_all(&mut lan, &[4, 5], STOLEN);
    wait::until("the new boards vote", || lan.voter_ids(4).len() == 3);
    move_leader(&lan, 4);
    lan.cli(4).ok("put door open");

    lan.set_env(VICTIM, "SOLDER_LOG_LEVEL", "debug");
    lan.spawn(VICTIM);
    lan.wait_for_log(VICTIM, "may have been admitted with a stolen SD card");

    // The victim searches for a leader, and finds boards that list it as removed.
    lan.kill(VICTIM);
    lan.cli(4).ok(format!("member remove {victim_id:x}"));
    let ignored_count = |lan: &LanFixture| lan.log(VICTIM).matches("has an unknown key").count();
    let before = ignored_count(&lan);
    lan.spawn(VICTIM);
    wait::until("the victim ignores a member list", || ignored_count(&lan) > before);

    lan.spawn(2);
    lan.spawn(3);
    lan.assert_one_healthy_cluster_of(&remaining, Voters(3));
    assert_eq!(lan.value(VICTIM, "door"), None);
    assert!(thieves.iter().all(|&board| lan.server(board).is_running()));
}

#[test]
#[ignore = "needs root"]
fn a_board_that_has_missed_two_joins_and_a_second_theft_accepts_the_new_leader() {
    const OFFLINE: usize = 2;
    let mut lan = LanFixture::with_boards(6);
    lan.start_first_board(&[]);
    join_all(&mut lan, &[1], 0);
    remove_as_stolen(&mut lan, 1, 0);
    join_all(&mut lan, &[OFFLINE], 0);
    lan.assert_one_healthy_cluster_of(&[0, OFFLINE], Voters(1));
    lan.stop(OFFLINE);

    // Afterwards, the offline board knows none of the other members.
    join_all(&mut lan, &[3, 4, 5], 0);
    wait::until("three boards vote", || lan.voter_ids(3).len() == 3);
    remove_as_stolen(&mut lan, 0, 3);
    lan.cli(3).retry("put door locked");

    lan.restart(OFFLINE);
    assert_eq!(lan.value(OFFLINE, "door").as_deref(), Some("locked"));
}

#[test]
#[ignore = "needs root"]
fn the_stolen_ca_key_does_not_authorize_a_full_snapshot() {
    let mut lan = LanFixture::with_boards(3);
    lan.start_first_board(&[]);
    join_all(&mut lan, &[1, 2], STOLEN);
    lan.assert_one_healthy_cluster(Voters(3));
    move_leader(&lan, 1);
    lan.kill(STOLEN);
    remove_as_stolen(&mut lan, STOLEN, 1);

    let snapshot = lan.scratch.path().join("snapshot");
    let save_with_key_of = |board: usize| {
        format!("snapshot save {snapshot:?} --with-authority={}", lan.data_dir(board).display())
    };

    assert_contains(&lan.cli(1).fails(save_with_key_of(STOLEN)), "nothing was saved");
    lan.cli(1).ok(save_with_key_of(1));
}

#[test]
#[ignore = "needs root"]
fn a_full_store_does_not_keep_the_card_valid() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board(&[]);
    join_all(&mut lan, &[1], 0);
    let alarm =
        json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": lan.id(0).to_string()});
    lan.call(0, "/v3/maintenance/alarm", &alarm);

    lan.cli(0).ok("member remove n2 --stolen");

    assert_eq!(lan.cli(0).ok("invite --list"), "");
    assert!(lan.tls_dir(0).join("https-ca.crt").exists());
    assert_contains(&lan.cli(0).ok("alarm list"), "NOSPACE");
}
