//! Commands that replace the data of a board's systemd service:
//!
//! - `solder restore` replaces it with a backup.
//! - `solder recover` turns a board whose cluster has lost its quorum into a new cluster.
//! - `solder join --fresh` discards it, and joins another cluster.
//!
//! Each board is a [`Service`], except in `without_service`. `tests/system/recover.sh` repeats the main cases with real systemd.

mod access_tokens;
mod backup_files;
mod bind_mount;
mod board_record;
mod cluster_split;
mod data_partition;
mod drains;
mod external_wal;
mod full_backup;
mod join_again;
mod logins;
mod membership;
mod new_directory;
mod purge;
mod recover;
mod restore;
mod revisions;
mod revocations;
mod rewinds;
mod safe_outputs;
mod snapshot_flags;
mod users;
mod without_service;

use std::fs;

use test_support::Service;
use test_support::server::free_address;
use test_support::wait::{self, TIMEOUT};

use super::inspect::{find_condition, status};

/// Starts a board that other boards can reach.
pub(super) fn start_board(name: &str) -> Service {
    start_board_with_config(name, "")
}

/// Like [`start_board`], with these additional lines in the config file.
pub(super) fn start_board_with_config(name: &str, config: &str) -> Service {
    let peer = free_address();
    Service::with_config(&format!(
        "name = '{name}'\n\
         listen-peer-urls = 'http://{peer}'\n\
         initial-advertise-peer-urls = 'http://{peer}'\n\
         dns = 'off'\n\
         no-mdns = true\n\
         {config}"
    ))
}

/// Like [`start_board_with_config`], but the new board joins the cluster of `member`.
fn start_joining_board(member: &Service, name: &str, config: &str) -> Service {
    let board =
        start_board_with_config(name, &format!("discovery = '{}'\n{config}", invite(member)));
    board.cli().retry("get k");
    board
}

/// Starts a cluster, and waits until it has its final number of voters. That number is always odd,
/// so the second of two boards stays a learner.
fn start_cluster<const N: usize>(names: [&str; N]) -> [Service; N] {
    let mut boards = vec![start_board(names[0])];
    for name in &names[1..] {
        boards.push(start_joining_board(&boards[0], name, ""));
    }

    let learners = if N.is_multiple_of(2) { 1 } else { 0 };
    for board in &boards {
        wait_for_learner_count(board, learners);
    }
    boards.try_into().ok().expect("one board for each name")
}

#[track_caller]
fn wait_for_learner_count(board: &Service, expected: usize) {
    wait::until(&format!("the cluster has {expected} learners"), || {
        let list = board.cli().json("member list");
        let members = list["members"].as_array().unwrap();
        members.iter().filter(|member| member["isLearner"] == true).count() == expected
    });
}

/// Creates an invitation to the board's cluster, and returns its URL.
#[track_caller]
pub(super) fn invite(board: &Service) -> String {
    board.cli().ok("invite").trim().to_owned()
}

/// Makes `board` discard its data, and join the cluster of `member`.
#[track_caller]
fn discard_data_and_join(board: &Service, member: &Service) {
    board.cli().ok(["join", "--fresh", &invite(member)]);
}

/// Waits until `solder status` reports the condition with this code.
#[track_caller]
pub(super) fn wait_for_condition(board: &Service, code: &str) {
    wait::until_ok(TIMEOUT, || {
        let status = status(&board.cli());
        match find_condition(&status, code) {
            Some(_) => Ok(()),
            None => Err(format!("{code} is not in {}", status["conditions"])),
        }
    });
}

/// Waits until `solder status` reports no problem, and returns its output.
#[track_caller]
fn wait_for_healthy_status(board: &Service) -> String {
    board.cli().retry("status")
}

/// Returns the value of a key, or an empty string. Waits if the service is restarting.
#[track_caller]
fn value_of(board: &Service, key: &str) -> String {
    board.cli().retry(["get", key, "--print-value-only"]).trim().to_owned()
}

/// Saves the store alone outside the data directory, and returns its path.
#[track_caller]
fn save_backup(board: &Service, name: &str) -> String {
    save_backup_with_flags(board, name, "")
}

#[track_caller]
fn save_backup_with_flags(board: &Service, name: &str, flags: &str) -> String {
    let file = board.path(name).display().to_string();
    let command = if flags.contains("--full") { "backup" } else { "snapshot save" };
    board.cli().ok(format!("{command} {file} {flags}"));
    file
}

/// Runs `solder restore`, which must succeed. Returns the notes that it prints to standard error.
#[track_caller]
fn restore_backup(board: &Service, file: &str) -> String {
    restore_backup_with_flags(board, file, "")
}

#[track_caller]
fn restore_backup_with_flags(board: &Service, file: &str, flags: &str) -> String {
    let output = board.cli().run(format!("restore {file} {flags}"));
    assert!(output.is_success(), "{output:?}");
    output.stderr
}

/// Stops the service, and empties its data directory.
fn stop_and_erase_data(board: &Service) {
    board.systemctl("stop");
    fs::remove_dir_all(board.path("data")).unwrap();
    fs::create_dir(board.path("data")).unwrap();
}

/// Restarts the board without data. It keeps its config file, and so gets the same cluster ID.
fn restart_with_new_sd_card(board: &Service) {
    stop_and_erase_data(board);
    board.systemctl("restart");
    board.wait_until_ready();
}
