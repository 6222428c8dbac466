//! Value parsers for clap. They wrap `solder_base::input`, so that arguments are parsed in the same
//! way as settings.

use std::any::TypeId;
use std::env;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, Resettable, TypedValueParser as _};
use clap::{Arg, Command};
use solder_base::input::{self, DurationError, IntegerError};

use crate::Program;

/// An invalid value of a flag. clap adds the flag and the value to the message.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Integer(#[from] IntegerError),
    #[error("must be greater than zero, for example 10s, 5min or 1 day")]
    ZeroDuration,
    #[error("must be true or false")]
    NotBoolean,
    #[error("{0} is too large")]
    TooLarge(i64),
}

/// A number without a unit is in seconds.
pub fn duration(text: &str) -> Result<Duration, DurationError> {
    input::parse_duration(text, input::SECOND)
}

/// A duration that is not zero.
pub fn nonzero_duration(text: &str) -> Result<Duration, ValueError> {
    match duration(text)? {
        Duration::ZERO => Err(ValueError::ZeroDuration),
        time => Ok(time),
    }
}

pub(crate) fn boolean(text: &str) -> Result<bool, ValueError> {
    input::parse_bool(text).ok_or(ValueError::NotBoolean)
}

/// A whole number of a type that `range` fits into.
pub fn integer<T: TryFrom<i64>>(
    range: RangeInclusive<i64>,
) -> impl Fn(&str) -> Result<T, ValueError> + Clone + Send + Sync + 'static {
    move |text| {
        let number = input::parse_integer(text, range.clone())?;
        T::try_from(number).map_err(|_| ValueError::TooLarge(number))
    }
}

/// Makes `command` parse paths and numbers in the same way as the server's settings, and treat an
/// empty environment variable as unset.
pub(crate) fn use_config_parsers(command: Command) -> Command {
    command
        .mut_args(ignore_empty_variable)
        .mut_args(use_config_parser)
        .mut_subcommands(use_config_parsers)
}

fn ignore_empty_variable(arg: Arg) -> Arg {
    let value = arg.get_env().and_then(env::var_os);
    let is_empty = value.is_some_and(|value| input::unquote(&value.to_string_lossy()).is_empty());
    if is_empty { arg.env(Resettable::Reset) } else { arg }
}

fn use_config_parser(arg: Arg) -> Arg {
    let value_type = arg.get_value_parser().type_id();
    if value_type == TypeId::of::<PathBuf>() {
        let expand_home = |text: OsString| input::expand_home(text, input::home().as_deref());
        arg.value_parser(OsStringValueParser::new().try_map(expand_home))
    } else if value_type == TypeId::of::<i64>() {
        arg.value_parser(integer::<i64>(i64::MIN..=i64::MAX))
    } else {
        arg
    }
}

/// Unlike a hyphen, this never starts a flag.
pub const MINUS_SIGN: char = '−';

/// Gives a negative number a [`MINUS_SIGN`] if its command takes a list of values. That list would
/// swallow the flags after `-18` if [`allow_dashes`] applied.
pub(crate) fn mark_negative_numbers(mut args: Vec<OsString>, command: &Command) -> Vec<OsString> {
    let mut commands = Program::running().listed(|outline| outline.negative_values);
    let start = args.iter().position(|argument| command.find_subcommand(argument).is_some());
    if let Some(start) = start
        && let [group, name, values @ ..] = &mut args[start..]
        && commands.any(|listed| group == listed.0 && name == listed.1)
    {
        for value in values {
            if let Some(digits) = value.to_str().and_then(|text| text.strip_prefix('-'))
                && digits.starts_with(|first: char| first.is_ascii_digit() || first == '.')
            {
                *value = format!("{MINUS_SIGN}{digits}").into();
            }
        }
    }
    args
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
        // A flag whose value is optional would take the next flag as its value.
        let is_optional =
            !arg.is_positional() && arg.get_num_args().is_some_and(|count| count.min_values() == 0);
        if arg.get_action().takes_values() && !arg.is_last_set() && !is_optional {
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
    let name = rest.trim_prefix('-');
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
