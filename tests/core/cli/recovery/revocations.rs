//! `solder restore` asks the backup's members for the revocations that this board has missed.
//!
//! Each board is a real server under a simulated systemd. Of two boards, only the first votes.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use test_support::{Service, assert_contains};

use super::{restore_backup, save_backup_with_flags, start_board, start_cluster};

/// Creates two tokens, an invitation and two users, and returns a backup that has them.
fn back_up_credentials(board: &Service) -> String {
    for command in
        ["access new phone", "access new stolen", "invite", "user add ann:a", "user add bob:b"]
    {
        board.cli().ok(command);
    }
    save_backup_with_flags(board, "backup", "--with-authority")
}

fn invitations(board: &Service) -> Vec<String> {
    let list = board.cli().json("invite list");
    let invitations = list["invites"].as_array().into_iter().flatten();
    invitations.map(|invitation| invitation["id"].as_str().unwrap().to_owned()).collect()
}

fn revoke_credentials(board: &Service) {
    let ids = invitations(board);
    assert!(!ids.is_empty());
    for id in ids {
        board.cli().ok(["invite", "remove", &id]);
    }
    board.cli().ok("user delete bob");
    board.cli().ok("access revoke stolen");
}

#[track_caller]
fn restore_all_tokens(board: &Service, backup: &str) -> Value {
    board.cli().json(["restore", backup, "--accesses=all", "--new-cluster"])
}

#[track_caller]
fn assert_revoked(board: &Service) {
    let tokens = board.cli().ok("access list");
    assert!(tokens.contains("phone") && !tokens.contains("stolen"), "{tokens}");
    assert_eq!(board.cli().ok("user list"), "ann\n");
    assert!(invitations(board).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_board_that_was_off_and_a_new_sd_card_learn_of_revocations() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    let backup = back_up_credentials(&kitchen);
    hall.systemctl("stop");
    revoke_credentials(&kitchen);

    for board in [hall, start_board("hall")] {
        let result = restore_all_tokens(&board, &backup);

        assert_eq!(result["responding_boards"], json!(["kitchen"]));
        assert_eq!(result["revocations_may_be_missing"], false);
        assert_revoked(&board);
        board.systemctl("stop");
    }
}

#[test]
#[ignore = "slow"]
fn keeps_the_revocations_of_both_sides_of_a_split() {
    let kitchen = start_board("kitchen");
    kitchen.cli().ok("access new stolen-later");
    let backup = back_up_credentials(&kitchen);
    let spare = start_board("spare");
    restore_all_tokens(&spare, &backup);

    revoke_credentials(&kitchen);
    spare.cli().ok("access revoke stolen-later");
    restore_all_tokens(&spare, &backup);

    assert_revoked(&spare);
}

#[test]
#[ignore = "slow"]
fn keeps_a_revocation_from_just_before_a_power_cut_and_warns_if_no_board_responds() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    let backup = back_up_credentials(&kitchen);
    revoke_credentials(&hall);

    // A copy of a running board's files is what a power cut leaves.
    let (data, copy) = (hall.path("data"), hall.path("copy"));
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    hall.systemctl("stop");
    kitchen.systemctl("stop");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();

    let notes = restore_backup(&hall, &backup);

    assert_contains(&notes, "revocations may be missing");
    assert_contains(&notes, "kitchen: unreachable");
    assert_revoked(&hall);
}

/// The backup has the same CA key as a stolen voter would have.
#[test]
#[ignore = "slow"]
fn members_send_nothing_to_a_stolen_board_or_for_a_stolen_ca_key() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    let backup = back_up_credentials(&kitchen);
    hall.systemctl("stop");
    kitchen.cli().ok("member remove hall --stolen");
    kitchen.cli().ok("user add carol:c");

    let result = restore_all_tokens(&hall, &backup);

    assert_eq!(result["revocations_may_be_missing"], true);
    assert_eq!(result["silent_boards"]["kitchen"], "it does not trust this board's keys");
    assert_eq!(hall.cli().ok("user list"), "ann\nbob\n");
}
