//! Command-line flags for settings. Generates clap's arguments from the keys.
//!
//! A `Key` describes one setting. A *switch* is a boolean setting whose flag needs no value.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use clap::{Arg, ArgAction, ArgMatches, Command};
use serde::{Deserialize, Serialize};
use solder_base::input;
use solder_join::JoinUrl;

use crate::{Handling, Key, Sections};

/// Whose conventions the server follows. They are etcd's if the executable is named `etcd`, and is
/// started without `serve`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dialect {
    #[default]
    Solder,
    /// `ETCD_` variables apply, the config file overrides flags, an empty value selects the
    /// default, and the default name, the default data directory and the rules for HTTPS clients
    /// are etcd's.
    Etcd,
}

/// The flags that were given, as written.
#[derive(Clone, derive_more::Debug, Default)]
pub struct Flags {
    /// The values, keyed by the name or alias that the user typed.
    #[debug("{:?}", values.keys())]
    pub(crate) values: BTreeMap<&'static str, String>,
    /// The process is a standalone discovery service instead of a member.
    pub(crate) discovery_only: bool,
    pub(crate) dialect: Dialect,
}

impl Flags {
    /// Builds the flags for a command other than `serve` from names and values. Skips values that
    /// are `None`.
    pub fn from_pairs(pairs: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Flags {
        let values = pairs.into_iter().filter_map(|(name, text)| Some((name, text?)));
        Flags { values: values.collect(), ..Flags::default() }
    }

    pub fn with_dialect(self, dialect: Dialect) -> Flags {
        Flags { dialect, ..self }
    }

    /// Sets `--config-file`.
    pub fn set_config_file(&mut self, path: String) {
        self.values.insert("config-file", path);
    }

    /// Like `from_pairs`, but with the defaults of a standalone discovery service.
    pub fn for_discovery(pairs: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Flags {
        Flags { discovery_only: true, ..Flags::from_pairs(pairs) }
    }
}

/// Converts from and to clap.
impl Flags {
    pub fn from_matches(matches: &ArgMatches, sections: Sections) -> Flags {
        let names = sections.key_names();
        Flags::from_pairs(names.map(|name| (name, matches.get_one::<String>(name).cloned())))
    }

    /// Adds a flag for each key to a command that takes settings.
    pub fn add_to(mut command: Command, sections: Sections) -> Command {
        for key in sections.keys() {
            for name in key.names() {
                command = command.arg(clap_arg(key, name));
            }
        }

        command.after_help(
            "Each flag is also an environment variable (SOLDER_DATA_DIR for --data-dir) and a \
             config file key (data-dir).\n\
             Flags override variables, variables override the file, and the file overrides the \
             board profile.",
        )
    }
}

/// Builds the flag for one of the names of `key`.
fn clap_arg(key: &'static Key, name: &'static str) -> Arg {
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

    // The help lists neither aliases nor the keys that Solder ignores or rejects.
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
pub fn normalize_args(
    arguments: impl IntoIterator<Item = OsString>,
    sections: Sections,
) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    if implies_serve(&arguments, sections) {
        arguments.insert(1, "serve".into());
    }

    let takes_settings =
        arguments.get(1).is_some_and(|command| command == "serve" || command == "check-config");
    if takes_settings {
        // The settings follow the program's name and the command.
        let settings = arguments.split_off(2);
        arguments.extend(normalize_settings(settings, sections));
    }
    arguments
}

/// Normalizes the arguments of a command that takes settings.
fn normalize_settings(arguments: Vec<OsString>, sections: Sections) -> Vec<OsString> {
    let mut normalized = Vec::new();
    let mut arguments = arguments.into_iter().peekable();

    while let Some(argument) = arguments.next() {
        let text = argument.to_str();
        if text.is_some_and(JoinUrl::looks_like_url) {
            normalized.push("--discovery".into());
        }
        let Some((key, flag)) = text.and_then(|text| parse_flag(text, sections)) else {
            normalized.push(argument);
            continue;
        };

        if flag.contains('=') {
            normalized.push(flag.into());
        } else if key.switch {
            // Accept `--pre-vote false`, because `false` cannot belong to anything else.
            match arguments.next_if(|word| is_boolean(word)) {
                Some(value) => normalized.push(format!("{flag}={}", value.display()).into()),
                None => normalized.push(flag.into()),
            }
        } else {
            // Copy the flag's value unchanged, even if it looks like a flag or a URL.
            normalized.push(flag.into());
            if let Some(value) = arguments.next() {
                normalized.push(value);
            }
        }
    }
    normalized
}

fn is_boolean(word: &OsStr) -> bool {
    word.to_str().and_then(input::parse_bool).is_some()
}

/// True for `solder --discovery URL` and `solder --name x`: the first word is a setting, and no
/// command follows. (etcdctl's flags may come before its commands.)
fn implies_serve(arguments: &[OsString], sections: Sections) -> bool {
    let mut words = arguments.iter().skip(1).map(|word| word.to_str().unwrap_or_default());
    let mut has_setting = false;

    while let Some(word) = words.next() {
        let supported_flag = parse_flag(word, sections).filter(|(key, _)| key.spec().is_some());
        let Some((key, flag)) = supported_flag else {
            // After a setting, another flag or a join URL still implies `serve`. Any other word is
            // a command.
            return has_setting && (word.starts_with('-') || JoinUrl::looks_like_url(word));
        };

        has_setting = true;
        let value_follows = !key.switch && !flag.contains('=');
        if value_follows {
            words.next();
        }
    }
    has_setting
}

/// If `argument` is a known flag, returns its key and the argument rewritten with two dashes.
fn parse_flag(argument: &str, sections: Sections) -> Option<(&'static Key, String)> {
    let flag = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'))?;
    let name = flag.split_once('=').map_or(flag, |(name, _)| name);
    let key = sections.find_key(name)?;
    Some((key, format!("--{flag}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_dashes_urls_and_a_missing_command() {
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

            assert_eq!(normalize_args(arguments, Sections::NONE), expected, "{line}");
        }
    }
}
