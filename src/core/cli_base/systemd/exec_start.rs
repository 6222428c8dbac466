//! Finds the flags that the unit's `ExecStart=` passes to the server.
//!
//! An operator can add flags such as `--config-file` in a drop-in unit. Code that runs outside the
//! server needs those flags to arrive at the same settings. `systemctl show` prints the command
//! line without its quotes and with its variables unexpanded, so this module reconstructs it:
//!
//! ```text
//!   /usr/bin/solder serve --config-file /a b.toml --data-dir=${DIR}/x --no-mdns
//!   config-file = "/a b.toml", data-dir = "/mnt/x" (if DIR is /mnt), no-mdns = "true"
//! ```

use std::collections::BTreeMap;
use std::env;
use std::path::Path;

use solder_config::{Flags, Key, Sections};
use solder_join::JoinUrl;

use super::{UNIT, systemctl};

/// Returns `None` if the flags are unknown, for example because a script starts the server. The
/// caller must have the unit's environment.
pub fn flags(sections: Sections) -> Option<Flags> {
    let property = systemctl(&["show", "--property=ExecStart", UNIT]).ok()?;
    let environment = env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();

    flags_in(&property, &environment, sections)
}

/// Like `flags`, given the unit's property and environment.
pub(super) fn flags_in(
    property: &str,
    environment: &BTreeMap<String, String>,
    sections: Sections,
) -> Option<Flags> {
    let flags = parse(property, environment, sections)?;
    Some(Flags::from_pairs(flags.into_iter().map(|(name, value)| (name, Some(value)))))
}

/// Returns true if the service exists, and starts the same binary that this process runs.
pub fn runs_this_binary() -> bool {
    let property = systemctl(&["show", "--property=ExecStart", UNIT]).unwrap_or_default();
    let Some((_, rest)) = property.split_once("{ path=") else { return false };
    let (path, _) = rest.split_once(" ; ").unwrap_or_default();

    match (Path::new(path).canonicalize(), env::current_exe()) {
        (Ok(installed), Ok(own)) => installed == own,
        _ => false,
    }
}

/// Parses `ExecStart={ path=... ; argv[]=/usr/bin/solder serve --name x ; ignore_errors=...`.
/// systemd prints the arguments without quotes, so a value extends to the next flag.
fn parse(
    property: &str,
    environment: &BTreeMap<String, String>,
    sections: Sections,
) -> Option<BTreeMap<&'static str, String>> {
    let (_, rest) = property.split_once("argv[]=")?;
    let (command_line, _) = rest.split_once(" ; ignore_errors=")?;
    let words = expand_variables(command_line, environment)?;

    let mut words = words.iter().map(String::as_str).peekable();
    if !Path::new(words.next()?).ends_with("solder") {
        return None;
    }
    words.next_if_eq(&"serve");

    let mut flags = BTreeMap::new();
    while let Some(word) = words.next() {
        // `solder serve URL` is short for `solder serve --discovery URL`.
        if JoinUrl::looks_like_url(word) {
            flags.insert("discovery", word.to_owned());
            continue;
        }

        let (key, inline_value) = parse_flag(word, sections)?;
        // A switch needs no value. Any other flag takes the next word, whatever it looks like.
        let first_word = inline_value.or_else(|| words.next_if(|_| !key.switch));
        let mut value = Vec::from_iter(first_word);

        // A URL after a value is the join URL, unless it is an argument of the alert program.
        let continues_value = |word: &&str| {
            parse_flag(word, sections).is_none()
                && (key.name == "on-alert" || !JoinUrl::looks_like_url(word))
        };
        while let Some(word) = words.next_if(continues_value) {
            value.push(word);
        }

        let value = if value.is_empty() { "true".to_owned() } else { value.join(" ") };
        flags.insert(key.name, value);
    }
    Some(flags)
}

/// Parses `--name` or `--name=value`. Returns `None` unless it names one of the server's settings.
fn parse_flag(word: &str, sections: Sections) -> Option<(&'static Key, Option<&str>)> {
    let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
    match flag.split_once('=') {
        Some((name, value)) => Some((sections.find_key(name)?, Some(value))),
        None => Some((sections.find_key(flag)?, None)),
    }
}

/// Splits the command line, and expands variables as systemd.service(5) describes. `$NAME` as a
/// whole word becomes any number of words. `${NAME}` is replaced within its word.
fn expand_variables(
    command_line: &str,
    environment: &BTreeMap<String, String>,
) -> Option<Vec<String>> {
    let value = |name: &str| environment.get(name).map_or("", String::as_str);
    let mut words = Vec::new();
    for mut word in command_line.split(' ') {
        if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with(['{', '$'])) {
            words.extend(shlex::split(value(name))?);
            continue;
        }

        let mut expanded = String::new();
        while let Some((before, rest)) = word.split_once("${") {
            let (name, after) = rest.split_once('}')?;
            expanded.extend([before, value(name)]);
            word = after;
        }
        words.push(expanded + word);
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags_of(command_line: &str) -> Option<String> {
        let environment = [("OPTIONS", "--name 'the hall'"), ("DIR", "/mnt")];
        let environment =
            environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let property =
            format!("ExecStart={{ path=x ; argv[]={command_line} ; ignore_errors=no ; pid=0 }}");
        let flags = parse(&property, &environment, Sections::NONE)?;
        Some(Vec::from_iter(flags.iter().map(|(name, value)| format!("{name}={value}"))).join(","))
    }

    #[test]
    fn finds_the_flags_of_the_server() {
        for (arguments, expected) in [
            ("serve", ""),
            ("serve --config-file /a b.toml --no-mdns", "config-file=/a b.toml,no-mdns=true"),
            ("-name=a --name b --no-mdns no", "name=b,no-mdns=no"),
            ("serve $OPTIONS $UNSET --data-dir=${DIR}/x", "data-dir=/mnt/x,name=the hall"),
            ("serve --name a https://b/join/c", "discovery=https://b/join/c,name=a"),
            ("serve --on-alert /bin/curl -s https://b/c", "on-alert=/bin/curl -s https://b/c"),
        ] {
            assert_eq!(
                flags_of(&format!("/usr/bin/solder {arguments}")).as_deref(),
                Some(expected)
            );
        }
    }

    #[test]
    fn the_flags_of_a_wrapper_are_unknown() {
        assert_eq!(flags_of("/bin/sh -c exec solder serve"), None);
    }
}
