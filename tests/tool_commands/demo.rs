//! What `solder demo` prints on a terminal. The demo runs a cluster on one machine, and prints
//! instructions for trying it. The tests in `tests/core/cluster` cover the cluster itself.
//!
//! The demo puts `n1 | ` before each log line of the member `n1`, and `-- | ` before its own.
//!
//! A test passes `--port`, unless it has its own network namespace. The default port may belong to
//! a real server, and other tests expect no demo there.

use std::fs;
use std::net::TcpListener;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use test_support::golden::assert_message;
use test_support::server::free_address;
use test_support::{Cli, Process, Server, assert_contains, require};

fn start_demo(dir: &TempDir, flags: &str) -> Process {
    let command = format!("demo --port 0 --dir {} {flags}", dir.path().display());
    Cli::new().env("NO_COLOR", "1").spawn_on_terminal(command)
}

/// Returns the line of the demo's instructions that is about failover, once it is complete.
fn failover_line(output: &str) -> Option<&str> {
    let mut lines = output.split_inclusive('\n');
    lines.find(|line| line.to_lowercase().contains("failover") && line.ends_with('\n'))
}

/// Waits until the demo has printed its instructions, and returns all of its output.
fn wait_for_instructions(demo: &Process) -> String {
    demo.wait_for_stdout(|output| failover_line(output).is_some())
}

/// A cluster needs three members to survive a failure, so a smaller demo must not suggest killing a
/// member.
#[test]
fn a_small_demo_prints_no_log_and_promises_no_failover() {
    for size in [1, 2] {
        let dir = TempDir::new().unwrap();
        let demo = start_demo(&dir, &format!("--size {size}"));

        let output = wait_for_instructions(&demo);

        assert_message(&format!("size {size}"), failover_line(&output).unwrap());
        assert!(!output.contains("kill"), "{output}");
        assert!(!output.contains("-- | ") && !output.contains("n1 | "), "{output}");
    }
}

/// The README starts a server before the demo, which leaves `default.solder` in the same directory.
#[test]
fn does_not_advise_serving_the_data_of_an_earlier_server() {
    let mut server = Server::new().started();
    server.cli().ok("put greeting hello");
    server.kill();
    fs::rename(server.data_dir(), server.path("default.solder")).unwrap();

    let cli = Cli::new().env("NO_COLOR", "1").current_dir(server.dir());
    let demo = cli.spawn_on_terminal("demo --port 0 --size 1 --dir demo");

    let status = cli_for(&wait_for_instructions(&demo)).run("status").stdout;
    assert_contains(&status, "1 board");
    assert!(!status.contains("other-data-dir"), "{status}");
}

#[test]
fn verbose_prints_the_log() {
    let dir = TempDir::new().unwrap();
    let demo = start_demo(&dir, "--size 1 --verbose");

    let output = wait_for_instructions(&demo);

    let is_member_log = |line: &str| line.starts_with("n1 | ") && line.contains(" info ");
    assert!(output.lines().any(is_member_log), "{output}");
    assert!(output.lines().any(|line| line.starts_with("-- | ")), "{output}");
}

#[test]
fn prints_the_log_of_a_member_that_fails() {
    // The demo reads the two ports of each member from the file `ports`, if it exists. Make the
    // first port one that is already in use, so that the only member cannot start.
    let dir = TempDir::new().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let used_port = listener.local_addr().unwrap().port().to_string();
    let ports = format!("{used_port} {}\n", free_address().port());
    fs::write(dir.path().join("ports"), ports).unwrap();

    // The demo ends normally once all of its members have exited, whatever their exit status.
    let output = start_demo(&dir, "--size 1").wait();

    assert!(output.is_success(), "{output:?}");
    let (before_exit, _) = output.stdout.split_once("n1 exited").unwrap();
    let names_the_port = |line: &str| line.starts_with("n1 | ") && line.contains(&used_port);
    assert!(before_exit.lines().any(names_the_port), "{output:?}");
}

