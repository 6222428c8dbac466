//! Generates grouped help, shell completions and man pages from the command definitions.

use std::path::PathBuf;

use clap::{Arg, Args, Command, ValueHint, builder::PossibleValuesParser};
use solder_server::config::Profile;

use crate::{CliResult, Output};

/// The first lines of `solder --help`.
pub(crate) const GET_STARTED: &str = "Get started:
  solder demo     Try a three-board cluster and its web UI on this machine
  solder serve    Run Solder on this board
  solder status   Show the health of boards, devices and services

";

/// Every command must be in one of these groups, or the help omits its heading.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Run a board", &["status", "serve", "join", "restore", "recover", "check-config", "discovery", "demo"]),
    ("Devices and services", &["gpio", "service", "run-device", "fail-safe"]),
    ("Keys", &["get", "put", "del", "ls", "txn", "watch", "lease"]),
    ("Built on keys", &["lock", "elect", "render", "queue", "mirror"]),
    ("Cluster", &["invite", "member", "endpoint", "cluster", "alarm", "move-leader"]),
    ("Access control", &["access", "login", "logout", "auth", "user", "role"]),
    ("Storage", &["compaction", "defrag", "snapshot", "wal"]),
    ("Other", &["version", "completion", "man", "help"]),
];

/// Completion candidates for flags that clap treats as plain strings. The real parsers ignore case, and some accept
/// more values than these.
const VALUES: [(&str, &[&str]); 5] = [
    ("write-out", &["simple", "json", "table", "fields"]),
    ("log-level", &["debug", "info", "warn", "error", "panic", "fatal"]),
    ("log-format", &["console", "json"]),
    ("initial-cluster-state", &["new", "existing"]),
    ("auto-compaction-mode", &["periodic", "revision"]),
];

#[derive(Args)]
pub(crate) struct CompletionArgs {
    /// The shell to generate completions for.
    shell: clap_complete::Shell,
}

#[derive(Args)]
pub(crate) struct ManArgs {
    /// The output directory. It is created if necessary.
    directory: PathBuf,
}

/// Lists the commands in groups, below `introduction` and the usage line.
pub(crate) fn grouped(command: Command, introduction: &str) -> Command {
    let known = |name: &str| GROUPS.iter().any(|(_, names)| names.contains(&name));
    let mut text = String::new();
    for (title, names) in GROUPS {
        let lines: Vec<String> = names.iter().filter_map(|name| command_line(&command, name)).collect();
        if !lines.is_empty() {
            text += &format!("{title}:\n{}\n", lines.concat());
        }
    }
    let others = command.get_subcommands().filter(|other| !known(other.get_name()));
    text.extend(others.filter_map(|other| command_line(&command, other.get_name())));
    let template =
        format!("{{about}}\n\n{introduction}{{usage-heading}} {{usage}}\n\n{text}Options:\n{{options}}\n");
    command.help_template(template).subcommand_help_heading("Commands")
}

fn command_line(command: &Command, name: &str) -> Option<String> {
    let about = command.find_subcommand(name)?.get_about()?.to_string();
    Some(format!("  {name:<14}{about}\n"))
}

pub(crate) fn completion(args: &CompletionArgs, command: Command) {
    let mut command = with_values(command);
    let name = command.get_name().to_string();
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, name, &mut script);
    Output::new().bytes(&script);
}

/// Adds completion candidates. Use the result only to generate completions: it would reject all other values.
fn with_values(command: Command) -> Command {
    command.mut_args(add_candidates).mut_subcommands(with_values)
}

fn add_candidates(arg: Arg) -> Arg {
    let known = VALUES.iter().find(|(name, _)| arg.get_id() == name);
    let has_value_name =
        |wanted: &str| arg.get_value_names().is_some_and(|names| names.iter().any(|name| name == wanted));
    match known {
        Some((_, values)) => arg.value_parser(PossibleValuesParser::new(*values)),
        None if arg.get_id() == "board" => {
            arg.value_parser(PossibleValuesParser::new(["auto", "none"].into_iter().chain(Profile::names())))
        }
        None if has_value_name("FILE") => arg.value_hint(ValueHint::FilePath),
        None if has_value_name("DIR") => arg.value_hint(ValueHint::DirPath),
        None => arg,
    }
}

pub(crate) fn man(args: &ManArgs, command: Command) -> CliResult {
    let dir = &args.directory;
    let result = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(command, dir));
    result.map_err(|error| format!("cannot write the pages to {}: {error}", dir.display()).into())
}
