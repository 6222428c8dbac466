//! Tips for commands and flags that users expect, but that Solder does not have. Most are those of
//! etcd v2. clap would suggest a name that is only spelled alike, such as `mirror` for `mkdir`.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::Program;

/// Replaces clap's suggestions with a tip, if the unknown word is a common mistake. `command` is the
/// part of the command line that was understood, such as `member`.
pub(crate) fn with_tip(mut error: clap::Error, program: &str, command: &str) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let unknown = context(ContextKind::InvalidSubcommand);
            for_command(command, &unknown).or_else(|| from_extensions(command, &unknown))
        }
        ErrorKind::UnknownArgument => {
            let unknown = context(ContextKind::InvalidArg);
            for_flag(command, &unknown).or_else(|| from_extensions(command, &unknown))
        }
        _ => None,
    };
    let Some(tip) = tip else { return with_extensions_tip(error, command) };

    // The usage line includes the flag that clap would suggest.
    if error.remove(ContextKind::SuggestedArg).is_some() {
        error.remove(ContextKind::Usage);
    }
    error.remove(ContextKind::SuggestedSubcommand);

    let tip = tip.replace("'solder ", &format!("'{program} "));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// A program without extensions does not know their commands, so any unknown command may be theirs.
fn with_extensions_tip(mut error: clap::Error, command: &str) -> clap::Error {
    let program = Program::running();
    let is_unknown = command.is_empty() && error.kind() == ErrorKind::InvalidSubcommand;
    if program.is_core_only() && is_unknown {
        let name = program.name;
        let tip = format!("{name} has no devices, services or tools. For those, use 'solder'");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn from_extensions(group: &str, unknown: &str) -> Option<&'static str> {
    let mut tips = Program::running().listed(|outline| outline.tips);
    tips.find(|tip| tip.group == group && tip.unknown.contains(&unknown)).map(|tip| tip.text)
}

fn for_command(group: &str, unknown: &str) -> Option<&'static str> {
    Some(match (group, unknown) {
        ("", "list") => "to list keys, use 'solder ls'",
        ("", "rm" | "remove" | "delete") => "to delete keys, use 'solder del'",
        ("check", "config") => "to validate the settings, use 'solder check-config'",

        // The other commands of etcd v2.
        ("", "set") => "to write a key, use 'solder put'",
        ("", "mk") => "to create a key, use 'solder put KEY VALUE --if-absent'",
        ("", "update") => {
            "to write a key only if it exists, use 'solder put KEY VALUE --ignore-lease'"
        }
        ("", "mkdir" | "setdir") => {
            "v3 has no directories to create. Use 'solder put DIR/KEY VALUE'"
        }
        ("", "rmdir") => "to delete all keys under DIR/, use 'solder del DIR/ --prefix'",
        ("", "updatedir") => {
            "to let keys expire together, write them with 'solder put --lease', and renew the \
             lease with 'solder lease keep-alive'"
        }
        ("", "exec-watch") => "to run a command for each change, use 'solder watch KEY -- COMMAND'",
        ("", "cluster-health") => "to check every member, use 'solder endpoint health --cluster'",
        // Unknown only under the name `etcdctl`.
        ("", "backup") => "to back up the store, use 'solder snapshot save FILE'",
        _ => return None,
    })
}

fn for_flag(command: &str, unknown: &str) -> Option<&'static str> {
    Some(match (command, unknown.split('=').next()?) {
        ("serve" | "check-config", "--profile") => "to choose a board profile, use --board",
        ("gpio set", "--until") => "to end a command after a time, use --for, as in --for 5d",

        // The flags of etcd v2.
        ("get" | "watch" | "del", "--recursive" | "-r") | ("del", "--dir") => {
            "to include all keys that start with KEY, use --prefix. For a directory, end KEY with /"
        }
        ("get" | "ls", "--sort") => "omit --sort: keys are always sorted",
        ("get" | "ls", "--quorum" | "-q") => "omit it: reads are linearizable by default",
        ("ls", "-p") => "omit -p: directories always end in a slash",
        ("watch", "--forever" | "-f") => "omit it: a watch continues unless you pass --once",
        ("watch", "--after-index") => {
            "to start at a revision, use --rev with the first one that you want"
        }
        ("put", "--swap-with-value") => "to compare the current value, use --if-value",
        ("put", "--swap-with-index") => "to compare the key's revision, use --if-rev",
        ("", "--peers" | "--endpoint" | "-C") => "to choose the servers, use --endpoints",
        ("", "--no-sync") => "omit --no-sync: --endpoints is used as it is",
        ("", "--output" | "-o") => "to choose the output format, use --write-out",
        ("", "--username" | "-u") => "to log in, use --user",
        ("", "--ca-file" | "--cert-file" | "--key-file") => {
            "for TLS, use --cacert, --cert and --key"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_core_refers_to_solder_for_an_unknown_command() {
        crate::program::start_core();
        let error =
            crate::tree::full(false).try_get_matches_from(["solder-core", "gpio"]).unwrap_err();

        let message = with_tip(error, "solder-core", "").to_string();
        assert!(message.contains("For those, use 'solder'"), "{message}");
    }
}
