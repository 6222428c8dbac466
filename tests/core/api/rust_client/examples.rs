//! Runs the programs in `examples/`.
//!
//! Cargo builds examples only if no test is named. So they are compiled into this program, and a
//! test starts a copy of itself that calls the example's `main`.

use std::{env, thread};

use test_support::{Cli, Process, Server, assert_contains};

const IS_EXAMPLE_VAR: &str = "TEST_RUNS_EXAMPLE";

mod leader {
    include!("../../../../examples/leader.rs");

    pub(super) fn run() {
        main().unwrap();
    }
}

mod settings {
    include!("../../../../examples/settings.rs");

    pub(super) fn run() {
        main().unwrap();
    }
}

/// Starts the current test again. The test harness takes the example's arguments for filters that
/// match nothing.
pub(crate) fn spawn_example(arguments: &str) -> Process {
    let thread = thread::current();
    let test = thread.name().expect("a test's thread has its name");

    let cli = Cli::new().program(env::current_exe().unwrap()).env(IS_EXAMPLE_VAR, "1");
    cli.spawn(format!("{arguments} {test} --exact --include-ignored --nocapture"))
}

pub(crate) fn is_example_process() -> bool {
    env::var_os(IS_EXAMPLE_VAR).is_some()
}

#[test]
fn settings_prints_each_change() {
    if is_example_process() {
        return settings::run();
    }
    let server = Server::new().started();
    let example = spawn_example(&server.address().to_string());
    example.wait_for_stdout(|text| text.contains("waiting for changes"));

    server.cli().ok("put heating/hall 19");
    server.cli().ok("del heating/hall");

    let stdout = example.wait_for_stdout(|text| text.ends_with("deleted\n"));
    assert_contains(
        &stdout,
        "heating/hall is 21\nwaiting for changes\nheating/hall is 19\nheating/hall was deleted\n",
    );
}

#[test]
fn one_leader_reports_at_a_time() {
    if is_example_process() {
        return leader::run();
    }
    let server = Server::new().started();
    let cli = server.cli();
    let wait_for_report = |example: &Process| {
        let report = format!("process {} is leading", example.id());
        cli.wait_for("get report", |text| text.contains(&report));
    };
    let first = spawn_example(&server.address().to_string());
    wait_for_report(&first);
    let first_key = cli.ok("ls reporter/");
    let second = spawn_example(&server.address().to_string());
    cli.wait_for("ls reporter/", |keys| keys.lines().count() == 2);
    assert!(!second.stdout().contains("leading since"));

    cli.ok(["del", first_key.trim()]);

    wait_for_report(&second);
    first.wait_for_stdout(|text| text.ends_with("no longer leading\nwaiting to lead\n"));
}
