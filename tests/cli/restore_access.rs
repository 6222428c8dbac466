//! The users and access tokens of a restored cluster.

use std::fs;

use serde_json::Value;
use test_support::server::free_address;
use test_support::wait::until;

use super::recover::{board, refused};
use super::systemd::Service;

const AS_ROOT: &str = "--user=root:pw";

/// Saves a backup outside the data directory, and returns its path.
pub(super) fn backup(board: &Service, name: &str, flags: &[&str]) -> String {
    let file = board.path(name).display().to_string();
    board.ok(&[&["backup", &file], flags].concat());
    file
}

/// Restores a backup, and returns the command's standard error.
#[track_caller]
pub(super) fn restore(board: &Service, file: &str, flags: &[&str]) -> String {
    let (status, _, stderr) = board.run(&[&["restore", file], flags].concat());
    assert_eq!(status, 0, "{stderr}");
    stderr
}

fn erase(board: &Service) {
    board.systemctl("stop");
    fs::remove_dir_all(board.path("data")).unwrap();
    fs::create_dir(board.path("data")).unwrap();
}

/// Starts the board without data. It has the same settings, and so the same cluster ID.
pub(super) fn replace_card(board: &Service) {
    erase(board);
    board.systemctl("restart");
    board.ok(&["get", "k"]);
}

fn enable_auth(board: &Service) {
    board.ok(&["user", "add", "root:pw"]);
    board.ok(&["user", "grant-role", "root", "root"]);
    board.ok(&["auth", "enable"]);
}

#[track_caller]
fn assert_needs_login(board: &Service) {
    board.ok(&["get", "k", AS_ROOT]);
    assert_ne!(board.run(&["get", "k"]).0, 0, "keys can be read without a login");
}

#[test]
fn a_used_new_card_gets_the_users_and_tokens_of_the_backup() {
    let board = board("kitchen", "");
    board.ok(&["access", "new", "phone"]);
    enable_auth(&board);
    let file = backup(&board, "backup", &["--with-authority", AS_ROOT]);

    replace_card(&board);
    board.ok(&["put", "k", "v"]);
    board.ok(&["access", "new", "tablet"]);
    board.ok(&["user", "add", "guest:pw"]);
    let stderr = restore(&board, &file, &["--accesses=phone"]);

    assert_needs_login(&board);
    assert_eq!(board.ok(&["user", "list", AS_ROOT]), "root\n");
    assert!(board.ok(&["access", "list", AS_ROOT]).contains("phone"));
    assert!(stderr.contains("no longer valid: tablet"), "{stderr}");
    assert!(stderr.contains("no longer exist: guest"), "{stderr}");
}

#[test]
fn a_backup_of_another_cluster_turns_authentication_off_only_on_request() {
    let other = board("hall", "");
    other.ok(&["user", "add", "alice:pw"]);
    let file = backup(&other, "backup", &[]);
    let board = board("kitchen", "");
    enable_auth(&board);

    let stderr = restore(&board, &file, &[]);
    assert_needs_login(&board);
    assert!(stderr.contains("not restored: alice"), "{stderr}");

    restore(&board, &file, &["--auth-from-backup"]);
    assert_eq!(board.ok(&["user", "list"]), "alice\n");
}

#[test]
fn a_protected_backup_turns_authentication_on_again() {
    let board = board("kitchen", "");
    board.ok(&["user", "add", "bob:pw"]);
    enable_auth(&board);
    let file = backup(&board, "backup", &[AS_ROOT]);
    board.ok(&["auth", "disable", AS_ROOT]);
    board.ok(&["user", "delete", "root"]);
    board.ok(&["user", "delete", "bob"]);

    restore(&board, &file, &[]);
    assert_needs_login(&board);
    assert_eq!(board.ok(&["user", "list", AS_ROOT]), "root\n");
}

#[test]
fn a_damaged_wal_does_not_turn_authentication_off() {
    let board = board("kitchen", "");
    let file = backup(&board, "backup", &[]);
    enable_auth(&board);
    board.systemctl("stop");
    fs::remove_dir_all(board.path("data/wal")).unwrap();

    restore(&board, &file, &[]);
    assert_needs_login(&board);
}

