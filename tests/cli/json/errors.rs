//! The codes of errors, and the cases in which errors stay text.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::program;
use test_support::server::free_address;
use test_support::wait::until;

use super::{error_code, solder};
use crate::cli::board::Board;
use crate::cli::running::Running;

#[track_caller]
fn assert_fails(command: &mut Command, code: &str, status: i32) {
    let output = command.output().unwrap();
    assert_eq!(error_code(&output).as_deref(), Ok(code), "{command:?}: {output:?}");
    assert_eq!(output.status.code(), Some(status), "{command:?}");
}

#[track_caller]
fn assert_fails_in_text(command: &mut Command) {
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.starts_with("Error: "), "{command:?}: {stderr}");
}

fn solder_at(endpoint: impl ToString, line: &str) -> Command {
    let mut command = solder(line);
    command.env("SOLDER_ENDPOINTS", endpoint.to_string());
    command
}

#[test]
fn codes_tell_failures_apart() {
    let board = Board::new();
    for line in ["put k 1", "put k 2", "compaction 3", "role add reader"] {
        board.ok(&super::words(line));
    }

    for (line, code, status) in [
        ("", "usage", 2),
        ("member", "usage", 2),
        ("no-such-command", "usage", 2),
        ("get", "usage", 128),
        ("render @/no/such/file", "usage", 128),
        ("txn", "invalid-input", 3),
        ("check-config --election-timeout soon", "invalid-config", 1),
        ("wal dump /no/such/directory", "not-found", 1),
        ("lease revoke 1", "not-found", 1),
        ("lease keep-alive 1 --once", "not-found", 2),
        ("member remove nobody", "not-found", 128),
        ("user get nobody", "not-found", 1),
        ("role add reader", "already-exists", 1),
        ("put k 3 --if-absent", "condition-failed", 1),
        ("get k --rev 2", "out-of-range", 1),
        ("watch k --rev 2", "out-of-range", 5),
        ("auth enable", "rejected", 1),
        ("queue take jobs --wait 10ms", "timeout", 1),
        ("lock door -- sh -c 'exit 7'", "command-failed", 7),
        ("watch k --rev 3 -- false", "command-failed", 1),
    ] {
        assert_fails(&mut solder_at(board.0.address(), line), code, status);
    }
}

#[test]
fn a_missing_login_differs_from_a_missing_permission() {
    let board = Board::new();
    for line in ["user add root:a", "user grant-role root root", "user add ann:b", "auth enable"] {
        board.ok(&super::words(line));
    }

    for (line, code, status) in [
        ("get k", "login-required", 1),
        ("get k --user ann:wrong", "login-required", 1),
        ("get k --user ann:b", "permission-denied", 1),
        ("watch k --user ann:b", "permission-denied", 5),
    ] {
        assert_fails(&mut solder_at(board.0.address(), line), code, status);
    }
}

#[test]
fn only_a_write_that_times_out_has_an_unknown_outcome() {
    let board = Board::new();
    board.0.signal(Signal::STOP);

    for (line, code) in [("get k", "timeout"), ("put k v", "outcome-unknown")] {
        let mut command = solder_at(board.0.address(), line);
        assert_fails(command.args(["--command-timeout", "100ms"]), code, 1);
    }
}

#[test]
fn a_lost_quorum_has_its_own_code() {
    let mut cluster = Cluster::with_voters(2);
    cluster.kill(1);
    cluster.server(0).wait_for_condition("no-quorum");

    for line in ["get k", "put k v"] {
        let mut command = solder_at(cluster.address(0), line);
        assert_fails(command.args(["--command-timeout", "1s"]), "no-quorum", 1);
    }
}

#[test]
fn the_flag_overrides_the_variable_even_if_the_command_line_is_wrong() {
    for flag in ["-w json", "-wjson", "-w=JSON", "--write-out json", "--write-out=json"] {
        for line in [format!("{flag} get --wrong"), format!("get --wrong {flag}")] {
            assert_fails(solder(&line).env("SOLDER_WRITE_OUT", "table"), "usage", 2);
        }
    }

    assert_fails_in_text(&mut solder("get --wrong -w simple"));
    assert_fails_in_text(solder("lock --wrong -- jq -w json").env_remove("SOLDER_WRITE_OUT"));
}

#[test]
fn a_json_error_hides_secrets() {
    let secret = "0f".repeat(16);
    let output = solder(&format!("status https://a:2380/join/89ab#{secret}")).output().unwrap();

    assert_eq!(error_code(&output).as_deref(), Ok("usage"));
    assert!(!String::from_utf8_lossy(&output.stderr).contains(&secret), "{output:?}");
}

#[test]
fn a_result_that_cannot_be_written_is_a_json_error() {
    let full = File::options().write(true).open("/dev/full").unwrap();
    assert_fails(solder("check-config").stdout(full), "limit-reached", 1);
}

#[test]
fn etcdctl_keeps_its_text() {
    let dir = TempDir::new().unwrap();
    let etcdctl = dir.path().join("etcdctl");
    symlink(env!("CARGO_BIN_EXE_solder"), &etcdctl).unwrap();

    for argument in ["--wrong", "k"] {
        let mut command = program::command(&etcdctl);
        command.args(["get", argument, "-w", "json", "--endpoints", &free_address().to_string()]);
        assert_fails_in_text(command.env("SOLDER_WRITE_OUT", "json"));
    }
}

#[test]
fn the_variable_does_not_affect_the_server() {
    assert_fails_in_text(&mut solder("serve --election-timeout soon"));

    for value in [&b"json"[..], b"", b"yaml", b"\xff"] {
        let dir = TempDir::new().unwrap();
        let address = free_address();
        let mut command = solder(&format!(
            "serve --listen-client-urls http://{address} --advertise-client-urls http://{address} \
             --listen-peer-urls http://127.0.0.1:0 --dns off --no-mdns --data-dir data"
        ));
        command.env("SOLDER_WRITE_OUT", OsStr::from_bytes(value)).current_dir(dir.path());

        let server = Running::start(&mut command);
        until("it serves", || solder_at(address, "get k").output().unwrap().status.success());
        let log = server.errors();
        assert!(!log.contains("SOLDER_WRITE_OUT") && !log.starts_with('{'), "{log}");
    }
}
