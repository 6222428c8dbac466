//! Small additions to [`Cli`] and [`Process`] that several test files use.

use std::net::SocketAddr;
use std::path::Path;

use test_support::{Cli, Process, program};

/// The exit status of most errors.
pub(super) const EXIT_ERROR: i32 = 1;

/// The exit status when the server ends a watch, or a transfer fails, as in etcdctl.
pub(super) const EXIT_INTERRUPTED: i32 = 5;

/// The exit status when the argument parser rejects a command line.
pub(super) const EXIT_PARSE_ERROR: i32 = 2;

/// The exit status when a command rejects arguments that the parser accepted, as in etcdctl.
pub(crate) const EXIT_BAD_ARGUMENTS: i32 = 128;

/// Runs `solder` under the name `etcdctl`, in which it imitates etcdctl. The link is put in `dir`.
pub(super) fn solder_as_etcdctl(dir: &Path) -> Cli {
    Cli::new().invoked_as(&dir.join("etcdctl"))
}

pub(super) fn cli_with_endpoints(endpoints: &[SocketAddr]) -> Cli {
    let endpoints: Vec<String> = endpoints.iter().map(SocketAddr::to_string).collect();
    Cli::new().endpoint(endpoints.join(","))
}

/// Returns the path of the binary, for a shell script that calls `solder` itself.
pub(super) fn solder_path() -> String {
    program::solder().display().to_string()
}

/// Returns the standard input for a `solder txn` that always runs these requests, one on each line.
pub(super) fn txn_input(requests: &str) -> String {
    // An empty line ends each of the three sections: the comparisons, the requests on success, and
    // the requests on failure.
    format!("\n{}\n\n\n", requests.trim_end())
}

/// Waits until the process has printed `N` lines, and returns its first `N` lines.
#[track_caller]
pub(super) fn first_lines<const N: usize>(process: &Process) -> [String; N] {
    let stdout = process.wait_for_stdout(|stdout| stdout.matches('\n').count() >= N);
    let mut lines = stdout.lines();
    std::array::from_fn(|_| lines.next().unwrap().to_owned())
}

/// Waits until the process has printed `count` lines that start with `prefix`, and returns the
/// first `count` of them.
#[track_caller]
pub(super) fn lines_with_prefix(process: &Process, prefix: &str, count: usize) -> Vec<String> {
    let matching_lines = |stdout: &str| -> Vec<String> {
        let complete = stdout.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        complete.filter(|line| line.starts_with(prefix)).take(count).map(str::to_owned).collect()
    };
    let stdout = process.wait_for_stdout(|stdout| matching_lines(stdout).len() == count);
    matching_lines(&stdout)
}

/// Waits until the standard error of the process contains `text`, and returns all of it.
#[track_caller]
pub(crate) fn wait_for_stderr(process: &Process, text: &str) -> String {
    process.wait_for_stderr(|stderr| stderr.contains(text))
}
