//! Output that appears only on a terminal.

use std::io::{Read as _, Write as _};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rustix::termios::{LocalModes, tcgetattr};
use test_support::program;

use super::board::Board;
use super::moves::solder;
use super::pty::terminal;
use super::scripted::{Reply, Scripted};

/// A snapshot with a wrong checksum. Its last piece arrives once `may_finish` is set.
fn slow_snapshot(may_finish: Arc<AtomicBool>) -> Scripted {
    let piece = |left: u64| {
        let blob = "A".repeat(4000);
        format!("{{\"result\":{{\"remaining_bytes\":\"{left}\",\"blob\":\"{blob}\"}}}}\n")
    };
    Scripted::new(vec![Reply::Gated(vec![piece(6000), piece(3000), piece(0)], may_finish)])
}

fn save(errors: impl Into<Stdio>, may_finish: Arc<AtomicBool>) -> Output {
    let scratch = tempfile::tempdir().expect("a directory");
    let file = scratch.path().join("snapshot");
    let server = slow_snapshot(may_finish);
    let arguments = ["snapshot", "save", file.to_str().expect("text")];
    let mut command = solder(&[server.address.to_string()], &arguments);
    command.stderr(errors).output().expect("it runs")
}

#[test]
fn the_progress_of_a_snapshot_appears_on_a_terminal() {
    let (mut ours, theirs) = terminal();
    let may_finish = Arc::new(AtomicBool::new(false));
    let gate = may_finish.clone();
    let saving = thread::spawn(move || save(theirs, gate));
    let mut told = Vec::new();
    // Reading from a terminal that no process has open is an error.
    let mut piece = [0; 4096];
    while let Ok(read @ 1..) = ours.read(&mut piece) {
        told.extend_from_slice(&piece[..read]);
        may_finish.store(String::from_utf8_lossy(&told).contains("6.0 kB"), Ordering::SeqCst);
    }
    assert_eq!(saving.join().expect("no panic").status.code(), Some(1));
    let told = String::from_utf8(told).expect("text");
    let lines: Vec<&str> = told.split('\r').collect();
    assert!(lines.contains(&"snapshot: 6.0 kB of 9.0 kB \x1b[K"), "{lines:?}");
    let error = lines.iter().find(|line| line.contains("Error: ")).expect("it failed");
    assert!(
        error.starts_with("\x1b[KError: the snapshot is corrupt"),
        "on a clean line: {lines:?}"
    );
}

#[test]
fn no_progress_appears_in_a_pipe() {
    let output = save(Stdio::piped(), Arc::new(AtomicBool::new(true)));
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(
        told.starts_with("Error: the snapshot is corrupt") && told.lines().count() == 1,
        "{told}"
    );
    assert_eq!(output.stdout, b"");
}

/// Programs type the password as soon as they see the prompt. It is neither shown nor lost.
#[test]
fn a_password_is_hidden_once_it_is_asked_for() {
    let board = Board::new();
    for _ in 0..5 {
        let (mut ours, theirs) = terminal();
        let solder = program::command(env!("CARGO_BIN_EXE_solder"));
        let mut command = Command::new("setsid");
        command.args(["--ctty", "--wait"]).arg(solder.get_program()).args(solder.get_args());
        command.args(["--user", "alice", "get", "k"]);
        command.env("SOLDER_ENDPOINTS", board.0.address().to_string());
        let mut child = command.stdin(theirs).stdout(Stdio::null()).spawn().expect("it starts");
        let prompt = &mut [0; 10];
        ours.read_exact(prompt).expect("a prompt");
        assert_eq!(prompt, b"Password: ");
        let modes = tcgetattr(&ours).expect("a terminal").local_modes;
        assert!(!modes.contains(LocalModes::ECHO));
        ours.write_all(b"secret\n").expect("a terminal");
        assert!(child.wait().expect("it ends").success());
    }
}

/// Runs a command with a terminal of its own, types `answers`, and returns what the terminal shows.
fn on_terminal(board: &Board, arguments: &[&str], answers: &str) -> String {
    let (mut ours, theirs) = terminal();
    let solder = program::command(env!("CARGO_BIN_EXE_solder"));
    let mut command = Command::new("setsid");
    command
        .args(["--ctty", "--wait"])
        .arg(solder.get_program())
        .args(solder.get_args())
        .args(arguments);
    command.env("SOLDER_ENDPOINTS", board.0.address().to_string());
    let again = || theirs.try_clone().expect("a second handle");
    let mut child =
        command.stdin(again()).stdout(again()).stderr(again()).spawn().expect("it starts");
    drop((command, theirs));
    ours.write_all(answers.as_bytes()).expect("a terminal");
    let mut shown = Vec::new();
    let mut piece = [0; 4096];
    while let Ok(read @ 1..) = ours.read(&mut piece) {
        shown.extend_from_slice(&piece[..read]);
    }
    child.wait().expect("it ends");
    String::from_utf8_lossy(&shown).replace("\r\n", "\n")
}

/// Any client can write what would clear the screen of another.
#[test]
fn control_characters_are_text_on_a_terminal_only() {
    let board = Board::new();
    board.ok(&["put", "k\x1b[31m", "a\x1b[2Jb"]);
    assert_eq!(board.ok(&["get", "k", "--prefix"]), "k\x1b[31m\na\x1b[2Jb\n");
    assert_eq!(on_terminal(&board, &["get", "k", "--prefix"], ""), "k\\x1b[31m\na\\x1b[2Jb\n");
    let shown = on_terminal(&board, &["member", "remove", "none\x1b[2J"], "");
    assert!(shown.contains("Error: ") && !shown.contains('\x1b'), "{shown}");
}

#[test]
fn deleting_everything_is_confirmed_on_a_terminal() {
    let board = Board::new();
    board.ok(&["put", "a", "1"]);
    board.ok(&["put", "b", "1"]);
    let shown = on_terminal(&board, &["del", "", "--prefix"], "\n");
    assert!(shown.contains("This deletes all 2 keys in the store. Continue? [y/N]"), "{shown}");
    assert!(shown.contains("Error: nothing was deleted"), "{shown}");
    assert_eq!(board.ok(&["get", "", "--prefix", "--keys-only"]), "a\n\nb\n\n");
    let shown = on_terminal(&board, &["del", "a", "--prefix"], "");
    assert_eq!(shown, "1\n", "that is not everything");
    assert!(on_terminal(&board, &["del", "", "--from-key"], "y\n").ends_with("[y/N] 1\n"));
    assert_eq!(board.ok(&["get", "", "--prefix", "--keys-only"]), "");
}
