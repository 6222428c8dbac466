//! Command-line flags for settings. Generates clap's arguments from the table in `keys.rs`.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use solder_base::input;
use solder_node::join::JoinUrl;

use super::{Handling, KEYS, Key};

/// The flags that were given, as written. Flatten it into a command that takes settings.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// The values, keyed by the name or alias that the user typed.
    pub(super) values: BTreeMap<&'static str, String>,
    /// The process is a standalone discovery service instead of a member.
    pub(super) discovery_only: bool,
}

impl Flags {
    /// Builds the flags for a command other than `serve` from names and values. Skips values that
    /// are `None`.
    pub fn from_pairs(pairs: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Flags {
        let pairs = pairs.into_iter().filter_map(|(name, text)| {
            assert!(Key::find(name).is_some(), "there is no key {name}");
            Some((name, text?))
        });
        Flags { values: pairs.collect(), discovery_only: false }
    }

    /// Like `from_pairs`, but with the defaults of a standalone discovery service.
    pub fn for_discovery(pairs: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Flags {
        Flags { discovery_only: true, ..Flags::from_pairs(pairs) }
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Flags, clap::Error> {
        let names = KEYS.iter().flat_map(Key::names);
        Ok(Flags::from_pairs(names.map(|name| (name, matches.get_one::<String>(name).cloned()))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.values.extend(Flags::from_arg_matches(matches)?.values);
        Ok(())
    }
}

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        let command = KEYS
            .iter()
            .fold(command, |command, key| command.args(key.names().map(|name| arg(key, name))));
        command.after_help(
            "Each flag is also an environment variable (SOLDER_DATA_DIR for --data-dir) and a config file key (data-dir).\n\
             Flags override variables, variables override the file, and the file overrides the board profile.",
        )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args(command)
    }
}

fn arg(key: &'static Key, name: &'static str) -> Arg {
    // As in Go: the last repeat of a flag wins, a boolean needs `=` before its value, and a value
    // may start with `-`.
    let arg = Arg::new(name)
        .long(name)
        .action(ArgAction::Set)
        .overrides_with(name)
        .allow_hyphen_values(true);
    let arg = if key.switch {
        arg.num_args(0..=1).require_equals(true).default_missing_value("true")
    } else {
        arg.num_args(1)
    };
    match &key.handling {
        Handling::Supported(spec) if name == key.name => {
            let help = match spec.default {
                "" => spec.help.to_string(),
                default => format!("{} [default: {default}]", spec.help),
            };
            arg.value_name(spec.value_name).help_heading(spec.group).help(help)
        }
        _ => arg.hide(true),
    }
}

/// Normalizes the command line before clap parses it.
///
/// - As in Go, a flag may start with one dash: `-data-dir x` becomes `--data-dir x`. This applies
///   only to known flags of commands that take settings. Flag values are not changed.
/// - `solder serve URL` becomes `solder serve --discovery URL`.
/// - Settings without a command imply `serve`.
pub fn normalize_args(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    if implies_serve(&arguments) {
        arguments.insert(1, "serve".into());
    }
    let mut arguments = arguments.into_iter().peekable();
    // The program's name and the command.
    let mut result: Vec<OsString> = arguments.by_ref().take(2).collect();
    let takes_settings =
        result.get(1).is_some_and(|command| command == "serve" || command == "check-config");
    if !takes_settings {
        result.extend(arguments);
        return result;
    }
    while let Some(argument) = arguments.next() {
        let text = argument.to_str();
        if text.is_some_and(JoinUrl::looks_like_url) {
            result.push("--discovery".into());
        }
        let Some((key, flag)) = text.and_then(parse_flag) else {
            result.push(argument);
            continue;
        };
        let lacks_value = !flag.contains('=');
        // Accept `--strict-reconfig-check false`, because `false` cannot belong to anything else.
        let is_boolean =
            |word: &OsString| word.to_str().is_some_and(|word| input::parse_bool(word).is_some());
        if let Some(value) = arguments.next_if(|word| key.switch && lacks_value && is_boolean(word))
        {
            result.push(format!("{flag}={}", value.display()).into());
            continue;
        }
        result.push(flag.into());
        // If the next argument is this flag's value, copy it unchanged, even if it looks like a
        // flag or a URL.
        result.extend(arguments.by_ref().take(usize::from(!key.switch && lacks_value)));
    }
    result
}

/// True for `solder --discovery URL` and `solder --name x`: the first word is a setting, and no
/// command follows. (etcdctl's flags may come before its commands.)
fn implies_serve(arguments: &[OsString]) -> bool {
    let mut words = arguments.iter().skip(1).map(|word| word.to_str().unwrap_or_default());
    let mut is_setting = false;
    while let Some(word) = words.next() {
        match parse_flag(word) {
            Some((key, flag)) if key.spec().is_some() => {
                is_setting = true;
                if !key.switch && !flag.contains('=') {
                    words.next();
                }
            }
            // After a setting, another flag or a join URL still implies `serve`. Any other word is
            // a command.
            _ => return is_setting && (word.starts_with('-') || JoinUrl::looks_like_url(word)),
        }
    }
    is_setting
}

/// If `argument` is a known flag, returns its key and the argument rewritten with two dashes.
fn parse_flag(argument: &str) -> Option<(&'static Key, String)> {
    let flag = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'))?;
    let name = flag.split_once('=').map_or(flag, |(name, _)| name);
    Some((Key::find(name)?, format!("--{flag}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_dash_or_two() {
        for (line, expected) in [
            ("solder serve -name x --data-dir y", "solder serve --name x --data-dir y"),
            ("solder serve -name=x -h", "solder serve --name=x -h"),
            ("solder serve -name -data-dir", "solder serve --name -data-dir"),
            ("solder serve -pre-vote -name x", "solder serve --pre-vote --name x"),
            ("solder serve --pre-vote No -name x", "solder serve --pre-vote=No --name x"),
            ("solder serve -bogus x", "solder serve -bogus x"),
            ("solder check-config -name x", "solder check-config --name x"),
            ("solder put -name x", "solder put -name x"),
            ("solder", "solder"),
            ("solder serve -name", "solder serve --name"),
            ("solder serve http://h/x", "solder serve --discovery http://h/x"),
            ("solder serve --name x “mdns”", "solder serve --name x --discovery “mdns”"),
            ("solder serve --name mdns", "solder serve --name mdns"),
            ("solder --discovery http://h/x", "solder serve --discovery http://h/x"),
            ("solder -name get --pre-vote", "solder serve --name get --pre-vote"),
            ("solder --max-request-bytes 5 get k", "solder --max-request-bytes 5 get k"),
            ("solder --endpoints h get k", "solder --endpoints h get k"),
            ("solder --help", "solder --help"),
        ] {
            let arguments = line.split(' ').map(OsString::from);
            let expected: Vec<OsString> = expected.split(' ').map(OsString::from).collect();
            assert_eq!(normalize_args(arguments), expected, "{line}");
        }
    }

    #[test]
    fn names_are_names_of_one_key_only() {
        let mut names: Vec<&str> = KEYS.iter().flat_map(Key::names).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        Flags::augment_args(Command::new("serve")).debug_assert();
    }
}