#[test]
fn revocations_survive_any_order_of_restores() {
    let board = board("kitchen", "");
    board.ok(&["access", "new", "phone"]);
    board.ok(&["access", "new", "stolen"]);
    let monday = backup(&board, "monday", &["--with-authority"]);
    board.ok(&["access", "revoke", "stolen"]);
    let friday = backup(&board, "friday", &["--with-authority"]);

    // A new card has no record of the revocation, so tokens come back only on request.
    replace_card(&board);
    restore(&board, &monday, &[]);
    assert!(!board.ok(&["access", "list"]).contains("stolen"));
    restore(&board, &monday, &["--accesses=all"]);
    assert!(board.ok(&["access", "list"]).contains("stolen"));

    let restored = backup(&board, "restored", &["--with-authority"]);
    board.ok(&["access", "revoke", "stolen"]);
    restore(&board, &restored, &["--accesses=all"]);
    restore(&board, &monday, &["--accesses=all"]);
    assert!(!board.ok(&["access", "list"]).contains("stolen"));

    // A newer backup brings the revocation with it.
    replace_card(&board);
    restore(&board, &monday, &["--accesses=all"]);
    for file in [&friday, &monday] {
        restore(&board, file, &["--accesses=all"]);
        let tokens = board.ok(&["access", "list"]);
        assert!(tokens.contains("phone") && !tokens.contains("stolen"), "{file}: {tokens}");
    }
}

#[test]
fn a_revoked_token_with_the_name_of_a_lost_token_stays_revoked() {
    let board = board("kitchen", "");
    board.ok(&["access", "new", "phone"]);
    let first = backup(&board, "first", &[]);
    replace_card(&board);
    restore(&board, &first, &[]);

    board.ok(&["access", "new", "phone"]);
    let second = backup(&board, "second", &["--with-authority"]);
    board.ok(&["access", "revoke", "phone"]);

    restore(&board, &second, &["--accesses=all"]);
    assert!(!board.ok(&["access", "list"]).contains("phone"));
}

#[test]
fn snapshot_restore_without_the_ca_names_and_deletes_the_tokens() {
    let board = board("kitchen", "");
    board.ok(&["access", "new", "laptop"]);
    let data_dir = board.path("data").display().to_string();

    for file in [backup(&board, "plain", &[]), backup(&board, "full", &["--with-authority"])] {
        erase(&board);
        let (status, _, stderr) =
            board.run(&["snapshot", "restore", &file, "--data-dir", &data_dir]);
        assert_eq!(status, 0, "{stderr}");
        assert!(
            stderr.contains("no longer valid: laptop") && stderr.contains("solder login"),
            "{stderr}"
        );

        board.systemctl("restart");
        assert!(!board.ok(&["access", "list"]).contains("laptop"));
    }
}

#[test]
fn rejects_the_ca_of_another_cluster_with_the_same_id() {
    let board = board("kitchen", "");
    board.ok(&["invite"]);
    backup(&board, "backup", &["--with-authority"]);

    replace_card(&board);
    let file = backup(&board, "backup", &[]);
    refused(&board, &["restore", &file], "the CA of another cluster");
}

#[test]
fn static_members_with_different_users_do_not_form_one_cluster() {
    let peers = ["a", "b", "c"].map(|name| (name, free_address()));
    let members = peers.map(|(name, peer)| format!("{name}=http://{peer}")).join(",");
    let boards = peers.map(|(name, peer)| {
        Service::with(&format!(
            "name = '{name}'\nlisten-peer-urls = 'http://{peer}'\n\
             initial-advertise-peer-urls = 'http://{peer}'\ninitial-cluster = '{members}'\n"
        ))
    });
    let [a, b, c] = &boards;
    let wait_until_current = |board: &Service| {
        until("the board serves", || board.run(&["get", "k"]).0 == 0);
    };
    let cluster_id = |board: &Service| {
        let response = board.ok(&["get", "k", "--consistency=s", "-w", "json"]);
        serde_json::from_str::<Value>(&response).unwrap()["header"]["cluster_id"].clone()
    };

    boards.iter().for_each(wait_until_current);
    a.ok(&["user", "add", "bob:pw"]);
    let file = backup(a, "backup", &[]);
    a.ok(&["user", "delete", "bob"]);
    boards.iter().for_each(wait_until_current);

    a.systemctl("stop");
    b.systemctl("stop");
    erase(c);
    for board in &boards {
        restore(board, &file, &[]);
    }

    wait_until_current(b);
    assert_eq!(b.ok(&["user", "list"]), "");
    assert_ne!(cluster_id(b), cluster_id(c), "c still has the deleted user");
}
