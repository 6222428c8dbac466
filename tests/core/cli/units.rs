//! What `auth enable` does to long-running commands: unit tokens, and the warning about commands
//! without a credential. `tests/system/units.sh` tests the packaged units with systemd.

use std::fs;

use solder_auth::{Scope, issue_unit_token};
use tempfile::TempDir;
use test_support::http::Connection;
use test_support::{Cli, Cluster, Process, Server, assert_contains, require, wait};

const UNIT: &str = "solder-render@site.service";

fn add_root(cli: &Cli) {
    cli.ok("user add root:r");
    cli.ok("user grant-role root root");
}

/// Returns a server with authentication, and the header of a token that may only read.
fn start_with_unit(runtime_dir: &TempDir) -> (Server, String) {
    // As at boot, the unit starts first.
    let header = issue_reader(runtime_dir);
    let server = Server::new()
        .args("--bcrypt-cost=4")
        .env("RUNTIME_DIRECTORY", runtime_dir.path())
        .started();

    add_root(&server.cli());
    server.cli().ok("put port 80");
    server.cli().ok("auth enable");
    (server, header)
}

fn issue_reader(runtime_dir: &TempDir) -> String {
    let scope = Scope { read_prefixes: vec![String::new()], ..Scope::default() };
    format!("Authorization: {}", issue_unit_token(runtime_dir.path(), UNIT, scope).unwrap())
}

fn status_of(server: &Server, method: &str, headers: &[&str]) -> u16 {
    Connection::open(server.address()).unwrap().send(method, "/kv/port", headers, b"").status
}

/// Starts to render the key `port` into the file `out`, and waits for the first result.
fn render_by_hand(cli: Cli, dir: &TempDir) -> Process {
    fs::write(dir.path().join("in.j2"), "{{ get('port', 0) }}").unwrap();
    let process = cli.current_dir(dir).spawn("render in.j2 out");
    process.wait_for_stderr(|text| text.contains("was written"));
    process
}

#[test]
fn a_unit_token_has_only_its_own_rights_and_outlasts_the_server() {
    let runtime_dir = TempDir::new().unwrap();
    let (mut server, header) = start_with_unit(&runtime_dir);

    assert_eq!(status_of(&server, "GET", &[]), 401);
    assert_eq!(status_of(&server, "GET", &[&header]), 200);
    assert_eq!(status_of(&server, "PUT", &[&header]), 403);

    server.kill();
    server.start();
    assert_eq!(status_of(&server, "GET", &[&header]), 200);

    server.cli().ok("--user root:r auth disable");
    assert_eq!(status_of(&server, "GET", &[&header]), 200);
}

#[test]
fn rejects_a_unit_token_that_is_wrong_forwarded_or_replaced() {
    let runtime_dir = TempDir::new().unwrap();
    let (server, header) = start_with_unit(&runtime_dir);
    let (_, secret) = header.rsplit_once(' ').unwrap();
    assert_eq!(status_of(&server, "GET", &[&header]), 200);

    for wrong in [
        header.replace(secret, &"0".repeat(secret.len())),
        header.replace(UNIT, "other.service"),
        header.replace(UNIT, &format!("../units/{UNIT}")),
        format!("Authorization: Bearer of {UNIT}.{secret}"),
    ] {
        assert_eq!(status_of(&server, "GET", &[&wrong]), 401, "{wrong}");
    }
    assert_eq!(status_of(&server, "GET", &[&header, "X-Forwarded-For: 192.0.2.1"]), 401);

    assert_eq!(status_of(&server, "GET", &[&issue_reader(&runtime_dir)]), 200);
    assert_eq!(status_of(&server, "GET", &[&header]), 401);
}

#[test]
#[ignore = "needs root"]
fn another_local_user_cannot_use_a_unit_token() {
    require::root("to run curl as another user");
    require::programs(&["curl", "setpriv"]);
    let runtime_dir = TempDir::new().unwrap();
    let (server, header) = start_with_unit(&runtime_dir);

    let get_as = |uid: u32| {
        let url = format!("http://{}/kv/port", server.address());
        let curl = format!("--reuid={uid} curl -s --noproxy '*' -H '{header}' {url}");
        Cli::new().program("setpriv").ok(curl)
    };

    assert_eq!(get_as(0), "80");
    assert_contains(&get_as(65534), "invalid auth token");
}

#[test]
fn a_command_without_a_credential_is_named_first_and_then_reported() {
    let server = Server::new().args("--name=hall --bcrypt-cost=4").started();
    let root = server.cli().env("SOLDER_USER", "root:r");
    add_root(&server.cli());
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let anonymous = render_by_hand(server.cli(), &dirs[0]);
    let logged_in = render_by_hand(root.clone(), &dirs[1]);
    let name = format!("solder render out (process {})", anonymous.id());

    let enable = server.cli().run("auth enable");

    assert_eq!(enable.stdout, "Authentication Enabled\n");
    assert_contains(&enable.stderr, &format!("hall: {name}"));
    assert!(!enable.stderr.contains(&format!("process {})", logged_in.id())), "{enable:?}");

    root.ok("put port 81");
    anonymous.wait_for_stderr(|text| text.contains("authentication is enabled"));
    let status = root.run("status");
    assert!(!status.is_success(), "{status:?}");
    assert_contains(&status.stdout, &name);

    anonymous.terminate();
    wait::until("the status is healthy", || root.run("status").is_success());
}

#[test]
fn asks_at_a_terminal_before_it_locks_a_command_out() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    add_root(&server.cli());
    let dir = TempDir::new().unwrap();
    let _render = render_by_hand(server.cli(), &dir);
    let on_terminal = server.cli().wrapper("setsid --ctty --wait");

    let mut declined = on_terminal.spawn_on_terminal("auth enable");
    declined.wait_for_stdout(|text| text.contains("[y/N]"));
    declined.write("n\n");
    assert!(!declined.wait().is_success());
    server.cli().ok("get port");

    assert!(on_terminal.spawn_on_terminal("auth enable --yes").wait().is_success());
    server.cli().fails("get port");
}

#[test]
#[ignore = "slow"]
fn names_the_commands_of_other_boards_and_the_boards_that_do_not_respond() {
    let mut cluster = Cluster::with_voters(3);
    add_root(&cluster.cli(0));
    let dir = TempDir::new().unwrap();
    let _render = render_by_hand(cluster.cli(1), &dir);
    cluster.kill(2);
    cluster.leader_among(&[0, 1]);

    let enable = cluster.cli(0).run("auth enable");

    assert!(enable.is_success(), "{enable:?}");
    assert_contains(&enable.stderr, "m1: solder render out");
    assert_contains(&enable.stderr, "m2: cannot list its clients");
}
