//! `solder user`, `solder role` and `solder auth`: permissions, passwords, and the advice in their
//! errors.

use std::fs;

use serde_json::json;
use tempfile::TempDir;
use test_support::http::{Connection, Request};
use test_support::{Cli, Server, assert_contains, golden};

use super::helpers::{EXIT_BAD_ARGUMENTS, EXIT_INTERRUPTED};
use super::inspect::line_containing;

/// etcd's error, which clients match.
const WRONG_PASSWORD: &str = "authentication failed, invalid user ID or password";

/// Cheap password hashes keep commands within their timeout on a busy machine.
fn start_without_users() -> Server {
    Server::new().args("--bcrypt-cost=4").started()
}

/// Starts a server with the keys `hall/lamp` and `attic/lamp`, and the users `root:r` and
/// `alice:a`. Alice may read and write `hall/`. Authentication is still off.
fn start_with_users() -> Server {
    let server = start_without_users();
    let cli = server.cli();
    cli.ok("user add root:r");
    cli.ok("user grant-role root root");
    cli.ok("role add hall");
    cli.ok("role grant-permission hall readwrite hall/ --prefix");
    cli.ok("user add alice:a");
    cli.ok("user grant-role alice hall");
    cli.ok("put hall/lamp on");
    cli.ok("put attic/lamp on");
    server
}

/// Like [`start_with_users`], with authentication on.
fn start_with_auth() -> Server {
    let server = start_with_users();
    server.cli().ok("auth enable");
    server
}

/// Runs commands with these credentials, given as `NAME:PASSWORD`.
fn login(server: &Server, credentials: &str) -> Cli {
    server.cli().env("SOLDER_USER", credentials)
}

#[test]
fn a_login_is_required_while_authentication_is_on() {
    let server = start_with_users();
    let cli = server.cli();

    let enable = cli.run("auth enable");
    assert!(enable.is_success(), "{enable:?}");
    assert_eq!(enable.stdout, "Authentication Enabled\n");
    golden::assert_message("advice", &enable.stderr);

    golden::assert_message("no login", &cli.fails("get hall/lamp"));
    assert_contains(&cli.fails("--user alice:wrong get hall/lamp"), WRONG_PASSWORD);
    assert_eq!(cli.ok("--user alice:a get hall/lamp"), "hall/lamp\non\n");
    assert_eq!(cli.ok("--user=alice --password=a put hall/lamp off"), "OK\n");

    assert_eq!(cli.ok("--user root:r auth disable"), "Authentication Disabled\n");
    assert_eq!(cli.ok("get attic/lamp"), "attic/lamp\non\n");
}

#[test]
#[ignore = "slow"]
fn a_denied_request_names_the_missing_permission() {
    let server = start_with_auth();
    let alice = login(&server, "alice:a");

    for command in [
        "get attic/lamp",
        "put attic/lamp off",
        "get attic/ --prefix",
        "get '' --prefix",
        // This is the range of keys from `attic` to `hall`.
        "get attic hall",
        "user list",
    ] {
        golden::assert_message(command, &alice.fails(command));
    }
    assert_eq!(login(&server, "root:r").ok("user list"), "alice\nroot\n");
}

#[test]
#[ignore = "slow"]
fn a_denied_lease_revocation_does_not_reveal_the_keys() {
    let server = start_with_auth();
    let root = login(&server, "root:r");
    let lease = root.json("lease grant 1000")["ID"].as_i64().unwrap();
    root.ok(format!("put attic/hidden 1 --lease {lease:x}"));

    let stderr = login(&server, "alice:a").fails(format!("lease revoke {lease:x}"));

    golden::assert_message("error", &stderr);
    assert!(!stderr.contains("hidden"), "{stderr}");
}

/// Alice cannot read all keys that `solder status` checks, so her status is marked as partial.
#[test]
#[ignore = "slow"]
fn status_reports_that_permissions_may_hide_problems() {
    let server = start_with_auth();
    let alice = login(&server, "alice:a");
    let root = login(&server, "root:r");

    assert_eq!(alice.json("status")["isPartial"], true);
    assert_eq!(root.json("status")["isPartial"], false);

    let status_for_alice = alice.ok("status");
    let note = line_containing(&status_for_alice, "checked");
    golden::assert_message("note", note);
    assert!(!root.ok("status").contains(note));
}

