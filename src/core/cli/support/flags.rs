//! Command-line compatibility: fixes typographic dashes, and handles the differences between
//! etcdctl and Solder. These are `--prefix=true`, the names of environment variables, and flags and
//! commands that Solder does not have.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::{Arg, ArgAction, Command};
use solder_base::input;

/// Returns advice if `name` is an etcdctl command that Solder does not have.
pub(crate) fn unsupported_command(name: &str) -> Option<&'static str> {
    Some(match name {
        "datascale" => "To see each board's memory use, run `solder check perf`",
        "make-mirror" => {
            "Use `solder mirror --to URL`, which copies keys to another cluster and resumes after \
             an interruption"
        }
        "downgrade" => "To downgrade Solder, follow \"Go back\" in the manual's page on upgrading",
        _ => return None,
    })
}

/// Returns advice if `flag` is an etcdctl flag that Solder does not have.
pub(crate) fn unsupported_flag(flag: &str) -> Option<&'static str> {
    Some(match flag.split('=').next()? {
        "--insecure-transport" => "Start each endpoint with http:// or https:// instead",
        "--auth-jwt-token" => "Use --user or `solder login` instead",
        "--discovery-srv" | "-d" | "--discovery-srv-name" | "--insecure-discovery" => {
            "Solder cannot look up endpoints in DNS yet. List them with --endpoints"
        }
        "--wal-dir" => "Omit it: the WAL is always in the data directory",
        "--debug" => "Omit it: Solder's client has no debug output",
        "--max-request-bytes" | "--max-recv-bytes" => {
            "Omit it: Solder's client has no such setting"
        }
        "--load" => "Omit it: `solder check perf` always uses one light load",
        _ => return None,
    })
}

/// Replaces the dashes that editors and chat programs put before a flag: `—prefix` becomes
/// `--prefix`. Taken as a value, `del a —prefix` would delete the range from `a` to `—prefix`. Only
/// names of flags of `command` are changed, and nothing after `--`.
pub(crate) fn normalize_dashes(
    args: impl Iterator<Item = OsString>,
    command: &Command,
) -> Vec<OsString> {
    let mut names = BTreeSet::new();
    collect_names(command, &mut names, |_| true);

    let mut normalized = Vec::new();
    let mut after_separator = false;
    for argument in args {
        after_separator |= argument == "--";
        match with_plain_dashes(&argument, &names) {
            Some(flag) if !after_separator => normalized.push(flag.into()),
            _ => normalized.push(argument),
        }
    }
    normalized
}

/// Returns the corrected flag if `argument` is one of `names` after a typographic dash.
fn with_plain_dashes(argument: &OsStr, names: &BTreeSet<String>) -> Option<String> {
    let flag = input::typographic_flag(argument.to_str()?)?;
    let name = flag.split('=').next()?;
    if !names.contains(name) {
        return None;
    }

    let dashes = if name.len() == 1 { "-" } else { "--" };
    Some(format!("{dashes}{flag}"))
}

/// etcdctl's switches can have a value: `--prefix=true` becomes `--prefix`, and `--prefix=false` is
/// dropped.
pub(crate) fn normalize_switches(
    args: impl Iterator<Item = OsString>,
    command: &Command,
) -> Vec<OsString> {
    let mut switches = BTreeSet::new();
    collect_names(command, &mut switches, is_switch);

    let mut plain = Vec::new();
    let mut after_separator = false;
    let mut current_command = command;
    for argument in args {
        after_separator |= argument == "--";
        current_command = current_command.find_subcommand(&argument).unwrap_or(current_command);

        let text = String::from_utf8_lossy(argument.as_bytes());
        if !after_separator
            && let Some((name, value)) =
                text.strip_prefix("--").and_then(|flag| flag.split_once('='))
            && switches.contains(name)
            && !takes_value(current_command, name)
            && let Some(is_on) = input::parse_bool(value)
        {
            if is_on {
                plain.push(format!("--{name}").into());
            }
        } else {
            plain.push(argument);
        }
    }
    plain
}

fn is_switch(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::SetTrue)
}

/// A name such as `--check` can be a switch of one command, and take a value in another command.
fn takes_value(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|flag| flag.get_long() == Some(name) && !is_switch(flag))
}

/// Adds the names of flags, long and short, without dashes.
fn collect_names(command: &Command, names: &mut BTreeSet<String>, is_wanted: fn(&Arg) -> bool) {
    for argument in command.get_arguments().filter(|argument| is_wanted(argument)) {
        names.extend(argument.get_long().map(str::to_string));
        names.extend(argument.get_short().map(String::from));
    }

    for subcommand in command.get_subcommands() {
        collect_names(subcommand, names, is_wanted);
    }
}

/// Makes the flags read `ETCDCTL_*` environment variables instead of `SOLDER_*`.
pub(crate) fn etcdctl_environment(command: Command) -> Command {
    command.mut_args(|argument| {
        let name = argument.get_env().and_then(|name| name.to_str()?.strip_prefix("SOLDER_"));
        match name.map(|name| format!("ETCDCTL_{name}")) {
            // clap needs names with a static lifetime, and these are needed as long as the process
            // runs.
            Some(name) => argument.env(&*name.leak()),
            None => argument,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_kept_if_only_another_command_has_a_switch_of_that_name() {
        let prefix = || Arg::new("prefix").long("prefix");
        let command = Command::new("solder")
            .subcommand(Command::new("get").arg(prefix().action(ArgAction::SetTrue)))
            .subcommand(Command::new("access").subcommand(Command::new("new").arg(prefix())));
        let normalize =
            |line: &str| normalize_switches(line.split(' ').map(OsString::from), &command);

        assert_eq!(normalize("solder get --prefix=off"), ["solder", "get"]);
        assert_eq!(
            normalize("solder access new --prefix=off"),
            ["solder", "access", "new", "--prefix=off"]
        );
    }
}
