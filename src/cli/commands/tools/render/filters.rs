//! Filters that convert, validate or quote a value.

use std::net::IpAddr;

use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value, filters};
use solder_base::input;

use super::functions::RenderContext;
use super::{missing, quote};

/// The number of characters of a value that an error message shows.
const PREVIEW_CHARS: usize = 40;

/// The name of a validating filter, what it accepts, and its test.
type Validator = (&'static str, &'static str, fn(&str) -> bool);

const VALIDATORS: [Validator; 3] = [
    ("word", "a single word of letters, digits and -_.:", is_word),
    ("address", "an IP address", |text| text.parse::<IpAddr>().is_ok()),
    ("hostname", "a host name", is_hostname),
];

pub(super) fn add(jinja: &mut Environment<'_>, context: &RenderContext) {
    for (name, expected, is_valid) in VALIDATORS {
        let (context, lines) = (context.clone(), context.lines.clone());
        jinja.add_filter(name, move |value: &Value| {
            let text = require_defined(value)?.to_string();
            if is_valid(trim(&text)) {
                return Ok(trim(&text).to_owned());
            }
            let origin = context.reader().origin_of(&text).map(|origin| format!(" in {origin}"));
            let origin = origin.unwrap_or_default();
            Err(template_error(format!("{:?}{origin} is not {expected}", preview(&text))))
        });
        jinja.add_test(name, move |value: &Value| {
            is_valid(trim(&lines.unmarked(value).to_string()))
        });
    }
    jinja.add_filter("raw", |value: &Value| require_defined(value).cloned());
    jinja.add_filter(
        "int",
        |state: &State,
         value: &Value,
         default: Option<Value>,
         base: Option<u32>,
         kwargs: Kwargs| {
            to_number(value, |value| filters::int(state, value, default, base, kwargs))
        },
    );
    jinja.add_filter(
        "float",
        |state: &State, value: &Value, default: Option<Value>, kwargs: Kwargs| {
            to_number(value, |value| filters::float(state, value, default, kwargs))
        },
    );
    jinja.add_filter("bool", to_bool);
    for name in ["json", "to_json", "tojson"] {
        jinja.add_filter(name, to_json);
    }
    jinja.add_filter("yaml", |value: &Value, kwargs: Kwargs| {
        to_json(value, kwargs).map(|json| quote::yaml(&json))
    });
    jinja.add_filter("shell", |value: &Value| {
        require_defined(value).map(|value| quote::shell(&value.to_string()))
    });
    for (name, quote) in [("ini", quote::ini as fn(&str) -> _), ("systemd", quote::systemd)] {
        let context = context.clone();
        jinja.add_filter(name, move |value: &Value| {
            let text = require_defined(value)?.to_string();
            quote(&text).map_err(|char: char| {
                let origin = context.reader().origin_of(&text).unwrap_or_else(|| "the value".to_owned());
                template_error(format!("{origin} contains {char:?}, which `{name}` cannot write. Remove it, for example with `trim`"))
            })
        });
    }
}

/// No common config format gives these characters a meaning within a word.
pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|char| char.is_alphanumeric() || "-_.:".contains(char))
}

/// The limits are those of DNS. Underscores are allowed, because service records and many LANs use
/// them.
fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_valid_bytes =
            label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        has_valid_bytes
            && (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

fn trim(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

fn preview(text: &str) -> String {
    text.chars().take(PREVIEW_CHARS).collect()
}

pub(super) fn template_error(reason: impl ToString) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason.to_string())
}

/// Rejects a value that is undefined or contains an undefined value. It would otherwise render as
/// nothing or as null.
pub(super) fn require_defined(value: &Value) -> Result<&Value, Error> {
    /// Matches the nesting limit of the JSON parser.
    const DEPTH_MAX: usize = 128;
    fn check(value: &Value, depth: usize) -> Result<(), Error> {
        match value.kind() {
            _ if depth > DEPTH_MAX => {
                Err(template_error("a value is nested too deeply".to_owned()))
            }
            ValueKind::Undefined => Err(ErrorKind::UndefinedError.into()),
            _ if missing::is_used_missing(value) => Err(ErrorKind::UndefinedError.into()),
            ValueKind::Seq => value.try_iter()?.try_for_each(|item| check(&item, depth + 1)),
            ValueKind::Map => {
                value.try_iter()?.try_for_each(|key| check(&value.get_item(&key)?, depth + 1))
            }
            _ => Ok(()),
        }
    }
    check(value, 0).map(|()| value)
}

/// Serializes a value as JSON. With `indent=`, the output is pretty-printed.
fn to_json(value: &Value, kwargs: Kwargs) -> Result<String, Error> {
    let is_pretty = kwargs.get::<Option<usize>>("indent")?.is_some();
    let write = if is_pretty { serde_json::to_string_pretty } else { serde_json::to_string };
    kwargs.assert_all_used()?;
    write(require_defined(value)?)
        .map_err(|error| template_error(format!("the value cannot be written as JSON: {error}")))
}

/// Parses strings such as "false" and "off". Stored values are strings, and Jinja treats any
/// non-empty string as true.
fn to_bool(value: &Value) -> Result<bool, Error> {
    let Some(text) = require_defined(value)?.as_str().filter(|text| !text.is_empty()) else {
        return Ok(value.is_true());
    };
    input::parse_bool(text).ok_or_else(|| {
        template_error(format!("{text:?} is not true, false, yes, no, on, off, 1 or 0"))
    })
}

/// Trims a string before `convert` parses it. A value that was put from a pipe or a file ends with
/// a line break, and the engine's filters would reject it or silently use their default.
fn to_number(
    value: &Value,
    convert: impl FnOnce(&Value) -> Result<Value, Error>,
) -> Result<Value, Error> {
    let Some(text) = require_defined(value)?.as_str() else { return convert(value) };
    // A sensor's "nan" would become 0.
    let number =
        Some(input::unquote(text)).filter(|text| text.parse().ok().is_none_or(f64::is_finite));
    convert(&number.unwrap_or_default().into()).map_err(|error| match error.kind() {
        ErrorKind::InvalidOperation => {
            template_error(format!("{:?} is not a number", preview(text)))
        }
        _ => error,
    })
}
