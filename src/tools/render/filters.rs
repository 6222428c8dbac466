//! The template filters that convert, validate or quote a value, as in `{{ get('port') | int }}`.
//!
//! Any client may have written a stored value, so a template uses these filters to keep a bad value
//! out of a config file. All of them reject undefined values and missing keys.

use std::net::IpAddr;

use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value, filters};
use solder_base::input;

use super::functions::RenderContext;
use super::{missing, quote};

/// The number of characters of a value that an error message shows.
const PREVIEW_CHARS: usize = 40;

/// The limits of DNS for a whole name, and for each part between its dots.
const HOSTNAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// Matches the nesting limit of the JSON parser.
const DEPTH_MAX: usize = 128;

/// Windows editors put this character at the start of a file.
pub(super) const BYTE_ORDER_MARK: char = '\u{feff}';

/// A check that a template can use as a filter (`x | word`), which fails for an invalid value, or
/// as a test (`x is word`).
#[derive(Clone, Copy)]
struct Validator {
    name: &'static str,
    /// Describes the valid values, for an error message.
    expected: &'static str,
    is_valid: fn(&str) -> bool,
}

const VALIDATORS: [Validator; 3] = [
    Validator {
        name: "word",
        expected: "a single word of letters, digits and -_.:",
        is_valid: is_word,
    },
    Validator { name: "address", expected: "an IP address", is_valid: is_address },
    Validator { name: "hostname", expected: "a host name", is_valid: is_hostname },
];

impl Validator {
    fn add_to(self, jinja: &mut Environment<'_>, context: RenderContext) {
        let lines = context.lines.clone();
        jinja.add_filter(self.name, move |value: &Value| self.validate(value, &context));
        jinja.add_test(self.name, move |value: &Value| {
            // The line break check (`lines`) may render a second time, with stored line breaks
            // replaced by marks. The test must give the same result both times.
            let text = lines.unmarked(value).to_string();
            (self.is_valid)(trim(&text))
        });
    }

    /// Returns the trimmed value if it is valid.
    fn validate(&self, value: &Value, context: &RenderContext) -> Result<String, Error> {
        let text = require_defined(value)?.to_string();
        let trimmed = trim(&text);
        if (self.is_valid)(trimmed) {
            return Ok(trimmed.to_owned());
        }

        let origin = match context.reader().origin_of(&text) {
            Some(origin) => format!(" in {origin}"),
            None => String::new(),
        };
        Err(template_error(format!("{:?}{origin} is not {}", preview(&text), self.expected)))
    }
}

pub(super) fn add(jinja: &mut Environment<'_>, context: &RenderContext) {
    for validator in VALIDATORS {
        validator.add_to(jinja, context.clone());
    }

    // `raw` changes nothing. `line_filters` wraps it to allow the value's line breaks.
    jinja.add_filter("raw", |value: &Value| require_defined(value).cloned());
    jinja.add_filter("int", to_int);
    jinja.add_filter("float", to_float);
    jinja.add_filter("bool", to_bool);

    for name in ["json", "to_json", "tojson"] {
        jinja.add_filter(name, to_json);
    }
    jinja.add_filter("yaml", to_yaml);
    jinja.add_filter("shell", to_shell_word);
    add_quoting_filter(jinja, context.clone(), "ini", quote::ini);
    add_quoting_filter(jinja, context.clone(), "systemd", quote::systemd);

    let context = context.clone();
    jinja.add_filter("systemd_env", move |value: &Value| to_systemd_env(value, &context));
}

fn to_systemd_env(value: &Value, context: &RenderContext) -> Result<String, Error> {
    let text = require_defined(value)?.to_string();
    quote::systemd_env(&text).map_err(|error| {
        let origin = context.reader().origin_of(&text).unwrap_or_else(|| "the value".to_owned());
        template_error(format!("{origin} {error}"))
    })
}

/// Adds the filter for a format that cannot hold every character. `quote` returns such a character
/// as its error.
fn add_quoting_filter(
    jinja: &mut Environment<'_>,
    context: RenderContext,
    name: &'static str,
    quote: fn(&str) -> Result<String, char>,
) {
    jinja.add_filter(name, move |value: &Value| {
        let text = require_defined(value)?.to_string();
        quote(&text).map_err(|rejected| quoting_error(&context, name, &text, rejected))
    });
}

