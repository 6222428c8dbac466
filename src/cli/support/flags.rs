//! Command-line compatibility: fixes typographic dashes, and handles the differences between etcdctl and Solder. These
//! are `--prefix=true`, the names of environment variables, and flags and commands that Solder does not have.

use std::{collections::BTreeSet, ffi::OsString, os::unix::ffi::OsStrExt as _};

use clap::{Arg, ArgAction, Command};
use solder_base::input;

/// Flags of etcdctl for features that this version does not have.
const MISSING: [(&str, &str); 10] = [
    ("--insecure-transport", TLS),
    ("--auth-jwt-token", AUTH),
    ("--discovery-srv", DISCOVERY),
    ("-d", DISCOVERY),
    ("--discovery-srv-name", DISCOVERY),
    ("--insecure-discovery", DISCOVERY),
    ("--wal-dir", "the log is in the data directory: leave it out"),
    ("--debug", "there is no debug output: leave it out"),
    ("--max-request-bytes", "a client has no such bounds: leave it out"),
    ("--max-recv-bytes", "a client has no such bounds: leave it out"),
];

const TLS: &str = "write http:// or https:// before the endpoints";
const AUTH: &str = "use --user, or `solder login`";
const DISCOVERY: &str = "endpoints cannot be looked up in DNS yet: name them with --endpoints";

/// Commands of etcdctl that this version does not have, and what to do instead.
const MISSING_COMMANDS: [(&str, &str); 3] = [
    ("check", "`solder endpoint status` and `solder endpoint health` show the state of boards"),
    (
        "make-mirror",
        "`solder mirror --to URL` keeps a copy of keys in another cluster, and continues after a break",
    ),
    ("downgrade", "there is nothing to prepare for it"),
];

/// Returns advice if `name` is an etcdctl command that Solder does not have.
pub(crate) fn missing_command(name: &str) -> Option<&'static str> {
    reason(&MISSING_COMMANDS, name)
}

/// Returns advice if `flag` is an etcdctl flag that Solder does not have.
pub(crate) fn missing(flag: &str) -> Option<&'static str> {
    reason(&MISSING, flag.split('=').next().unwrap_or(flag))
}

fn reason(missing: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    missing.iter().find(|(known, _)| *known == name).map(|(_, reason)| *reason)
}

/// Replaces the dashes that editors and chat programs put before a flag: `—prefix` becomes `--prefix`. Taken as a
/// value, `del a —prefix` would delete the range from `a` to `—prefix`. Only names of flags of `command` are changed,
/// and nothing after `--`.
pub(crate) fn plain_dashes(arguments: impl Iterator<Item = OsString>, command: &Command) -> Vec<OsString> {
    let mut names = BTreeSet::new();
    collect(command, &mut names, |_| true);
    let mut behind = false;
    let plain = |argument: OsString| {
        behind |= argument == "--";
        let flag = argument.to_str().filter(|_| !behind).and_then(input::typographic_flag);
        let name = flag.and_then(|flag| flag.split('=').next()).filter(|name| names.contains(*name));
        match (flag, name) {
            (Some(flag), Some(name)) => format!("{}{flag}", if name.len() == 1 { "-" } else { "--" }).into(),
            _ => argument,
        }
    };
    arguments.map(plain).collect()
}

/// etcdctl's switches can have a value: `--prefix=true` becomes `--prefix`, and `--prefix=false` is dropped.
pub(crate) fn plain_switches(arguments: impl Iterator<Item = OsString>, command: &Command) -> Vec<OsString> {
    let mut switches = BTreeSet::new();
    collect(command, &mut switches, |argument| matches!(argument.get_action(), ArgAction::SetTrue));
    let mut plain = Vec::new();
    let mut behind = false;
    for argument in arguments {
        behind |= argument == "--";
        let text = String::from_utf8_lossy(argument.as_bytes());
        let switch = text.strip_prefix("--").and_then(|text| text.split_once('='));
        let switch = switch.filter(|(name, _)| !behind && switches.contains(*name));
        match switch.and_then(|(name, value)| Some((name, input::switch(value)?))) {
            Some((name, true)) => plain.push(format!("--{name}").into()),
            Some((_, false)) => {}
            None => plain.push(argument),
        }
    }
    plain
}

/// Adds the names of flags, long and short, without dashes.
fn collect(command: &Command, names: &mut BTreeSet<String>, is_wanted: fn(&Arg) -> bool) {
    for argument in command.get_arguments().filter(|argument| is_wanted(argument)) {
        names.extend(argument.get_long().map(str::to_string));
        names.extend(argument.get_short().map(String::from));
    }
    command.get_subcommands().for_each(|inner| collect(inner, names, is_wanted));
}

/// Makes the flags read `ETCDCTL_*` environment variables instead of `SOLDER_*`.
pub(crate) fn etcdctl_environment(command: Command) -> Command {
    command.mut_args(|argument| {
        let name = argument.get_env().and_then(|name| name.to_str()?.strip_prefix("SOLDER_"));
        match name.map(|name| format!("ETCDCTL_{name}")) {
            // clap needs names with a static lifetime, and these are needed as long as the process runs.
            Some(name) => argument.env(&*name.leak()),
            None => argument,
        }
    })
}
