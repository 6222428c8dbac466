//! Which users exist after `solder restore`, and whether authentication is on. A restore compares
//! the backup with the data that it replaces, so that deleted users stay deleted and authentication
//! stays on.
//!
//! Each board is a real server under a simulated systemd.

use std::fs;

use serde_json::Value;
use test_support::server::free_address;
use test_support::{Service, assert_contains, golden};

use super::{
    restart_with_new_sd_card, restore_backup, restore_backup_with_flags, save_backup,
    save_backup_with_flags, start_board, stop_and_erase_data,
};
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

#[test]
#[ignore = "slow"]
fn deleted_users_stay_deleted_and_new_users_are_kept() {
    let board = Service::start();
    let cli = board.cli();
    cli.ok("user add alice:a");
    cli.ok("user add bob:b");
    let backup = save_backup(&board, "backup");
    cli.ok("user delete bob");
    cli.ok("user add carol:c");

    let notes = restore_backup(&board, &backup);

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
#[ignore = "slow"]
fn the_backup_replaces_credentials_that_were_created_on_a_new_sd_card() {
    let board = start_board("kitchen");
    let cli = board.cli();
    cli.ok("access new phone");
    enable_auth(&board);
    let backup = save_backup_with_flags(&board, "backup", &format!("--with-authority {AS_ROOT}"));

    restart_with_new_sd_card(&board);
    cli.ok("put k v");
    cli.ok("access new tablet");
    cli.ok("user add guest:pw");
    let notes = restore_backup_with_flags(&board, &backup, "--accesses=phone");

    assert_auth_is_on(&board);
    assert_eq!(cli.ok(["user", "list", AS_ROOT]), "root\n");
    assert_contains(&cli.ok(["access", "list", AS_ROOT]), "phone");
    golden::assert_message("lost token", line_containing(&notes, "tablet"));
    golden::assert_message("lost user", line_containing(&notes, "guest"));
}

/// Authentication stays on if it is on in either the backup or the current data. Here only the
/// current data has it on, so the backup's users are skipped unless `--auth-from-backup` is given.
#[test]
#[ignore = "slow"]
fn a_backup_of_another_cluster_turns_authentication_off_only_on_request() {
    let other = start_board("hall");
    other.cli().ok("user add alice:pw");
    let backup = save_backup(&other, "backup");
    other.systemctl("stop");
    let board = start_board("kitchen");
    enable_auth(&board);

    let notes = restore_backup(&board, &backup);
    assert_auth_is_on(&board);
    golden::assert_message("skipped user", line_containing(&notes, "alice"));

    restore_backup_with_flags(&board, &backup, "--auth-from-backup");
    assert_eq!(board.cli().ok("user list"), "alice\n");
}

#[test]
#[ignore = "slow"]
fn a_backup_with_authentication_turns_it_on_again() {
    let board = start_board("kitchen");
    let cli = board.cli();
    cli.ok("user add bob:pw");
    enable_auth(&board);
    let backup = save_backup_with_flags(&board, "backup", AS_ROOT);
    cli.ok(["auth", "disable", AS_ROOT]);
    cli.ok("user delete root");
    cli.ok("user delete bob");

    restore_backup(&board, &backup);

    // Authentication needs root, so root returns. Bob stays deleted.
    assert_auth_is_on(&board);
    assert_eq!(cli.ok(["user", "list", AS_ROOT]), "root\n");
}

#[test]
#[ignore = "slow"]
fn a_damaged_wal_does_not_turn_authentication_off() {
    let board = start_board("kitchen");
    let backup = save_backup(&board, "backup");
    enable_auth(&board);
    board.systemctl("stop");
    fs::remove_dir_all(board.path("data/wal")).unwrap();

    restore_backup(&board, &backup);

    assert_auth_is_on(&board);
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
#[ignore = "slow"]
fn static_members_with_different_users_do_not_form_one_cluster() {
    let boards = start_static_cluster();
    let [a, b, c] = &boards;
    wait_until_caught_up(&boards);
    a.cli().ok("user add bob:pw");
    let backup = save_backup(a, "backup");
    a.cli().ok("user delete bob");
    wait_until_caught_up(&boards);

    // a misses a write. Only c loses its record that bob was deleted.
    a.systemctl("stop");
    b.cli().retry("put k v");
    b.systemctl("stop");
    stop_and_erase_data(c);
    for board in &boards {
        restore_backup(board, &backup);
    }

    // a and b have kept bob deleted, and form a quorum. c has revived him, so its cluster ID
    // differs.
    assert_eq!(b.cli().retry("user list"), "");
    assert_ne!(cluster_id(b), cluster_id(c));

    // The boards have raised their revisions by the same amount.
    b.cli().retry("put k v");
    assert_eq!(a.cli().json("get k")["kvs"], b.cli().json("get k")["kvs"]);
}
