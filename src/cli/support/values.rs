//! Value parsers for clap. They wrap `solder_base::input`, so that arguments are parsed in the same
//! way as settings.

use std::any::TypeId;
use std::env;
use std::ffi::{OsStr, OsString};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, Resettable, TypedValueParser as _};
use clap::{Arg, Command};
use solder_base::input;

/// A number without a unit is in seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    input::parse_duration(text, input::SECOND)
}

/// A duration that is not zero.
pub(crate) fn nonzero_duration(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => {
            Err("must be greater than zero, for example 10s, 5min or 1 day".to_owned())
        }
        time => Ok(time),
    }
}

pub(crate) fn boolean(text: &str) -> Result<bool, String> {
    input::parse_bool(text).ok_or_else(|| "must be true or false".to_owned())
}

/// A whole number of a type that `range` fits into.
pub(crate) fn integer<T: TryFrom<i64>>(
    range: RangeInclusive<i64>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {
    move |text| {
        let number = input::parse_integer(text, range.clone())?;
        T::try_from(number).map_err(|_| format!("{number} is too large"))
    }
}

/// Parses paths and numbers of `command` in the same way as settings, and ignores empty variables
/// as they do.
pub(crate) fn use_config_parsers(command: Command) -> Command {
    let path = |text: OsString| input::expand_home(text, input::home().as_deref());
    let is_blank = |text: OsString| input::unquote(&text.to_string_lossy()).is_empty();
    let is_empty = |name: &OsStr| env::var_os(name).is_some_and(is_blank);
    let variable = |arg: Arg| {
        if arg.get_env().is_some_and(is_empty) { arg.env(Resettable::Reset) } else { arg }
    };
    let reader = |arg: Arg| match arg.get_value_parser().type_id() {
        kind if kind == TypeId::of::<PathBuf>() => {
            arg.value_parser(OsStringValueParser::new().try_map(path))
        }
        kind if kind == TypeId::of::<i64>() => {
            arg.value_parser(integer::<i64>(i64::MIN..=i64::MAX))
        }
        _ => arg,
    };
    command.mut_args(variable).mut_args(reader).mut_subcommands(use_config_parsers)
}

/// Allows values that start with a dash, but only if some argument cannot be a flag, as in
/// `put temp -5`. Otherwise a misspelt flag remains an error.
pub(crate) fn allow_dashes(command: Command, args: &[OsString]) -> Command {
    let before_separator = args.iter().take_while(|argument| *argument != "--");
    if before_separator.filter_map(|argument| argument.to_str()).any(is_dashed_value) {
        allow_hyphen_values(command)
    } else {
        command
    }
}

fn allow_hyphen_values(command: Command) -> Command {
    let allow = |arg: Arg| {
        if arg.get_action().takes_values() && !arg.is_last_set() {
            arg.allow_hyphen_values(true)
        } else {
            arg
        }
    };
    command.mut_args(allow).mut_subcommands(allow_hyphen_values)
}

/// `-5`, `-`, `-----BEGIN`, `- a list`; but not `-w`, `--prefix` or `--lease=7`.
fn is_dashed_value(argument: &str) -> bool {
    let Some(rest) = argument.strip_prefix('-') else { return false };
    let name = rest.strip_prefix('-').unwrap_or(rest);
    let name = name.split('=').next().unwrap_or_default();
    !name.starts_with(|first: char| first.is_ascii_alphabetic())
        || name.contains(char::is_whitespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_begin_with_a_dash() {
        for value in
            ["-5", "-.5", "-", "-5°C", "-----BEGIN X-----", "- a", "---\na: b", "--no flag at all"]
        {
            assert!(is_dashed_value(value), "{value}");
        }
        for flag in ["-w", "-wjson", "--prefix", "--if-value=a b", "x", ""] {
            assert!(!is_dashed_value(flag), "{flag}");
        }
    }
}
