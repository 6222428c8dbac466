//! Adapts the help to an executable that is not called `solder`, and may lack some commands.
//!
//! All texts are written for `solder`. A command that the executable has gets its name. Any other
//! command is still one of `solder`, so a sentence that mentions it stays true.

use clap::builder::StyledStr;
use clap::{Arg, Command};

use crate::{Program, tree};

const WRITTEN_FOR: &str = "solder";

/// Rewrites the descriptions of a command, of its arguments and of its subcommands.
pub(crate) fn under_own_name(command: Command) -> Command {
    if Program::running().name == WRITTEN_FOR {
        return command;
    }

    let mut command = command.mut_args(rewrite_argument).mut_subcommands(under_own_name);
    if let Some(text) = rewritten(command.get_about()) {
        command = command.about(text);
    }
    if let Some(text) = rewritten(command.get_long_about()) {
        command = command.long_about(text);
    }
    if let Some(notes) = command.get_after_help().map(ToString::to_string) {
        command = command.after_help(rewrite_notes(&notes));
    }
    command
}

fn rewrite_argument(mut argument: Arg) -> Arg {
    if let Some(text) = rewritten(argument.get_help()) {
        argument = argument.help(text);
    }
    if let Some(text) = rewritten(argument.get_long_help()) {
        argument = argument.long_help(text);
    }
    argument
}

fn rewritten(text: Option<&StyledStr>) -> Option<String> {
    text.map(|text| rewrite(&text.to_string()))
}

/// Notes are lists of commands to run, so this leaves out the lines with a missing command.
pub(super) fn rewrite_notes(notes: &str) -> String {
    let is_available = |line: &&str| line.split("solder ").skip(1).all(starts_with_command);
    rewrite(&notes.lines().filter(is_available).collect::<Vec<_>>().join("\n"))
}

pub(super) fn rewrite(text: &str) -> String {
    let mut parts = text.split("solder ");
    let mut rewritten = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name = if starts_with_command(part) { Program::running().name } else { WRITTEN_FOR };
        rewritten += &format!("{name} {part}");
    }
    rewritten
}

fn starts_with_command(text: &str) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_lowercase() && c != '-');
    words.next().is_some_and(tree::has_command)
}
