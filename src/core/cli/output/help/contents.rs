//! Chooses what the help shows first: the common commands, the everyday flags and the examples.

use super::{order, own_name};
use crate::{NamedList, Outline, Program};

/// Stands for the extensions' entries in a group of commands, and in `examples.txt`. In a group
/// without it, they come last.
const ADDED: &str = "...";

/// The commands in `solder --help`, which must fit on one screen.
const COMMON_COMMANDS: &[NamedList] = &[
    ("Get started", &[ADDED, "serve", "status"]),
    ("Keys", &["get", "put", "del", "ls", "watch"]),
    ("Devices and services", &[]),
    ("Cluster", &["invite", "join", "discovery", "member", "access", "login"]),
    ("Maintenance", &["check-config", "reload", "backup", "restore", "recover"]),
];

/// The commands in `solder help --all`.
const ALL_COMMANDS: &[NamedList] = &[
    ("Run a board", &["status", "serve", "join", "check-config", "reload", "discovery"]),
    ("Devices and services", &[]),
    ("Keys", &["get", "put", "del", "ls", "txn", "watch", "lease"]),
    ("Built on keys", &["lock", "elect"]),
    ("Cluster", &["invite", "member", "endpoint", "check", "cluster", "alarm", "move-leader"]),
    ("Access control", &["access", "login", "logout", "auth", "user", "role"]),
    ("Backup and recovery", &["backup", "recover", "restore"]),
    ("Storage", &["compaction", "defrag", "snapshot", "wal"]),
    ("Run by the systemd service", &[ADDED, "copy-config"]),
    ("Other", &["version", "completion", "man"]),
];

/// Leads from a problem to its command, in the help of each command that a user may try first.
pub(crate) const AFTER_A_LOSS: &str = "If you have lost:
  a key         solder history KEY                    (shows recent values)
  an older key  sudo solder export KEY --backup FILE  (shows the saved value)
  one SD card   sudo solder join --from-backup FILE   (on the new card)
  the quorum    sudo solder recover                   (on a surviving board)
  all SD cards  sudo solder restore FILE              (then join the others)";

/// The core's part of [`Outline::examples`].
const EXAMPLES: &str = include_str!("../examples.txt");

/// A heading with its top-level commands.
pub(super) type Group = (&'static str, Vec<&'static str>);

pub(super) fn common_commands() -> Vec<Group> {
    groups(COMMON_COMMANDS, |outline| outline.common_groups)
}

pub(super) fn all_commands() -> Vec<Group> {
    groups(ALL_COMMANDS, |outline| outline.all_groups)
}

fn groups(core: &[NamedList], added: fn(&'static Outline) -> &'static [NamedList]) -> Vec<Group> {
    let merge = |&(heading, names): &NamedList| {
        (heading, with_added(names.to_vec(), added_under(heading, added)))
    };
    core.iter().map(merge).collect()
}

/// What the extensions add under `name` to one kind of list.
fn added_under(
    name: &str,
    lists: fn(&'static Outline) -> &'static [NamedList],
) -> Vec<&'static str> {
    let matching = Program::running().listed(lists).filter(|(listed, _)| *listed == name);
    matching.flat_map(|(_, entries)| entries.iter().copied()).collect()
}

fn with_added(mut core: Vec<&'static str>, added: Vec<&'static str>) -> Vec<&'static str> {
    match core.iter().position(|&entry| entry == ADDED) {
        Some(index) => drop(core.splice(index..=index, added)),
        None => core.extend(added),
    }
    core
}

/// The flags that `-h` shows, for a command that has too many for one screen.
pub(crate) fn everyday_flags(command: &str) -> Option<Vec<&'static str>> {
    let mut flags = added_under(command, |outline| outline.everyday_flags);
    flags.extend(core_everyday_flags(command));
    (!flags.is_empty()).then_some(flags)
}

fn core_everyday_flags(command: &str) -> &'static [&'static str] {
    match command {
        "serve" => &[
            "config-file",
            "name",
            "data-dir",
            "listen-client-urls",
            "discovery",
            "board",
            "log-level",
        ],
        "check-config" => &["config-file", "board"],
        "get" => &["prefix", "limit", "rev", "keys-only", "print-value-only"],
        "put" => &["ttl", "lease", "prev-kv", "if-absent", "if-value", "if-rev"],
        "watch" => &["prefix", "rev", "prev-kv", "now", "once"],
        "invite" => &["ttl", "uses", "card", "name", "package", "config"],
        "backup" => &["store-only", "full", "data-dir"],
        "join" => &["fresh", "from-backup", "replace", "data-dir"],
        "recover" => &["dry-run", "yes", "save", "data-dir"],
        "restore" => &["dry-run", "data-only", "yes", "data-dir"],
        "snapshot restore" => {
            &["data-dir", "name", "initial-cluster", "initial-advertise-peer-urls"]
        }
        _ => &[],
    }
}

pub(crate) fn all_examples() -> Vec<&'static str> {
    let extensions = Program::running().commands.iter();
    let added = extensions.flat_map(|extension| extension.outline().examples.lines());
    with_added(EXAMPLES.lines().collect(), added.collect())
}

/// The examples of a command, such as `member add`. A group of commands has the first example of
/// each.
pub(crate) fn examples(name: &str, command: &clap::Command) -> Vec<String> {
    let lines = all_examples().into_iter().filter(|line| runs(line, name));
    if !command.is_subcommand_required_set() {
        return lines.map(own_name::rewrite).collect();
    }

    let mut remaining: Vec<String> =
        command.get_subcommands().map(|inner| full_name(name, inner.get_name())).collect();

    let mut firsts = Vec::new();
    for line in lines {
        if let Some(index) = remaining.iter().position(|inner| runs(line, inner)) {
            remaining.swap_remove(index);
            firsts.push(line);
        }
    }

    let firsts = order::EXAMPLES.sort(firsts, |line| words(line).next().unwrap_or_default());
    firsts.into_iter().map(own_name::rewrite).collect()
}

/// Joins the words of a command's name. The name of the program itself is empty.
pub(crate) fn full_name(parent: &str, word: &str) -> String {
    format!("{parent} {word}").trim().to_owned()
}

/// Whether an example runs the command `name` or one of its subcommands.
fn runs(example: &str, name: &str) -> bool {
    let mut words = words(example);
    name.split_whitespace().all(|word| words.next() == Some(word))
}

/// The words of an example after the program's name.
fn words(example: &str) -> impl Iterator<Item = &str> {
    example.trim_start_matches("sudo ").split(' ').skip(1)
}