fn quoting_error(context: &RenderContext, filter: &str, text: &str, rejected: char) -> Error {
    let origin = context.reader().origin_of(text).unwrap_or_else(|| "the value".to_owned());
    template_error(format!(
        "{origin} contains {rejected:?}, which `{filter}` cannot write. \
         Remove it, for example with `trim`"
    ))
}

/// No common config format gives these characters a meaning within a word.
pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|char| char.is_alphanumeric() || "-_.:".contains(char))
}

fn is_address(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok()
}

fn is_hostname(text: &str) -> bool {
    text.len() <= HOSTNAME_BYTES_MAX && text.split('.').all(is_hostname_label)
}

/// Underscores are allowed, because service records and many LANs use them.
fn is_hostname_label(label: &str) -> bool {
    let has_valid_bytes =
        label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let has_valid_length = (1..=LABEL_BYTES_MAX).contains(&label.len());
    has_valid_bytes && has_valid_length && !label.starts_with('-') && !label.ends_with('-')
}

fn trim(text: &str) -> &str {
    text.trim_start_matches(BYTE_ORDER_MARK).trim()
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
    check_defined(value, 0)?;
    Ok(value)
}

fn check_defined(value: &Value, depth: usize) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(template_error("a value is nested too deeply"));
    }
    // For a missing key, `get` returns a placeholder that the template engine considers defined.
    let is_missing_key = missing::record_use(value);
    if is_missing_key {
        return Err(ErrorKind::UndefinedError.into());
    }

    match value.kind() {
        ValueKind::Undefined => return Err(ErrorKind::UndefinedError.into()),
        ValueKind::Seq => {
            for item in value.try_iter()? {
                check_defined(&item, depth + 1)?;
            }
        }
        ValueKind::Map => {
            for key in value.try_iter()? {
                check_defined(&value.get_item(&key)?, depth + 1)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Serializes a value as JSON. With `indent=`, the output is pretty-printed.
fn to_json(value: &Value, kwargs: Kwargs) -> Result<String, Error> {
    let is_pretty = kwargs.get::<Option<usize>>("indent")?.is_some();
    kwargs.assert_all_used()?;
    require_defined(value)?;

    let json =
        if is_pretty { serde_json::to_string_pretty(value) } else { serde_json::to_string(value) };
    json.map_err(|error| template_error(format!("the value cannot be written as JSON: {error}")))
}

fn to_yaml(value: &Value, kwargs: Kwargs) -> Result<String, Error> {
    let json = to_json(value, kwargs)?;
    Ok(quote::yaml(&json))
}

fn to_shell_word(value: &Value) -> Result<String, Error> {
    let text = require_defined(value)?.to_string();
    Ok(quote::shell(&text))
}

/// Parses strings such as "false" and "off". Stored values are strings, and Jinja treats any
/// non-empty string as true.
fn to_bool(value: &Value) -> Result<bool, Error> {
    match require_defined(value)?.as_str() {
        None | Some("") => Ok(value.is_true()),
        Some(text) => input::parse_bool(text).ok_or_else(|| {
            template_error(format!("{text:?} is not true, false, yes, no, on, off, 1 or 0"))
        }),
    }
}

fn to_int(
    state: &State,
    value: &Value,
    default: Option<Value>,
    base: Option<u32>,
    kwargs: Kwargs,
) -> Result<Value, Error> {
    to_number(value, |value| filters::int(state, value, default, base, kwargs))
}

fn to_float(
    state: &State,
    value: &Value,
    default: Option<Value>,
    kwargs: Kwargs,
) -> Result<Value, Error> {
    to_number(value, |value| filters::float(state, value, default, kwargs))
}

/// Trims a string before `convert` parses it. A value that was put from a pipe or a file ends with
/// a line break, and the engine's filters would reject it or silently use their default.
fn to_number(
    value: &Value,
    convert: impl FnOnce(&Value) -> Result<Value, Error>,
) -> Result<Value, Error> {
    let Some(text) = require_defined(value)?.as_str() else { return convert(value) };

    // A sensor's "nan" would become 0, so replace it with a string that does not parse.
    let trimmed = input::unquote(text);
    let is_nan_or_infinite = trimmed.parse::<f64>().is_ok_and(|number| !number.is_finite());
    let number = if is_nan_or_infinite { "" } else { trimmed };

    match convert(&number.into()) {
        Err(error) if error.kind() == ErrorKind::InvalidOperation => {
            Err(template_error(format!("{:?} is not a number", preview(text))))
        }
        result => result,
    }
}