/// These commands must not confuse the logged-in user with the user that they change.
#[test]
#[ignore = "slow"]
fn root_revokes_and_grants_the_roles_of_another_user() {
    let server = start_with_auth();
    let cli = server.cli();
    let alice = login(&server, "alice:a");

    golden::assert_message("revoked", &cli.ok("--user root:r user revoke-role alice hall"));
    assert_eq!(alice.error_code("get hall/lamp"), "permission-denied");

    golden::assert_message("granted", &cli.ok("--user root:r user grant-role alice hall"));
    assert_eq!(alice.ok("get hall/lamp"), "hall/lamp\non\n");

    // The credentials can also come from one environment variable, or from two.
    login(&server, "root:r").ok("user grant-role alice hall");
    login(&server, "root").env("SOLDER_PASSWORD", "r").ok("user grant-role alice hall");
}

#[test]
#[ignore = "slow"]
fn passwd_reads_a_windows_text_file_from_standard_input() {
    let server = start_with_auth();

    let stdout = login(&server, "root:r").stdin("\u{feff}new\r\n").ok("user passwd alice");

    assert_eq!(stdout, "Password updated\n");
    assert_contains(&login(&server, "alice:a").fails("get hall/lamp"), WRONG_PASSWORD);
    assert_eq!(login(&server, "alice:new").ok("get hall/lamp"), "hall/lamp\non\n");
}

/// The command proves that it can write the server's data directory. It stores a random token in
/// the file `console` there, and sends the token with its request.
#[test]
#[ignore = "slow"]
fn write_access_to_the_data_directory_can_reset_the_root_password() {
    const LOG_MARKER: &str = "root user's password was changed";
    let server = start_with_auth();
    let cli = server.cli().stdin("new\n");

    let other_dir = TempDir::new().unwrap();
    let in_other_dir = cli.clone().env("SOLDER_DATA_DIR", other_dir.path());
    assert_eq!(in_other_dir.error_code("user passwd root"), "login-required");

    cli.env("SOLDER_DATA_DIR", server.data_dir()).ok("user passwd root");

    assert!(!server.data_dir().join("console").exists());
    assert_contains(&login(&server, "root:r").fails("user list"), WRONG_PASSWORD);
    assert_eq!(login(&server, "root:new").ok("user list"), "alice\nroot\n");
    server.wait_for_log(LOG_MARKER);
}

#[test]
fn the_root_password_can_be_reset_after_an_empty_change() {
    let server = start_with_users();
    server.client().call("/v3/auth/user/changepw", &json!({"name": "root"})).unwrap();
    server.cli().ok("auth enable");
    assert_contains(&login(&server, "root:").fails("user list"), WRONG_PASSWORD);

    server.cli().stdin("new\n").env("SOLDER_DATA_DIR", server.data_dir()).ok("user passwd root");

    assert_eq!(login(&server, "root:new").ok("user list"), "alice\nroot\n");
}

#[test]
fn reports_that_a_user_without_a_password_did_not_get_one() {
    let server = start_with_auth();
    let root = login(&server, "root:r");
    root.ok("user add sensor --no-password");

    golden::assert_message("error", &root.stdin("new\n").fails("user passwd sensor"));
}

#[test]
fn write_access_to_the_data_directory_can_take_the_upgrade_lock() {
    let server = start_with_auth();
    let holders = || login(&server, "root:r").ok("get --prefix --keys-only solder/upgrade/");

    let other_dir = TempDir::new().unwrap();
    server.cli().env("SOLDER_DATA_DIR", other_dir.path()).fails("upgrade-lock");
    assert_eq!(holders(), "");

    let cli = server.cli().env("SOLDER_DATA_DIR", server.data_dir());
    let lease = cli.ok("upgrade-lock");
    login(&server, "root:r").fails("lock --wait 100ms solder/upgrade true");

    cli.ok(["upgrade-lock", "--release", lease.trim()]);
    login(&server, "root:r").ok("lock solder/upgrade true");
}

