//! Runs commands against a cluster. New tests use `test_support::Cli` instead.

use std::ops::Range;
use std::process::Stdio;

use test_support::cluster::Cluster;
use test_support::program;

/// Runs a command with the endpoints of all members. Returns status, standard output and standard
/// error.
fn run(cluster: &Cluster, arguments: &[&str]) -> (i32, String, String) {
    run_at(cluster, 0..cluster.size().min(3), arguments)
}

/// The same with the endpoints of these members.
pub(crate) fn run_at(
    cluster: &Cluster,
    places: Range<usize>,
    arguments: &[&str],
) -> (i32, String, String) {
    let endpoints: Vec<String> = places.map(|place| cluster.address(place).to_string()).collect();
    let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.env("SOLDER_ENDPOINTS", endpoints.join(",")).args(arguments).stdin(Stdio::null());
    let ended = command.output().expect("the command runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (ended.status.code().expect("a status"), text(&ended.stdout), text(&ended.stderr))
}

pub(crate) fn ok(cluster: &Cluster, arguments: &[&str]) -> String {
    let (status, output, errors) = run(cluster, arguments);
    assert_eq!(status, 0, "{arguments:?}: {errors}");
    output
}
