//! Output that is derived from the commands themselves: grouped help, completions, man pages.

use std::path::{Path, PathBuf};

use clap::{Arg, Args, Command, ValueHint, builder::PossibleValuesParser};

use super::{Failure, Output};
use crate::config::Profile;

/// The groups of commands. Commands in none of them come last.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Run a board", &["status", "serve", "join", "restore", "check-config", "discovery", "demo"]),
    ("Keys", &["get", "put", "del", "ls", "txn", "watch", "lease", "lock", "elect"]),
    ("Built on keys", &["service", "render", "queue", "mirror"]),
    ("Users", &["auth", "user", "role"]),
    ("Devices", &["gpio"]),
    ("The store", &["compaction", "defrag", "snapshot", "wal"]),
    ("The cluster", &["invite", "access", "member", "endpoint", "cluster", "alarm", "move-leader"]),
    ("This machine", &["login", "logout"]),
    ("This program", &["version", "completion", "man", "help"]),
];

/// What a shell offers behind flags whose values are read as settings: in any letter case, and some with others than these.
const VALUES: [(&str, &[&str]); 5] = [
    ("write-out", &["simple", "json", "table", "fields"]),
    ("log-level", &["debug", "info", "warn", "error", "panic", "fatal"]),
    ("log-format", &["console", "json"]),
    ("initial-cluster-state", &["new", "existing"]),
    ("auto-compaction-mode", &["periodic", "revision"]),
];

#[derive(Args)]
pub(super) struct Completion {
    /// The shell that is to complete commands.
    shell: clap_complete::Shell,
}

#[derive(Args)]
pub(super) struct Man {
    /// Where the pages go; it is made if it is missing.
    directory: PathBuf,
}

/// Lists the commands in groups.
pub(super) fn grouped(command: Command) -> Command {
    let known = |name: &str| GROUPS.iter().any(|(_, names)| names.contains(&name));
    let mut text = String::new();
    for (title, names) in GROUPS {
        let lines: Vec<String> = names.iter().filter_map(|name| line(&command, name)).collect();
        if !lines.is_empty() {
            text += &format!("{title}:\n{}\n", lines.concat());
        }
    }
    let others = command.get_subcommands().filter(|other| !known(other.get_name()));
    text.extend(others.filter_map(|other| line(&command, other.get_name())));
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{text}Options:\n{{options}}\n");
    command.help_template(template).subcommand_help_heading("Commands")
}

fn line(command: &Command, name: &str) -> Option<String> {
    let about = command.find_subcommand(name)?.get_about()?.to_string();
    Some(format!("  {name:<14}{about}\n"))
}

pub(super) fn completion(arguments: &Completion, command: Command) {
    let mut command = with_values(command);
    let name = command.get_name().to_string();
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut command, name, &mut script);
    Output::new().bytes(&script);
}

/// Only for scripts of completions: such a command would refuse all other values.
fn with_values(command: Command) -> Command {
    command.mut_args(offer).mut_subcommands(with_values)
}

fn offer(arg: Arg) -> Arg {
    let known = VALUES.iter().find(|(name, _)| arg.get_id() == name);
    let is_called =
        |wanted: &str| arg.get_value_names().is_some_and(|names| names.iter().any(|name| name == wanted));
    match known {
        Some((_, values)) => arg.value_parser(PossibleValuesParser::new(*values)),
        None if arg.get_id() == "board" => {
            arg.value_parser(PossibleValuesParser::new(["auto", "none"].into_iter().chain(Profile::names())))
        }
        None if is_called("FILE") => arg.value_hint(ValueHint::FilePath),
        None if is_called("DIR") => arg.value_hint(ValueHint::DirPath),
        None => arg,
    }
}

pub(super) fn man(arguments: &Man, command: Command) -> Result<(), Failure> {
    let directory = &arguments.directory;
    let made = std::fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(command, directory));
    made.map_err(|error| failed(directory, &error))
}

fn failed(directory: &Path, error: &std::io::Error) -> Failure {
    Failure::error(format_args!("cannot write the pages to {}: {error}", directory.display()))
}
