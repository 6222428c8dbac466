//! Writes the commands that messages suggest, so that a user can paste them into a shell.

use std::fmt::Display;

use solder_device_logic::{DeviceName, KeyPart};

/// Quotes an argument of a suggested command.
pub(crate) fn quote(word: impl Display) -> String {
    shlex::try_quote(&word.to_string()).unwrap_or_default().into_owned()
}

/// The command that edits an automation, without flags.
pub(crate) fn command_for(output: &DeviceName, part: &KeyPart) -> String {
    let output = quote(output);
    match part {
        KeyPart::Rule(name) => format!("solder gpio rule {output} {}", quote(name)),
        KeyPart::Wire(input) => format!("solder gpio wire {} {output}", quote(input)),
        _ => format!("solder gpio wire schedule {output}"),
    }
}
