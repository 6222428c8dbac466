//! Makes the verbs `list`, `add` and `remove`, and the short forms `ls` and `rm`, work in every
//! command group.
//!
//! Many commands have etcdctl's names, such as `lease grant` and `user delete`. The common verbs
//! are aliases of those names. They do not apply in etcdctl mode, or to top-level commands such as
//! `solder put` and `solder ls`.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// A tip for commands that users expect, but that do not exist.
struct Tip {
    /// The start of the group's usage line, which is all that clap reports about the group.
    usage: &'static str,
    verbs: &'static [&'static str],
    text: &'static str,
}

const TIPS: [Tip; 4] = [
    Tip {
        usage: "solder [",
        verbs: &["rm", "remove", "delete"],
        text: "to delete keys, use 'solder del'",
    },
    Tip { usage: "solder [", verbs: &["list"], text: "to list keys, use 'solder ls'" },
    Tip { usage: "solder [", verbs: &["set"], text: "to write a key, use 'solder put'" },
    Tip {
        usage: "solder check [",
        verbs: &["config"],
        text: "to validate the settings, use 'solder check-config'",
    },
];

/// Replaces clap's list of similar names with a tip, if the unknown command is a common mistake.
pub(crate) fn with_tip(mut error: clap::Error) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let usage = context(ContextKind::Usage);
    let verb = context(ContextKind::InvalidSubcommand);

    let tip = TIPS.iter().find(|tip| usage.contains(tip.usage) && tip.verbs.contains(&&*verb));
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.text.into()]));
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
