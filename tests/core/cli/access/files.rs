//! `access new --token-file --ca-file`, which saves a program's credentials.

use std::fs;
use std::os::unix::fs::{lchown, symlink};

use tempfile::TempDir;
use test_support::files::permissions;
use test_support::{Cli, Server, assert_contains, require};

const CREATE: &str = "access new app --token-file token --ca-file ca.crt";

/// Returns a server, an empty directory, and a client that runs in that directory.
fn start() -> (Server, TempDir, Cli) {
    let server = Server::new().started();
    let dir = TempDir::new().unwrap();
    let cli = server.cli().current_dir(dir.path());
    (server, dir, cli)
}

fn read(dir: &TempDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).unwrap()
}

#[test]
fn writes_working_files_once() {
    let (server, dir, cli) = start();

    let created = cli.run(format!("{CREATE} -w json"));

    assert_eq!(created.json()["changed"], true);
    assert_eq!(permissions(&dir.path().join("token")), 0o600);
    let token = read(&dir, "token");
    let secret = token.trim().strip_prefix("app.").unwrap();
    assert!(!created.stdout.contains(secret) && !created.stderr.contains(secret));
    let program = cli.clone().endpoint(format!("https://{}", server.address()));
    program.ok(format!("put a 1 --cacert ca.crt --user app:{secret}"));

    assert_eq!(cli.json(CREATE)["changed"], false);

    let ca = read(&dir, "ca.crt");
    fs::remove_file(dir.path().join("ca.crt")).unwrap();
    assert_eq!(cli.json(CREATE)["changed"], true);
    assert_eq!(read(&dir, "ca.crt"), ca);
    assert_eq!(read(&dir, "token"), token);
}

#[test]
fn commands_accept_a_token_file_until_the_token_is_revoked() {
    let (server, dir, cli) = start();
    cli.ok("access new my.app --prefix app/ --token-file token --ca-file ca.crt");
    let token = read(&dir, "token");
    let https = format!("https://{}", server.address());
    let program = cli.clone().endpoint(https).env("SOLDER_CACERT", "ca.crt");

    program.ok(["put", "app/a", "1", "--user", token.trim()]);
    assert_contains(&program.fails(["login", token.trim()]), "SOLDER_USER");

    // An editor on Windows has saved the file.
    let program = program.env("SOLDER_USER", format!("\u{feff}{}\r\n", token.trim()));
    program.ok("put app/a 2");
    assert_eq!(program.error_code("put other 1"), "permission-denied");

    cli.ok("access revoke my.app");
    assert_contains(&program.fails("status"), "`solder login`");
    assert_eq!(program.error_code("status"), "login-required");
}

#[test]
fn creates_no_token_if_a_file_is_unusable() {
    let (_server, dir, cli) = start();
    fs::write(dir.path().join("other"), "another secret").unwrap();

    for (flags, problem) in [
        ("--token-file missing/token", "Create its directory"),
        ("--token-file token --ca-file missing/ca.crt", "Create its directory"),
        ("--token-file .", "not a regular file"),
        ("--token-file other", "already exists"),
        ("--ca-file other", "already exists"),
    ] {
        assert_contains(&cli.fails(format!("access new app {flags}")), problem);
    }
    assert_eq!(cli.error_code("access new app --token-file token --ca-file ./token"), "usage");

    assert_eq!(cli.ok("access list"), "");
    assert_eq!(read(&dir, "other"), "another secret");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn fails_if_the_file_lacks_the_secret_of_an_existing_token() {
    let (_server, dir, cli) = start();
    cli.ok("access new app");
    let stderr = cli.fails(CREATE);
    for advice in ["copy its file back", "solder access revoke app", "/etc/solder"] {
        assert_contains(&stderr, advice);
    }

    let wrong = format!("app.{}", "0f".repeat(16));
    fs::write(dir.path().join("token"), &wrong).unwrap();
    assert_contains(&cli.fails(CREATE), "solder access revoke app");

    assert_eq!(read(&dir, "token"), wrong);
    assert_contains(&cli.ok("access list"), "app");
}

#[test]
fn only_the_saved_token_remains_if_two_commands_write_one_file() {
    let (_server, dir, cli) = start();
    // The first invitation creates the CA.
    cli.ok("invite");

    let names = ["first", "second"];
    let commands = names.map(|name| cli.spawn(format!("access new {name} --token-file token")));
    let successes = commands.map(|command| command.wait().is_success());

    let tokens = cli.ok("access list");
    for (name, has_succeeded) in names.into_iter().zip(successes) {
        assert_eq!(read(&dir, "token").starts_with(name), has_succeeded);
        assert_eq!(tokens.contains(name), has_succeeded);
    }
}

#[test]
#[ignore = "needs root"]
fn root_does_not_write_through_another_users_link() {
    require::root("to change the owner of a link");
    let (_server, dir, cli) = start();
    let link = dir.path().join("token");
    fs::write(dir.path().join("private"), "").unwrap();
    symlink("private", &link).unwrap();
    lchown(&link, Some(1234), None).unwrap();

    assert_contains(&cli.fails(CREATE), "another user's file");
    assert_eq!(read(&dir, "private"), "");
}
