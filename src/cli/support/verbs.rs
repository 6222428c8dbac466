//! Makes the verbs `list`, `add` and `remove`, and the short forms `ls` and `rm`, work in every
//! command group.
//!
//! Many commands have etcdctl's names, such as `lease grant` and `user delete`. The common verbs
//! are aliases of those names. They do not apply in etcdctl mode, or to top-level commands such as
//! `solder put` and `solder ls`.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// Tips for commands that do not exist: the start of the group's usage line, the mistaken verbs,
/// and the tip.
const TIPS: [(&str, &[&str], &str); 4] = [
    ("solder [", &["rm", "remove", "delete"], "to delete keys, use 'solder del'"),
    ("solder [", &["list"], "to list keys, use 'solder ls'"),
    ("solder check [", &["config"], "to validate the settings, use 'solder check-config'"),
    (
        "solder gpio [",
        &["add", "rm", "remove"],
        "add and remove devices in the board's config file",
    ),
];

/// Replaces clap's list of similar names with a tip, if the unknown command is a common mistake.
pub(crate) fn with_tip(mut error: clap::Error) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (usage, verb) = (context(ContextKind::Usage), context(ContextKind::InvalidSubcommand));
    let found =
        TIPS.iter().find(|(group, verbs, _)| usage.contains(group) && verbs.contains(&&*verb));
    if let Some(&(_, _, tip)) = found {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Adds the aliases to the commands of `group` and of its nested groups.
pub(crate) fn add_aliases(group: Command) -> Command {
    group.mut_subcommands(|command| {
        let mut aliases = aliases_of(command.get_name()).to_vec();
        aliases.retain(|alias| command.get_all_aliases().all(|existing| existing != *alias));
        add_aliases(command.visible_aliases(aliases))
    })
}

fn aliases_of(name: &str) -> &'static [&'static str] {
    match name {
        "list" => &["ls"],
        "new" | "grant" | "put" => &["add"],
        "remove" => &["rm"],
        "delete" | "revoke" | "disarm" => &["remove", "rm"],
        _ => &[],
    }
}
