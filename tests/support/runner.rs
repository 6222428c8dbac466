//! Runs programs that were built for the target of the tests, which may differ from this machine.

use std::{env, ffi::OsStr, process::Command};

/// The program, with `SOLDER_RUNNER` before it: `SOLDER_RUNNER="qemu-arm-static -L /usr/arm-linux-gnueabihf"`. (Cargo has such a
/// setting for the tests themselves, but the tests cannot read it.)
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let runner = env::var("SOLDER_RUNNER").unwrap_or_default();
    let mut words = runner.split_whitespace();
    match words.next() {
        None => Command::new(program),
        Some(first) => {
            let mut command = Command::new(first);
            command.args(words).arg(program);
            command
        }
    }
}
