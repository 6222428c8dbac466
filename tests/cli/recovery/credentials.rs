//! Which users and access tokens are valid after a restore.
//!
//! A restore must not weaken security. It compares the backup with the data that it replaces, so
//! that deleted users and revoked tokens stay invalid, and authentication stays on.
//!
//! `--with-authority` saves the cluster's CA next to a backup. Tokens work only with that CA.
//!
//! The CA is the cluster's certificate authority. A token lets a remote client connect, and `solder
//! access` manages tokens. `restore --accesses` chooses which of the backup's tokens stay valid.
//!
//! Each board is a real server under a simulated systemd. `restore` runs `solder restore`, and
//! returns the notes on its standard error. `erase_data` stops a board and empties its data
//! directory. `replace_sd_card` also restarts it, as a new cluster with the same cluster ID,
//! because that ID is derived from the settings. A restore still tells the two clusters apart, by a
//! random number that each new data directory gets.

use std::fs;

use serde_json::Value;
use test_support::server::free_address;
use test_support::{Service, assert_contains, golden};

use super::{erase_data, replace_sd_card, restore, save_backup, start_board};
use crate::cli::inspect::line_containing;

const AS_ROOT: &str = "--user=root:pw";

fn enable_auth(board: &Service) {
    let cli = board.cli();
    cli.ok("user add root:pw");
    cli.ok("user grant-role root root");
    cli.ok("auth enable");
}

#[track_caller]
fn assert_auth_is_on(board: &Service) {
    board.cli().ok(["get", "k", AS_ROOT]);
    assert_eq!(board.cli().error_code("get k"), "login-required");
}

#[track_caller]
fn has_token(board: &Service, name: &str) -> bool {
    board.cli().ok("access list").contains(name)
}

#[test]
fn deleted_users_stay_deleted_and_new_users_are_kept() {
    let board = Service::start();
    let cli = board.cli();
    cli.ok("user add alice:a");
    cli.ok("user add bob:b");
    let backup = save_backup(&board, "backup", "");
    cli.ok("user delete bob");
    cli.ok("user add carol:c");

    let notes = restore(&board, &backup, "");

    golden::assert_message("deleted user", line_containing(&notes, "bob"));
    assert_eq!(cli.ok("user list"), "alice\ncarol\n");

    // An empty directory has no record of the deletion, so the command can only warn.
    let empty_dir = board.path("elsewhere");
    let output = cli.run(format!("snapshot restore {backup} --data-dir {}", empty_dir.display()));
    assert!(output.is_success(), "{output:?}");
    golden::assert_message("revived users", line_containing(&output.stderr, "alice, bob"));
}

/// The data on a new SD card belongs to another cluster, so the users and tokens come from the
/// backup. The notes name the credentials that are lost.
#[test]
fn the_backup_replaces_credentials_that_were_created_on_a_new_sd_card() {
    let board = start_board("kitchen", "");
    let cli = board.cli();
    cli.ok("access new phone");
    enable_auth(&board);
    let backup = save_backup(&board, "backup", &format!("--with-authority {AS_ROOT}"));

    replace_sd_card(&board);
    cli.ok("put k v");
    cli.ok("access new tablet");
    cli.ok("user add guest:pw");
    let notes = restore(&board, &backup, "--accesses=phone");

    assert_auth_is_on(&board);
    assert_eq!(cli.ok(["user", "list", AS_ROOT]), "root\n");
    assert_contains(&cli.ok(["access", "list", AS_ROOT]), "phone");
    golden::assert_message("lost token", line_containing(&notes, "tablet"));
    golden::assert_message("lost user", line_containing(&notes, "guest"));
}

/// Authentication stays on if it is on in either the backup or the current data. Here only the
/// current data has it on, so the backup's users are skipped unless `--auth-from-backup` is given.
#[test]
fn a_backup_of_another_cluster_turns_authentication_off_only_on_request() {
    let other = start_board("hall", "");
    other.cli().ok("user add alice:pw");
    let backup = save_backup(&other, "backup", "");
    let board = start_board("kitchen", "");
    enable_auth(&board);

    let notes = restore(&board, &backup, "");
    assert_auth_is_on(&board);
    golden::assert_message("skipped user", line_containing(&notes, "alice"));

    restore(&board, &backup, "--auth-from-backup");
    assert_eq!(board.cli().ok("user list"), "alice\n");
}

#[test]
fn a_backup_with_authentication_turns_it_on_again() {
    let board = start_board("kitchen", "");
    let cli = board.cli();
    cli.ok("user add bob:pw");
    enable_auth(&board);
    let backup = save_backup(&board, "backup", AS_ROOT);
    cli.ok(["auth", "disable", AS_ROOT]);
    cli.ok("user delete root");
    cli.ok("user delete bob");

    restore(&board, &backup, "");

    // Authentication needs root, so root returns. Bob stays deleted.
    assert_auth_is_on(&board);
    assert_eq!(cli.ok(["user", "list", AS_ROOT]), "root\n");
}

#[test]
fn a_damaged_wal_does_not_turn_authentication_off() {
    let board = start_board("kitchen", "");
    let backup = save_backup(&board, "backup", "");
    enable_auth(&board);
    board.systemctl("stop");
    fs::remove_dir_all(board.path("data/wal")).unwrap();

    restore(&board, &backup, "");

    assert_auth_is_on(&board);
}

