//! With JSON output, a failed command prints its error as JSON, with a code that scripts can match.
//! These tests check the codes and exit statuses, and the cases in which errors stay text.
//!
//! `json_cli` sets `SOLDER_WRITE_OUT=json`, which has the effect of the flag `-w json`. Nothing
//! listens at its default endpoint. `validated_error_code` checks that standard error is exactly
//! one well-formed JSON error, and returns its code.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;

use tempfile::TempDir;
use test_support::cli::Output;
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server};

use super::{json_cli, validated_error_code};

#[track_caller]
fn assert_json_error(output: &Output, code: &str, status: i32) {
    assert_eq!(validated_error_code(output).as_deref(), Ok(code), "{output:?}");
    assert_eq!(output.code, Some(status), "{output:?}");
}

#[track_caller]
fn assert_text_error(output: &Output) {
    assert!(!output.is_success() && output.stderr.starts_with("Error: "), "{output:?}");
}

#[test]
fn codes_tell_failures_apart() {
    let server = Server::new().started();
    let cli = json_cli().endpoint(server.address());
    cli.ok("put k 1");
    cli.ok("put k 2");
    // The puts are revisions 2 and 3, so this makes revision 2 unavailable.
    cli.ok("compaction 3");
    cli.ok("role add reader");

    // The statuses follow etcdctl: 1 is a general error, 2 a bad connection, 3 invalid input, 5 an
    // interruption, and 128 bad arguments. The argument parser also exits with 2, and `lock` passes
    // on the status of its command.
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
        // Authentication needs a user called root.
        ("auth enable", "rejected", 1),
        ("queue take jobs --wait 10ms", "timeout", 1),
        ("lock door -- sh -c 'exit 7'", "command-failed", 7),
        ("watch k --rev 3 -- false", "command-failed", 1),
    ] {
        assert_json_error(&cli.run(line), code, status);
    }
}

#[test]
fn a_missing_login_differs_from_a_missing_permission() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    let cli = json_cli().endpoint(server.address());
    cli.ok("user add root:a");
    cli.ok("user grant-role root root");
    cli.ok("user add ann:b");
    cli.ok("auth enable");

    assert_json_error(&cli.run("get k"), "login-required", 1);
    assert_json_error(&cli.run("get k --user ann:wrong"), "login-required", 1);
    assert_json_error(&cli.run("get k --user ann:b"), "permission-denied", 1);
    assert_json_error(&cli.run("watch k --user ann:b"), "permission-denied", 5);
}

#[test]
fn only_a_write_that_times_out_has_an_unknown_outcome() {
    let server = Server::new().started();
    let cli = json_cli().endpoint(server.address());
    // A paused server accepts connections but never responds. It may still apply the put later.
    server.pause();

    assert_json_error(&cli.run("get k --command-timeout 100ms"), "timeout", 1);
    assert_json_error(&cli.run("put k v --command-timeout 100ms"), "outcome-unknown", 1);
}

#[test]
fn a_lost_quorum_has_its_own_code() {
    let mut cluster = Cluster::with_voters(2);
    let cli = json_cli().endpoint(cluster.address(0));
    cluster.kill(1);
    cluster.server(0).wait_for_condition("no-quorum");

    assert_json_error(&cli.run("get k --command-timeout 1s"), "no-quorum", 1);
    assert_json_error(&cli.run("put k v --command-timeout 1s"), "no-quorum", 1);
}

#[test]
fn the_flag_overrides_the_variable_even_if_the_command_line_is_invalid() {
    let table_cli = json_cli().env("SOLDER_WRITE_OUT", "table");

    for flag in ["-w json", "-wjson", "-w=JSON", "--write-out json", "--write-out=json"] {
        assert_json_error(&table_cli.run(format!("{flag} get --wrong")), "usage", 2);
        assert_json_error(&table_cli.run(format!("get --wrong {flag}")), "usage", 2);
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

    assert_eq!(validated_error_code(&output).as_deref(), Ok("usage"));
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
    assert_json_error(&output, "limit-reached", 1);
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