/// A token in the data directory's file `console` gives no access to keys.
#[test]
#[ignore = "slow"]
fn the_console_token_does_not_authorize_other_requests() {
    let server = start_with_auth();
    let token = "0".repeat(32);
    fs::write(server.data_dir().join("console"), &token).unwrap();

    let headers = [("Authorization".to_owned(), format!("Console {token}"))];
    let request = Request { headers: &headers, ..Request::get("/kv/hall/lamp") };
    let response = Connection::open(server.address()).unwrap().call(&request).unwrap();

    assert_eq!(response.status, 401);
}

/// An empty password usually comes from a script whose variable or file is empty by mistake.
#[test]
#[ignore = "slow"]
fn rejects_an_empty_password() {
    let server = start_with_users();
    let cli = server.cli();

    for command in [
        "user passwd alice",
        "user add bob",
        "user add bob --new-user-password ''",
        "user add bob:",
    ] {
        let output = cli.run(command);
        assert_eq!(output.code, Some(EXIT_BAD_ARGUMENTS), "{output:?}");
        assert_eq!(output.stdout, "");
        golden::assert_message("error", &output.stderr);
    }

    for input in ["\n", "\r\n", "\0\n"] {
        let command = "user passwd alice --interactive=false";
        let error = cli.clone().stdin(input).fails_with(EXIT_BAD_ARGUMENTS, command);
        golden::assert_message("error", &error);
    }

    // Bob was not added, and Alice keeps her password.
    assert_eq!(cli.ok("user list"), "alice\nroot\n");
    cli.ok("auth enable");
    assert_eq!(login(&server, "alice:a").ok("get hall/lamp"), "hall/lamp\non\n");
}

#[test]
#[ignore = "slow"]
fn warns_about_a_permission_that_looks_like_a_wildcard_or_a_directory() {
    let server = start_with_users();
    let grant_and_get_warning = |keys: &str| {
        let output = server.cli().run(format!("role grant-permission hall read {keys}"));
        assert!(output.is_success(), "{output:?}");
        assert_eq!(output.stdout, "Role hall updated\n");
        output.stderr
    };

    for suspicious in ["attic/*", "attic/* --prefix", "attic/"] {
        golden::assert_message(suspicious, &grant_and_get_warning(suspicious));
    }
    for ordinary in ["attic/ --prefix", "attic/lamp", "attic/ attic0"] {
        assert_eq!(grant_and_get_warning(ordinary), "", "{ordinary}");
    }
}

#[test]
fn warns_about_a_colon_in_a_user_name() {
    let server = start_without_users();

    // With a separate password, the colon is part of the name.
    let output = server.cli().run("user add alice:a --new-user-password a");
    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout, "User alice:a created\n");
    golden::assert_message("warning", &output.stderr);

    // Otherwise, it separates the name from the password.
    let output = server.cli().run("user add alice:a");
    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout, "User alice created\n");
    assert_eq!(output.stderr, "");
}

#[test]
fn auth_enable_names_the_missing_step() {
    let server = start_without_users();
    let cli = server.cli();

    golden::assert_message("no root user", &cli.fails("auth enable"));

    cli.ok("user add root:r");
    golden::assert_message("no root role", &cli.fails("auth enable"));
}

#[test]
#[ignore = "slow"]
fn errors_about_users_and_roles_suggest_a_fix() {
    let server = start_with_users();
    let cli = server.cli();

    for command in [
        "user add root:x",
        "user get alise",
        "user grant-role root hal",
        "user revoke-role root hall",
        "role revoke-permission hall hall/",
        "role grant-permission hall read b a",
    ] {
        golden::assert_message(command, &cli.fails(command));
    }

    let output = cli.run("role grant-permission hall rw hall/");
    assert_eq!(output.code, Some(EXIT_BAD_ARGUMENTS), "{output:?}");
    golden::assert_message("unknown permission type", &output.stderr);
}

#[test]
#[ignore = "slow"]
fn root_cannot_be_deleted_while_authentication_is_on() {
    let server = start_with_auth();

    golden::assert_message("error", &login(&server, "root:r").fails("user delete root"));
}

#[test]
#[ignore = "slow"]
fn a_watch_without_a_login_suggests_the_flag() {
    let server = start_with_auth();

    let output = server.cli().run("watch hall/lamp");

    assert_eq!(output.code, Some(EXIT_INTERRUPTED), "{output:?}");
    golden::assert_message("error", &output.stderr);
}
