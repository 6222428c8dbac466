//! With JSON output, a failed command prints its error as JSON, with a code that scripts can match.
//! These tests check the codes and exit statuses, and the cases in which errors stay text.
//!
//! `json_cli` sets `SOLDER_WRITE_OUT=json`, and nothing listens at its default endpoint.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt as _;

use tempfile::TempDir;
use test_support::cli::Output;
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server};

use super::{json_cli, json_error_code};
use crate::cli::helpers::{EXIT_BAD_ARGUMENTS, EXIT_ERROR, EXIT_INTERRUPTED, EXIT_PARSE_ERROR};

// Two more exit statuses of etcdctl.
const EXIT_BAD_CONNECTION: i32 = 2;
const EXIT_INVALID_INPUT: i32 = 3;

#[track_caller]
fn assert_json_error(output: &Output, code: &str, status: i32) {
    assert_eq!(json_error_code(output).as_deref(), Ok(code), "{output:?}");
    assert_eq!(output.code, Some(status), "{output:?}");
}

#[track_caller]
fn assert_text_error(output: &Output) {
    assert!(!output.is_success() && output.stderr.starts_with("Error: "), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn codes_tell_failures_apart() {
    let server = Server::new().started();
    let cli = json_cli().endpoint(server.address());
    cli.ok("put k 1");
    cli.ok("put k 2");
    // The puts are revisions 2 and 3, so this makes revision 2 unavailable.
    cli.ok("compaction 3");
    cli.ok("role add reader");

    for (line, code, status) in [
        ("", "usage", EXIT_PARSE_ERROR),
        ("member", "usage", EXIT_PARSE_ERROR),
        ("no-such-command", "usage", EXIT_PARSE_ERROR),
        ("get", "usage", EXIT_BAD_ARGUMENTS),
        ("render @/no/such/file", "usage", EXIT_BAD_ARGUMENTS),
        ("txn", "invalid-input", EXIT_INVALID_INPUT),
        ("check-config --election-timeout soon", "invalid-config", EXIT_ERROR),
        ("wal dump /no/such/directory", "not-found", EXIT_ERROR),
        ("lease revoke 1", "not-found", EXIT_ERROR),
        ("lease keep-alive 1 --once", "not-found", EXIT_BAD_CONNECTION),
        ("member remove nobody", "not-found", EXIT_BAD_ARGUMENTS),
        ("user get nobody", "not-found", EXIT_ERROR),
        ("role add reader", "already-exists", EXIT_ERROR),
        ("put k 3 --if-absent", "condition-failed", EXIT_ERROR),
        ("get k --rev 2", "out-of-range", EXIT_ERROR),
        ("watch k --rev 2", "out-of-range", EXIT_INTERRUPTED),
        // Authentication needs a user called root.
        ("auth enable", "rejected", EXIT_ERROR),
        ("queue take jobs --wait 10ms", "timeout", EXIT_ERROR),
        ("lock door -- sh -c 'exit 7'", "command-failed", 7),
        ("watch k --rev 3 -- false", "command-failed", EXIT_ERROR),
    ] {
        assert_json_error(&cli.run(line), code, status);
    }
}

#[test]
#[ignore = "slow"]
fn a_missing_login_differs_from_a_missing_permission() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    let cli = json_cli().endpoint(server.address());
    cli.ok("user add root:a");
    cli.ok("user grant-role root root");
    cli.ok("user add ann:b");
    cli.ok("auth enable");

    assert_json_error(&cli.run("get k"), "login-required", EXIT_ERROR);
    assert_json_error(&cli.run("get k --user ann:wrong"), "login-required", EXIT_ERROR);
    assert_json_error(&cli.run("get k --user ann:b"), "permission-denied", EXIT_ERROR);
    assert_json_error(&cli.run("watch k --user ann:b"), "permission-denied", EXIT_INTERRUPTED);
}

#[test]
fn only_a_write_that_times_out_has_an_unknown_outcome() {
    let server = Server::new().started();
    let cli = json_cli().endpoint(server.address());
    // A paused server accepts connections but never responds. It may still apply the put later.
    server.pause();

    assert_json_error(&cli.run("get k --command-timeout 100ms"), "timeout", EXIT_ERROR);
    assert_json_error(&cli.run("put k v --command-timeout 100ms"), "outcome-unknown", EXIT_ERROR);
}

#[test]
fn only_a_write_that_times_out_says_that_it_may_still_apply() {
    let server = Server::new().started();
    fs::write(server.dir().join("read"), "\nget k\n\n\n").unwrap();
    fs::write(server.dir().join("write"), "\nput k v\n\n\n").unwrap();
    server.pause();

    for (line, is_write) in [
        ("put k v", true),
        ("put k v -w json", true),
        ("del k", true),
        ("txn write", true),
        ("lease grant 60", true),
        ("get k", false),
        ("txn read", false),
    ] {
        let cli = server.cli().current_dir(server.dir());
        let output = cli.run(format!("{line} --command-timeout 100ms"));
        assert!(output.stderr.contains("deadline exceeded"), "{output:?}");
        assert_eq!(output.stderr.contains("may still take effect"), is_write, "{output:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_lost_quorum_has_its_own_code() {
    let mut cluster = Cluster::with_voters(2);
    let cli = json_cli().endpoint(cluster.address(0));
    cluster.kill(1);
    cluster.server(0).wait_for_condition("no-quorum");

    for (line, is_write) in [("get k", false), ("put k v", true)] {
        let output = cli.run(format!("{line} --command-timeout 1s"));
        assert_json_error(&output, "no-quorum", EXIT_ERROR);
        assert_eq!(output.stderr.contains("may still take effect"), is_write, "{output:?}");
    }
}

#[test]
fn the_flag_overrides_the_variable_even_if_the_command_line_is_invalid() {
    let table_cli = json_cli().env("SOLDER_WRITE_OUT", "table");

    for flag in ["-w json", "-wjson", "-w=JSON", "--write-out json", "--write-out=json"] {
        assert_json_error(&table_cli.run(format!("{flag} get --wrong")), "usage", EXIT_PARSE_ERROR);
        assert_json_error(&table_cli.run(format!("get --wrong {flag}")), "usage", EXIT_PARSE_ERROR);
    }
    assert_text_error(&json_cli().run("get --wrong -w simple"));
}

#[test]
fn a_flag_of_a_child_command_does_not_select_json() {
    let cli = json_cli().env_remove("SOLDER_WRITE_OUT");

    assert_text_error(&cli.run("lock --wrong -- jq -w json"));
}

#[test]
fn a_json_error_hides_secrets() {
    let secret = "0f".repeat(16);
    let invite_url = format!("https://{}/join/89ab#{secret}", free_address());

    // `status` takes no argument, so the error quotes the URL.
    let output = json_cli().run(["status", &invite_url]);

    assert_eq!(json_error_code(&output).as_deref(), Ok("usage"));
    assert!(!output.stderr.contains(&secret), "{output:?}");
}

#[test]
fn a_result_that_cannot_be_written_is_a_json_error() {
    let full_disk = File::options().write(true).open("/dev/full").unwrap();

    let result = json_cli().command("check-config").stdout(full_disk).output().unwrap();

    let output = Output {
        command_line: "check-config >/dev/full".to_owned(),
        code: result.status.code(),
        stdout: String::new(),
        stderr: String::from_utf8(result.stderr).unwrap(),
    };
    // A full disk has this code.
    assert_json_error(&output, "limit-reached", EXIT_ERROR);
}

/// Solder imitates etcdctl when it is invoked by that name.
#[test]
fn etcdctl_keeps_its_text_errors() {
    let dir = TempDir::new().unwrap();
    let etcdctl = json_cli().invoked_as(&dir.path().join("etcdctl"));
    let flags = format!("-w json --endpoints {}", free_address());

    assert_text_error(&etcdctl.run(format!("get --wrong {flags}")));
    assert_text_error(&etcdctl.run(format!("get k {flags}")));
}

/// A user may export the variable in a shell profile, and then start a server from that shell.
#[test]
#[ignore = "slow"]
fn the_variable_does_not_affect_the_server() {
    assert_text_error(&json_cli().run("serve --election-timeout soon"));

    for value in [&b"json"[..], b"", b"yaml", b"\xff"] {
        let dir = TempDir::new().unwrap();
        let address = free_address();
        // `Server` cannot set a variable that is not UTF-8.
        let cli = Cli::new().env("SOLDER_WRITE_OUT", OsStr::from_bytes(value)).current_dir(&dir);

        let server = cli.spawn(format!(
            "serve --listen-client-urls http://{address} --advertise-client-urls http://{address} \
             --listen-peer-urls http://127.0.0.1:0 --dns off --no-mdns --data-dir data"
        ));
        Cli::new().endpoint(address).retry("get k");

        let log = server.stderr();
        assert!(!log.contains("SOLDER_WRITE_OUT") && !log.starts_with('{'), "{log}");
    }
}

#[test]
#[ignore = "slow"]
fn every_command_reports_an_unknown_flag_in_json() {
    for command in solder_cli::checks::leaf_commands(&crate::program::SOLDER) {
        let output = json_cli().run(format!("{command} --no-such-flag"));
        assert_eq!(json_error_code(&output).as_deref(), Ok("usage"), "{command}");
    }
}

#[test]
fn streams_and_locks_report_an_unreachable_server_in_json() {
    for line in ["watch k", "lock door", "elect chair me", "lease keep-alive 1"] {
        let output = json_cli().run(line);
        assert_eq!(json_error_code(&output).as_deref(), Ok("unreachable"), "{line}");
    }
}
