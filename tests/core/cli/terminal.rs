//! What commands do differently on a terminal: progress lines, prompts, and escaped control
//! characters.

use std::io::{Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::termios::{LocalModes, tcgetattr};
use serde_json::json;
use tempfile::TempDir;
use test_support::cli::{Args, Output};
use test_support::golden::assert_message;
use test_support::process::open_terminal;
use test_support::{Process, Server, assert_contains};

use super::mock_server::{MockServer, Reply};

/// Makes standard input the controlling terminal of a command, so that it can open `/dev/tty`.
const WITH_CONTROLLING_TERMINAL: &str = "setsid --ctty --wait";

/// The escape sequence that erases the rest of the line.
const ERASE_LINE: &str = "\x1b[K";

/// Starts a mock server that sends a corrupt snapshot in three chunks of 3 kB. It holds back the
/// last chunk until `may_finish` is set.
fn server_with_corrupt_snapshot(may_finish: Arc<AtomicBool>) -> MockServer {
    let mut chunks = Vec::new();
    for remaining_bytes in ["6000", "3000", "0"] {
        // 4000 characters of base64 are 3000 bytes.
        let result = json!({ "remaining_bytes": remaining_bytes, "blob": "A".repeat(4000) });
        chunks.push(format!("{}\n", json!({ "result": result })));
    }
    MockServer::with_replies(vec![Reply::GatedStream { chunks, may_finish }])
}

/// Runs a command on its own terminal, and types `input`. The output includes standard error.
fn run_on_terminal(server: &Server, args: impl Args, input: &str) -> Output {
    let mut process = server.cli().wrapper(WITH_CONTROLLING_TERMINAL).spawn_on_terminal(args);
    process.write(input);
    process.wait()
}

#[test]
fn a_snapshot_shows_its_progress_on_a_terminal() {
    let may_finish = Arc::new(AtomicBool::new(false));
    let server = server_with_corrupt_snapshot(may_finish.clone());
    let dir = TempDir::new().unwrap();

    let save = server.cli().current_dir(&dir).spawn_on_terminal("snapshot save snapshot");
    save.wait_for_stdout(|output| output.contains("6.0 kB"));
    may_finish.store(true, Ordering::SeqCst);
    let output = save.wait();

    // Each update returns to the start of the line. The error erases the last update.
    assert_eq!(output.code, Some(1), "{output:?}");
    let updates: Vec<&str> = output.stdout.split('\r').collect();
    let progress = format!("snapshot: 6.0 kB of 9.0 kB {ERASE_LINE}");
    assert!(updates.contains(&progress.as_str()), "{updates:?}");
    let error = updates.last().unwrap().strip_prefix(ERASE_LINE).unwrap();
    assert_message("error", error);
}

#[test]
fn a_snapshot_shows_no_progress_in_a_pipe() {
    let server = server_with_corrupt_snapshot(Arc::new(AtomicBool::new(true)));
    let dir = TempDir::new().unwrap();

    let stderr = server.cli().current_dir(&dir).fails("snapshot save snapshot");

    assert_message("all of standard error", &stderr);
}

/// A program types the password as soon as it sees the prompt. If the command switched off the echo
/// only after the prompt, the password would be shown or lost.
#[test]
fn echo_is_off_when_the_password_prompt_appears() {
    let server = Server::new().started();
    let cli = server.cli().wrapper(WITH_CONTROLLING_TERMINAL);

    // The wrong order would be a race, so try several times.
    for _ in 0..5 {
        let (mut terminal, program_end) = open_terminal();
        let mut command = cli.command("--user alice get k");
        command.stdin(program_end);
        let get = Process::spawn(command);

        let mut prompt = [0; 10];
        terminal.read_exact(&mut prompt).unwrap();
        assert_eq!(&prompt, b"Password: ");
        assert!(!tcgetattr(&terminal).unwrap().local_modes.contains(LocalModes::ECHO));

        terminal.write_all(b"secret\n").unwrap();
        // Authentication is off, so any password works.
        assert!(get.wait().is_success());
    }
}

/// Otherwise, any client could store a value that clears the screen of another user.
#[test]
fn control_characters_are_escaped_only_on_a_terminal() {
    let server = Server::new().started();
    server.cli().ok(["put", "k\x1b[31m", "a\x1b[2Jb"]);

    assert_eq!(server.cli().ok("get k --prefix"), "k\x1b[31m\na\x1b[2Jb\n");

    let get = run_on_terminal(&server, "get k --prefix", "");
    assert_eq!(get.stdout, "k\\x1b[31m\na\\x1b[2Jb\n");

    // This error repeats the argument.
    let remove = run_on_terminal(&server, ["member", "remove", "none\x1b[2J"], "");
    assert_contains(&remove.stdout, "Error: ");
    assert!(!remove.stdout.contains('\x1b'), "{remove:?}");
}

#[test]
fn deleting_all_keys_needs_confirmation_on_a_terminal() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put a 1");
    cli.ok("put b 1");

    // The default response is no.
    let mut declined =
        server.cli().wrapper(WITH_CONTROLLING_TERMINAL).spawn_on_terminal("del '' --prefix");
    declined.wait_for_stdout(|output| output.ends_with("[y/N] "));
    declined.write("\n");
    assert_message("declined", &declined.wait().stdout);
    assert_eq!(cli.ok("get '' --prefix --keys-only"), "a\n\nb\n\n");

    // Deleting only some keys needs no confirmation.
    assert_eq!(run_on_terminal(&server, "del a --prefix", "").stdout, "1\n");

    let confirmed = run_on_terminal(&server, "del '' --from-key", "y\n");
    assert_contains(&confirmed.stdout, "[y/N] ");
    assert!(confirmed.stdout.ends_with("1\n"), "{confirmed:?}");
    assert_eq!(cli.ok("get '' --prefix --keys-only"), "");
}

#[test]
fn deleting_all_keys_needs_no_confirmation_in_a_script() {
    let server = Server::new().started();
    server.cli().ok("put k v");

    assert_eq!(server.cli().ok("del '' --prefix"), "1\n");
}
