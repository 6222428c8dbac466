//! Tests `solder watch` against a real server. `recovery` covers restarts, compactions and
//! restores. `tests/core/cli/stream_failover.rs` tests how a watch moves between endpoints.

mod commands;
mod recovery;
mod reports;
mod rollout;

use test_support::{Cli, Process};

use super::helpers::lines_with_prefix;

/// Starts `solder watch ARGS`, which runs a shell script for each event.
fn spawn_watch_with_script(cli: &Cli, args: &str, script: &str) -> Process {
    let mut words = vec!["watch"];
    words.extend(args.split(' '));
    words.extend(["--", "sh", "-c", script]);
    cli.spawn(words)
}

/// Waits for the first lines of the script's output, and compares them. The scripts start each line
/// with `>`, which tells it apart from the events that the watch itself prints.
#[track_caller]
fn wait_for_script_lines(watch: &Process, expected: &[&str]) {
    assert_eq!(lines_with_prefix(watch, ">", expected.len()), expected);
}
