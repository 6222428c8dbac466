//! Which access tokens are valid after `solder restore`. A revoked token must stay revoked, as far
//! as the backup or the replaced data records the revocation.
//!
//! A token works only with the cluster's certificate authority (CA), which `--with-authority` saves
//! next to a backup. `--accesses` chooses which of the backup's tokens stay valid. Each board is a
//! real server under a simulated systemd.

use test_support::{Service, assert_contains, golden};

use super::{
    restart_with_new_sd_card, restore_backup, restore_backup_with_flags, save_backup,
    save_backup_with_flags, start_board, stop_and_erase_data,
};
use crate::cli::inspect::line_containing;

#[track_caller]
fn has_token(board: &Service, name: &str) -> bool {
    board.cli().ok("access list").contains(name)
}

#[test]
#[ignore = "slow"]
fn revocations_survive_any_order_of_restores() {
    let board = start_board("kitchen");
    let cli = board.cli();
    cli.ok("access new phone");
    cli.ok("access new stolen");
    let before_revocation = save_backup_with_flags(&board, "monday", "--with-authority");
    cli.ok("access revoke stolen");
    let after_revocation = save_backup_with_flags(&board, "friday", "--with-authority");

    // A new SD card has no record of the revocation, so tokens come back only on request.
    restart_with_new_sd_card(&board);
    restore_backup(&board, &before_revocation);
    assert!(!has_token(&board, "stolen"));
    let notes = restore_backup_with_flags(&board, &before_revocation, "--accesses=all");
    assert!(notes.contains("solder login --forget-boards"), "{notes}");
    assert!(has_token(&board, "stolen"));

    // A revocation on the new card outlasts two restores of backups that have the token.
    let of_new_card = save_backup_with_flags(&board, "restored", "--with-authority");
    cli.ok("access revoke stolen");
    restore_backup_with_flags(&board, &of_new_card, "--accesses=all");
    restore_backup_with_flags(&board, &before_revocation, "--accesses=all");
    assert!(!has_token(&board, "stolen"));

    // A newer backup brings its revocation along, and an older backup does not undo that.
    restart_with_new_sd_card(&board);
    restore_backup_with_flags(&board, &before_revocation, "--accesses=all");
    for backup in [&after_revocation, &before_revocation] {
        restore_backup_with_flags(&board, backup, "--accesses=all");
        assert!(has_token(&board, "phone"), "{backup}");
        assert!(!has_token(&board, "stolen"), "{backup}");
    }
}

/// A restore records the names of the tokens that it has left out but that were not revoked, so
/// that a later restore can bring them back. That record must not revive a new token of the same
/// name.
#[test]
#[ignore = "slow"]
fn a_revoked_token_with_the_name_of_a_lost_token_stays_revoked() {
    let board = start_board("kitchen");
    let cli = board.cli();

    // The first `phone` is lost, because its backup has no CA.
    cli.ok("access new phone");
    let first_backup = save_backup(&board, "first");
    restart_with_new_sd_card(&board);
    restore_backup(&board, &first_backup);

    // The second `phone` is revoked after its backup.
    cli.ok("access new phone");
    let second_backup = save_backup_with_flags(&board, "second", "--with-authority");
    cli.ok("access revoke phone");

    restore_backup_with_flags(&board, &second_backup, "--accesses=all");
    assert!(!has_token(&board, "phone"));
}

/// Unlike `solder restore`, this command does not install the CA, even if the backup has it.
#[test]
#[ignore = "slow"]
fn snapshot_restore_deletes_the_tokens_and_names_them() {
    let board = start_board("kitchen");
    board.cli().ok("access new laptop");
    let without_ca = save_backup(&board, "plain");
    let with_ca = save_backup_with_flags(&board, "full", "--with-authority");

    for backup in [without_ca, with_ca] {
        stop_and_erase_data(&board);
        let cli = board.cli().current_dir(board.dir());
        let output = cli.run(["snapshot", "restore", &backup, "--data-dir", "data"]);

        assert!(output.is_success(), "{output:?}");
        golden::assert_message("lost token", line_containing(&output.stderr, ": laptop"));
        assert_contains(&output.stderr, "solder login");

        board.systemctl("restart");
        board.wait_until_ready();
        assert!(!has_token(&board, "laptop"));
    }
}

/// The cluster ID is derived from the settings, so a board with a new SD card has the same ID.
#[test]
#[ignore = "slow"]
fn rejects_the_ca_of_another_cluster_with_the_same_id() {
    let board = start_board("kitchen");
    // The first invitation creates the CA.
    board.cli().ok("invite");
    save_backup_with_flags(&board, "backup", "--with-authority");

    // The new cluster's backup overwrites the old one, but the old CA stays next to it.
    restart_with_new_sd_card(&board);
    let backup = save_backup(&board, "backup");

    golden::assert_message("error", &board.cli().fails(["restore", &backup]));
}

/// Saves a full backup. Then revokes `stolen`, and replaces `phone`. Only `laptop` is unchanged.
fn save_and_revoke(board: &Service) -> String {
    for name in ["laptop", "phone", "stolen"] {
        board.cli().ok(["access", "new", name]);
    }
    let backup = save_backup_with_flags(board, "older", "--full");
    for command in ["access revoke stolen", "access revoke phone", "access new phone"] {
        board.cli().ok(command);
    }
    backup
}

#[test]
fn another_backup_returns_lost_tokens_but_not_revoked_tokens() {
    let board = start_board("kitchen");
    let older = save_and_revoke(&board);
    let without_ca = save_backup_with_flags(&board, "newer", "--with-authority");
    std::fs::remove_file(board.path("newer.authority")).unwrap();
    stop_and_erase_data(&board);
    restore_backup(&board, &without_ca);
    restore_backup(&board, &save_backup(&board, "without-tokens"));
    assert!(!has_token(&board, "laptop"));

    restore_backup(&board, &older);
    assert!(has_token(&board, "laptop"));
    assert!(!has_token(&board, "phone") && !has_token(&board, "stolen"));

    board.cli().ok("access revoke laptop");
    restore_backup(&board, &older);
    assert!(!has_token(&board, "laptop"));
}

#[test]
fn after_a_plain_snapshot_an_older_backup_returns_only_named_tokens() {
    let board = start_board("kitchen");
    let older = save_and_revoke(&board);
    let plain = save_backup(&board, "newer");
    stop_and_erase_data(&board);
    restore_backup(&board, &plain);

    let notes = restore_backup_with_flags(&board, &older, "--accesses=all");
    assert_contains(&notes, "since the backup: laptop, phone\n");
    assert!(!has_token(&board, "phone"));

    restore_backup_with_flags(&board, &older, "--accesses=laptop");
    assert!(has_token(&board, "laptop") && !has_token(&board, "phone"));
}
