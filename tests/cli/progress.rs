//! Long operations show their progress on a terminal, and can be interrupted.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use test_support::wait::until;

use super::board::Board;
use super::pty::OnTerminal;
use super::running::Running;

const ERASE: &str = "\r\x1b[K";

/// A service that never becomes ready.
const SYSTEMCTL: &str = r#"#!/bin/sh
cd "$CONFIGURATION_DIRECTORY"
case "$1" in
    restart) echo x >>restarts ;;
    show)
        echo x >>polls
        printf 'LoadState=loaded\nActiveState=activating\nStatusText=still starting\n'
        echo "InvocationID=$(wc -l <restarts)"
        ;;
esac
"#;

fn path(board: &Board, name: &str) -> String {
    board.0.dir().join(name).display().to_string()
}

/// A command that sees the service of `SYSTEMCTL`. Its data directory has only the file `marker`.
fn with_stuck_service(board: &Board, arguments: &[&str]) -> Command {
    let dir = board.0.dir().join("service");
    fs::create_dir_all(dir.join("data")).expect("a directory");
    let config = format!("listen-client-urls = 'http://{}'\n", board.0.address());
    for (name, text) in [("restarts", ""), ("data/marker", ""), ("solder.toml", &config)] {
        fs::write(dir.join(name), text).expect("a writable directory");
    }
    test_support::program::write_script(&dir.join("systemctl"), SYSTEMCTL);
    let mut command = board.command(arguments);
    command.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap_or_default()));
    command.env("CONFIGURATION_DIRECTORY", &dir).env("STATE_DIRECTORY", dir.join("data"));
    command
}

/// Runs a command on a terminal. It must show `progress`, and erase that before it prints `result`.
#[track_caller]
fn check(board: &Board, arguments: &[&str], progress: &str, result: &str) {
    let shown = OnTerminal::start(board.command(arguments)).finish();
    assert!(shown.contains(&format!("\r{progress}")), "{shown:?}");
    assert!(shown.rsplit(ERASE).next().is_some_and(|last| last.starts_with(result)), "{shown:?}");
}

#[test]
fn storage_commands_show_progress_only_on_a_terminal() {
    let mut board = Board::new();
    let (file, restored) = (path(&board, "backup.db"), path(&board, "restored"));
    check(&board, &["backup", &file], "snapshot: ", "Snapshot saved at");
    check(&board, &["defrag"], "defragmenting ", "Finished defragmenting");
    check(
        &board,
        &["snapshot", "restore", &file, "--data-dir", &restored],
        "restoring: 0 s",
        "restored the",
    );
    let other = path(&board, "other");
    for arguments in
        [&["backup", &file][..], &["defrag"], &["snapshot", "restore", &file, "--data-dir", &other]]
    {
        let (status, output, errors) = board.run(arguments);
        assert_eq!((status, output.lines().count(), &*errors), (0, 1, ""), "{arguments:?}");
    }

    board.0.terminate();
    let (file, data) = (path(&board, "offline.db"), board.0.data_dir().display().to_string());
    check(
        &board,
        &["snapshot", "save", &file, "--data-dir", &data],
        "snapshot: 0 s",
        "Snapshot saved at",
    );
    check(&board, &["defrag", "--data-dir", &data], "defragmenting: 0 s", "Finished defragmenting");
}

#[test]
fn a_mirror_counts_the_keys_of_its_first_copy() {
    let (source, target) = (Board::new(), Board::new());
    // More than one page.
    for number in 0..20 {
        source.0.client().put(format!("k/{number}").as_bytes(), b"v").expect("a write");
    }
    let arguments = ["mirror", &source.0.address().to_string(), "--prefix", "k/", "--once"];
    check(&target, &arguments, "copying keys: 1 of 20 ", "copied ");
    assert_eq!(target.run(&arguments).2, "");
}

#[test]
fn join_shows_the_elapsed_time_below_its_messages() {
    let board = Board::new();
    let url = format!(
        "https://{}/join/0123456789abcdef#{}.{}",
        board.0.address(),
        "0".repeat(32),
        "0".repeat(64)
    );
    let join = OnTerminal::start(with_stuck_service(&board, &["join", &url]));
    let shown = join.wait_for(|shown| {
        let after = shown.split_once("still starting\n").map_or("", |(_, after)| after);
        after
            .split("\rwaiting for the server: ")
            .skip(1)
            .any(|time| time.contains(" s") && !time.starts_with('0'))
    });
    assert!(shown.contains(&format!("{ERASE}If you stop this command")), "{shown:?}");
}

#[test]
fn restore_shows_its_steps() {
    let board = Board::new();
    let file = path(&board, "backup.db");
    board.ok(&["backup", &file]);
    let restore = OnTerminal::start(with_stuck_service(&board, &["restore", &file]));
    let shown = restore.wait_for(|shown| shown.contains("waiting for the server: "));
    for step in ["verifying the snapshot", "stopping the service", "preparing the data directory"] {
        assert!(shown.contains(&format!("\r{step}: 0 s")), "{shown:?}");
    }
}

#[test]
fn a_waiting_restore_survives_a_hangup_and_rolls_back_on_ctrl_c() {
    let board = Board::new();
    let file = path(&board, "backup.db");
    board.ok(&["snapshot", "save", &file]);
    let restore = Running::start(&mut with_stuck_service(&board, &["restore", &file]));
    let dir = board.0.dir().join("service");
    let calls = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default().lines().count();
    restore.until(|| calls("restarts") == 1);

    restore.signal(Signal::HUP);
    let polls = calls("polls");
    until("the restore keeps polling", || calls("polls") >= polls + 3);
    assert!(!dir.join("data/marker").exists(), "the restored data is in place");

    restore.signal(Signal::INT);
    restore.says(
        "interrupted while waiting for the server\nNothing was restored. The data is unchanged",
    );
    assert!(dir.join("data/marker").exists(), "the old data is back");
    assert_eq!(calls("restarts"), 2);
}
