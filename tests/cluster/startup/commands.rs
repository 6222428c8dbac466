//! Runs client commands.

use std::process::Command;

use test_support::program;

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn solder(arguments: &[&str]) -> String {
    let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
    let ended = command.args(arguments).output().expect("it runs");
    assert!(ended.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&ended.stderr));
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

/// The binary as a command, to which arguments can be added.
pub(crate) fn command() -> Command {
    program::command(env!("CARGO_BIN_EXE_solder"))
}