#[test]
fn revocations_survive_any_order_of_restores() {
    let board = start_board("kitchen", "");
    let cli = board.cli();
    cli.ok("access new phone");
    cli.ok("access new stolen");
    let before_revocation = save_backup(&board, "monday", "--with-authority");
    cli.ok("access revoke stolen");
    let after_revocation = save_backup(&board, "friday", "--with-authority");

    // A new SD card has no record of the revocation, so tokens come back only on request.
    replace_sd_card(&board);
    restore(&board, &before_revocation, "");
    assert!(!has_token(&board, "stolen"));
    restore(&board, &before_revocation, "--accesses=all");
    assert!(has_token(&board, "stolen"));

    // A revocation on the new card outlasts two restores of backups that have the token.
    let of_new_card = save_backup(&board, "restored", "--with-authority");
    cli.ok("access revoke stolen");
    restore(&board, &of_new_card, "--accesses=all");
    restore(&board, &before_revocation, "--accesses=all");
    assert!(!has_token(&board, "stolen"));

    // A newer backup brings its revocation along, and an older backup does not undo that.
    replace_sd_card(&board);
    restore(&board, &before_revocation, "--accesses=all");
    for backup in [&after_revocation, &before_revocation] {
        restore(&board, backup, "--accesses=all");
        assert!(has_token(&board, "phone"), "{backup}");
        assert!(!has_token(&board, "stolen"), "{backup}");
    }
}

/// A restore records the names of the tokens that it has left out but that were not revoked, so
/// that a later restore can bring them back. That record must not revive a new token of the same
/// name.
#[test]
fn a_revoked_token_with_the_name_of_a_lost_token_stays_revoked() {
    let board = start_board("kitchen", "");
    let cli = board.cli();

    // The first `phone` is lost, because its backup has no CA.
    cli.ok("access new phone");
    let first_backup = save_backup(&board, "first", "");
    replace_sd_card(&board);
    restore(&board, &first_backup, "");

    // The second `phone` is revoked after its backup.
    cli.ok("access new phone");
    let second_backup = save_backup(&board, "second", "--with-authority");
    cli.ok("access revoke phone");

    restore(&board, &second_backup, "--accesses=all");
    assert!(!has_token(&board, "phone"));
}

/// Unlike `solder restore`, this command does not install the CA, even if the backup has it.
#[test]
fn snapshot_restore_deletes_the_tokens_and_names_them() {
    let board = start_board("kitchen", "");
    board.cli().ok("access new laptop");
    let without_ca = save_backup(&board, "plain", "");
    let with_ca = save_backup(&board, "full", "--with-authority");

    for backup in [without_ca, with_ca] {
        erase_data(&board);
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

#[test]
fn rejects_the_ca_of_another_cluster_with_the_same_id() {
    let board = start_board("kitchen", "");
    // The first invitation creates the CA.
    board.cli().ok("invite");
    save_backup(&board, "backup", "--with-authority");

    // The new cluster's backup overwrites the old one, but the old CA stays next to it.
    replace_sd_card(&board);
    let backup = save_backup(&board, "backup", "");

    golden::assert_message("error", &board.cli().fails(["restore", &backup]));
}

/// Starts three boards that list each other in `initial-cluster`.
fn start_static_cluster() -> [Service; 3] {
    let peers = ["a", "b", "c"].map(|name| (name, free_address()));
    let members = peers.map(|(name, peer)| format!("{name}=http://{peer}")).join(",");

    peers.map(|(name, peer)| {
        let config = format!(
            "name = '{name}'\n\
             listen-peer-urls = 'http://{peer}'\n\
             initial-advertise-peer-urls = 'http://{peer}'\n\
             initial-cluster = '{members}'\n"
        );
        let board = Service::stopped(free_address(), &config);
        board.systemctl("restart");
        board
    })
}

/// A linearizable read succeeds only on a board that has applied all earlier writes.
fn wait_until_caught_up(boards: &[Service]) {
    for board in boards {
        board.cli().retry("get k");
    }
}

/// Uses a serializable read, which needs no quorum.
fn cluster_id(board: &Service) -> Value {
    board.cli().json("get k --consistency=s")["header"]["cluster_id"].clone()
}

/// Each member of a static cluster is restored separately, and compares the backup with its own
/// data. Members that end up with different users must not replicate to each other.
#[test]
fn static_members_with_different_users_do_not_form_one_cluster() {
    let boards = start_static_cluster();
    let [a, b, c] = &boards;
    wait_until_caught_up(&boards);
    a.cli().ok("user add bob:pw");
    let backup = save_backup(a, "backup", "");
    a.cli().ok("user delete bob");
    wait_until_caught_up(&boards);

    // Only c loses its record that bob was deleted.
    a.systemctl("stop");
    b.systemctl("stop");
    erase_data(c);
    for board in &boards {
        restore(board, &backup, "");
    }

    // a and b have kept bob deleted, and form a quorum. c has revived him, so its cluster ID
    // differs.
    assert_eq!(b.cli().retry("user list"), "");
    assert_ne!(cluster_id(b), cluster_id(c));
}
