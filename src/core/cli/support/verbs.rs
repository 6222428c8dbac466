//! Makes the verbs `list`, `add` and `remove`, and the short forms `ls` and `rm`, work in every
//! command group.
//!
//! Many commands have etcdctl's names, such as `lease grant` and `user delete`. The common verbs
//! are aliases of those names. They do not apply in etcdctl mode, or to top-level commands such as
//! `solder put` and `solder ls`.

use clap::Command;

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
