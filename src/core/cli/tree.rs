//! Assembles clap's tree of commands from the core's definitions and those of the extensions.

use std::convert::identity;
use std::mem;

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Args as _, Subcommand as _};

use crate::commands::client::ClientCommand;
use crate::output::help::{self, order};
use crate::support::{flags, secrets, verbs};
use crate::{Command, GlobalArgs, Program};

const ABOUT: &str =
    "A low-memory, etcd-compatible store for ARM boards, their devices and services";
const CORE_ABOUT: &str = "A low-memory, etcd-compatible store for ARM boards";
const ETCDCTL_ABOUT: &str = "Run etcdctl's commands with Solder";

/// The core's commands that ignore the client options, such as `--endpoints`.
const LOCAL_COMMANDS: &[&str] = &[
    "serve",
    "join",
    "restore",
    "recover",
    "login",
    "logout",
    "check-config",
    "reload",
    "copy-config",
    "wal",
    "completion",
    "man",
];

/// Whether the program has this top-level command.
pub(crate) fn has_command(name: &str) -> bool {
    Command::has_subcommand(name) || Program::running().owner_of(name).is_some()
}

/// The global flags and the top-level command `name`.
pub(crate) fn pruned(name: &str, as_etcdctl: bool) -> Option<clap::Command> {
    if as_etcdctl && !is_in_etcdctl(name) {
        return None;
    }

    // Only the enum that has the command is built. So a client command is found without building
    // the server's long list of flags, and the server without building the extensions' commands.
    let root = clap::Command::new(Program::running().name).subcommand_required(true);
    let mut candidates = match Program::running().owner_of(name) {
        Some(extension) => extension.define(root.clone()),
        None if ClientCommand::has_subcommand(name) => {
            ClientCommand::augment_subcommands(root.clone())
        }
        None => Command::augment_subcommands(root.clone()),
    };
    let command = mem::take(candidates.find_subcommand_mut(name)?);

    Some(adapt_syntax(GlobalArgs::augment_args(root).subcommand(command), as_etcdctl))
}

/// All commands, with their descriptions.
pub(crate) fn full(as_etcdctl: bool) -> clap::Command {
    let tree = adapt_syntax(secrets::hide_variables(as_defined(as_etcdctl)), as_etcdctl);
    if as_etcdctl {
        return tree;
    }

    let tree = hide_global_flags(tree).mut_subcommands(add_alias);
    help::under_own_name(order_completions(tree))
}

/// All commands, without the adjustments that [`full`] makes.
pub(crate) fn as_defined(as_etcdctl: bool) -> clap::Command {
    let program = Program::running();
    let (name, about) = match (as_etcdctl, program.commands) {
        (true, _) => ("etcdctl", ETCDCTL_ABOUT),
        (false, []) => (program.name, CORE_ABOUT),
        (false, _) => (program.name, ABOUT),
    };

    GlobalArgs::augment_args(clap::Command::new(name))
        .version(env!("CARGO_PKG_VERSION"))
        .about(about)
        .long_about(None)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(top_level_commands(as_etcdctl))
}

fn top_level_commands(as_etcdctl: bool) -> impl Iterator<Item = clap::Command> {
    let mut root = Command::augment_subcommands(clap::Command::default());
    for extension in Program::running().commands {
        root = extension.define(root);
    }

    let mut commands: Vec<clap::Command> = root.get_subcommands_mut().map(mem::take).collect();
    commands.retain(|command| !as_etcdctl || is_in_etcdctl(command.get_name()));
    let sorted = order::CONTENTS.sort(commands, |command| command.get_name());
    sorted.into_iter().enumerate().map(|(index, command)| command.display_order(index))
}

fn is_in_etcdctl(name: &str) -> bool {
    let mut added = Program::running().listed(|outline| outline.in_etcdctl);
    ClientCommand::has_subcommand(name) || added.any(|&command| command == name)
}

/// Applies the differences between what `solder` and `etcdctl` accept.
fn adapt_syntax(tree: clap::Command, as_etcdctl: bool) -> clap::Command {
    if as_etcdctl {
        flags::etcdctl_environment(tree)
    } else {
        tree.mut_args(accept_any_format).mut_subcommands(verbs::add_aliases)
    }
}

/// Lets `--write-out` parse even if it is not UTF-8, so that no value of its variable can keep the
/// server from starting. Commands that need the format validate it later.
fn accept_any_format(argument: clap::Arg) -> clap::Arg {
    if argument.get_long() != Some("write-out") {
        return argument;
    }
    let lossy = OsStringValueParser::new().map(|name| name.to_string_lossy().into_owned());
    argument.value_parser(lossy)
}

/// Hides the flags for endpoints in the help of commands that do not connect to a server.
fn hide_global_flags(tree: clap::Command) -> clap::Command {
    let globals = tree.get_arguments().filter(|argument| argument.is_global_set());
    let hidden: Vec<clap::Arg> = globals.map(|argument| argument.clone().hide(true)).collect();
    let hide = |command: clap::Command| command.args(&hidden);

    tree.mut_subcommands(
        |command| if is_local(command.get_name()) { hide(command) } else { command },
    )
    .mut_subcommand("discovery", |discovery| discovery.mut_subcommand("serve", hide))
}

fn is_local(name: &str) -> bool {
    let added = Program::running().listed(|outline| outline.local);
    LOCAL_COMMANDS.iter().chain(added).any(|&command| command == name)
}

fn add_alias(command: clap::Command) -> clap::Command {
    let mut aliases = Program::running().listed(|outline| outline.aliases);
    match aliases.find(|(name, _)| *name == command.get_name()) {
        Some((_, alias)) => command.visible_alias(alias),
        None => command,
    }
}

fn order_completions(mut tree: clap::Command) -> clap::Command {
    for name in order::COMPLETED_LAST.names().filter(|name| has_command(name)) {
        // This moves the command to the end.
        tree = tree.mut_subcommand(name, identity);
    }
    tree
}
