//! Snapshots on standard output, and the JSON results of the maintenance commands.

use std::fs::{self, File};
use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::wait::until;

use super::board::Board;
use super::moves::solder;
use super::pty;
use super::scripted::{Reply, Scripted};

fn run_in(dir: &Path, board: &Board, arguments: &[&str]) -> Output {
    board.command(arguments).current_dir(dir).output().expect("the command runs")
}

#[track_caller]
fn json_of(board: &Board, arguments: &[&str]) -> Value {
    let output = board.ok(&[arguments, &["-w", "json"]].concat());
    serde_json::from_str(&output).unwrap_or_else(|_| panic!("{arguments:?}: {output}"))
}

/// Checks that a command has written a valid snapshot with one key, and created no file.
#[track_caller]
fn assert_streams_snapshot(board: &Board, arguments: &[&str]) {
    let dir = tempfile::tempdir().expect("a directory");
    let output = run_in(dir.path(), board, arguments);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::read_dir(dir.path()).expect("a listing").count(), 0);

    let file = dir.path().join("saved");
    fs::write(&file, output.stdout).expect("free space");
    let status = json_of(board, &["snapshot", "status", file.to_str().expect("text")]);
    assert_eq!(status["revision"], 2, "{arguments:?}");
}

#[test]
fn a_dash_writes_only_the_snapshot_to_standard_output() {
    let mut board = Board::new();
    board.ok(&["put", "key", "value"]);

    assert_streams_snapshot(&board, &["backup", "-"]);
    assert_streams_snapshot(&board, &["backup", "-", "-w", "json"]);
    assert_streams_snapshot(&board, &["snapshot", "save", "-"]);

    board.0.terminate();
    let data_dir = format!("--data-dir={}", board.0.data_dir().display());
    assert_streams_snapshot(&board, &["backup", "-", &data_dir]);
}

#[test]
fn a_terminal_a_full_disk_and_a_request_for_the_ca_are_errors() {
    let board = Board::new();
    let status_with = |stdout: File| {
        board.command(&["backup", "-"]).stdout(stdout).output().expect("it runs").status.code()
    };

    let (_master, terminal) = pty::terminal();
    assert_eq!(status_with(terminal), Some(128));
    assert_eq!(status_with(File::create("/dev/full").expect("the device")), Some(1));

    let (status, output, errors) = board.run(&["backup", "-", "--with-authority"]);
    assert_eq!((status, output.as_str()), (128, ""), "{errors}");
}

#[test]
fn a_truncated_transfer_fails() {
    let first_chunk = json!({ "result": { "remaining_bytes": "100", "blob": "AAAA" } });
    let server = Scripted::new(vec![Reply::Whole(200, format!("{first_chunk}\n"))]);

    let output = solder(&[server.address.to_string()], &["backup", "-"]).output().expect("it runs");

    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

#[test]
fn commands_that_read_a_snapshot_reject_standard_input() {
    for command in [
        &["restore", "-"][..],
        &["snapshot", "status", "-"],
        &["snapshot", "restore", "-"],
        &["export", "--backup", "-"],
    ] {
        let output = solder(&["127.0.0.1:9".to_owned()], command).output().expect("it runs");

        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains("standard input"), "{errors}");
    }
}

#[test]
fn maintenance_commands_print_json() {
    let board = Board::new();
    board.ok(&["put", "key", "value"]);
    let dir = tempfile::tempdir().expect("a directory");
    let [file, restored] =
        ["saved", "restored"].map(|name| dir.path().join(name).display().to_string());

    assert_eq!(json_of(&board, &["version"])["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(json_of(&board, &["compaction", "2"]), json!({ "revision": 2 }));
    assert_eq!(json_of(&board, &["defrag"])[0].get("error"), Some(&Value::Null));

    let saved = json_of(&board, &["backup", &file]);
    assert_eq!(saved["sizeBytes"], fs::metadata(&file).expect("the snapshot").len());

    let restore = json_of(&board, &["snapshot", "restore", &file, "--data-dir", &restored]);
    assert_eq!(restore, json!({ "dataDir": restored, "revision": 2 }));
    assert!(json_of(&board, &["defrag", "--data-dir", &restored])["afterBytes"].is_number());
}

#[test]
fn a_backup_without_a_leader_succeeds_with_a_warning() {
    let mut cluster = Cluster::with_voters(2);
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("saved").display().to_string();
    let endpoints = [cluster.address(0).to_string()];
    let warns = |file: &str| {
        let output = solder(&endpoints, &["backup", file]).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("local copy")
    };
    until("a backup with a leader has no warning", || !warns(&file));

    cluster.kill(1);
    until("the board has no leader", || cluster.status(0).is_some_and(|status| status.leader == 0));
    assert!(warns(&file));
    assert!(warns("-"));
}
