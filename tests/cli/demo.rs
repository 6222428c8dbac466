//! What `solder demo` prints on a terminal. The demo runs a cluster on one machine, and prints
//! instructions for trying it. The tests in `tests/cluster` cover the cluster itself.
//!
//! The demo puts `n1 | ` before each log line of the member `n1`, and `-- | ` before its own.

use std::fs;
use std::net::TcpListener;

use tempfile::TempDir;
use test_support::golden::assert_message;
use test_support::server::free_address;
use test_support::{Cli, Process};

fn start_demo(dir: &TempDir, flags: &str) -> Process {
    let command = format!("demo --dir {} {flags}", dir.path().display());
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