/// Returns the first line of the demo's instructions that contains `part`.
fn line_with<'a>(output: &'a str, part: &str) -> &'a str {
    let line = output.lines().find(|line| line.contains(part));
    line.unwrap_or_else(|| panic!("{part:?} is not in:\n{output}")).trim()
}

/// Returns a client for the URL of the demo's web UI.
fn cli_for(output: &str) -> Cli {
    Cli::new().endpoint(line_with(output, "http://").trim_end_matches('/'))
}

#[test]
fn the_printed_command_joins_another_board_even_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let first = start_demo(&dir, "--size 1");
    wait_for_instructions(&first);
    first.terminate();

    let demo = start_demo(&dir, "--size 1");
    let output = wait_for_instructions(&demo);
    let command = format!("exec {}", line_with(&output, "--discovery="));
    let _board = Cli::new().shell().spawn([command]);

    cli_for(&output).wait_for("member list", |list| list.contains("started, n2,"));
}

#[test]
fn leaves_a_used_port_alone_and_says_how_to_connect() {
    let other_server = TcpListener::bind("127.0.0.1:0").unwrap();
    other_server.set_nonblocking(true).unwrap();
    let port = other_server.local_addr().unwrap().port();

    let demo = Cli::new().spawn(format!("demo --size 1 --port {port}"));
    let output = wait_for_instructions(&demo);

    assert_contains(&output, &format!("cannot use port {port}"));
    let (_, endpoints) = line_with(&output, "SOLDER_ENDPOINTS=").split_once('=').unwrap();
    Cli::new().endpoint(endpoints).retry("put greeting hello");
    assert!(other_server.accept().is_err(), "the demo has connected to the other server");
    demo.terminate();
}

/// A directory that has only the file `ports` holds a cluster with a fixed list of members.
#[test]
fn runs_a_static_cluster_and_offers_no_join_command() {
    let dir = TempDir::new().unwrap();
    let ports = format!("{} {}\n", free_address().port(), free_address().port());
    fs::write(dir.path().join("ports"), ports).unwrap();

    let demo = start_demo(&dir, "--size 1");
    let output = wait_for_instructions(&demo);

    cli_for(&output).retry("put greeting hello");
    assert!(!output.contains("--discovery"), "{output}");
}

#[test]
#[ignore = "needs root"]
fn commands_need_no_endpoints_even_after_the_first_member_is_killed() {
    require::root("to create a network namespace");
    let own_network = ["unshare", "--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"];
    let demo = Cli::new().wrapper(own_network).spawn("demo");
    let output = wait_for_instructions(&demo);
    let cli = Cli::new().wrapper(format!("nsenter --net --target {}", demo.id()));

    cli.ok("status");
    assert_contains(&cli.ok("invite"), "https://127.0.0.1:");

    let (_, pids) = line_with(&output, "failover").split_once("processes ").unwrap();
    let (first_pid, _) = pids.split_once(',').unwrap();
    kill_process(Pid::from_raw(first_pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    demo.wait_for_stdout(|output| output.contains("n1 exited"));

    cli.retry("put greeting hello");
    demo.terminate();
}

/// All three members of the default demo register the service `music` at the same address.
#[cfg(feature = "gpio")]
#[test]
#[ignore = "slow"]
fn an_address_that_several_boards_share_is_resolved_once() {
    let dir = TempDir::new().unwrap();
    let demo = start_demo(&dir, "");
    let output = wait_for_instructions(&demo);

    // The line begins with process IDs, so check only its last sentence.
    let (_, promise) = failover_line(&output).unwrap().rsplit_once(". ").unwrap();
    assert_message("failover", promise);

    let (_, endpoints) =
        output.lines().find_map(|line| line.split_once("SOLDER_ENDPOINTS=")).unwrap();
    let cli = Cli::new().endpoint(endpoints);
    cli.wait_for("service list music", |list| list.matches("healthy").count() == 3);

    assert_eq!(cli.ok("service resolve music").lines().count(), 1);
}
