//! The filters of templates: those that read the text of a key as something else, and those that write a value for a kind of file.

use minijinja::{
    Environment, Error, ErrorKind, State, Value, filters,
    value::{Kwargs, ValueKind},
};

use super::quote;
use crate::input;

/// The beginning of a value that a message repeats.
const SHOWN_LETTERS: usize = 40;

pub(super) fn add(jinja: &mut Environment<'_>) {
    jinja.add_filter(
        "int",
        |state: &State, value: &Value, default: Option<Value>, base: Option<u32>, named: Kwargs| {
            to_number(value, |value| filters::int(state, value, default, base, named))
        },
    );
    jinja.add_filter("float", |state: &State, value: &Value, default: Option<Value>, named: Kwargs| {
        to_number(value, |value| filters::float(state, value, default, named))
    });
    jinja.add_filter("bool", to_bool);
    jinja.add_function("json", from_json);
    jinja.add_filter("from_json", from_json);
    for name in ["json", "to_json", "tojson"] {
        jinja.add_filter(name, to_json);
    }
    jinja.add_filter("yaml", |value: &Value, named: Kwargs| {
        to_json(value, named).map(|json| quote::yaml(&json))
    });
    jinja.add_filter("shell", |value: &Value| defined(value).map(|value| quote::shell(&value.to_string())));
    jinja.add_filter("ini", |value: &Value| defined(value).map(|value| quote::ini(&value.to_string())));
}

pub(super) fn wrong(why: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, why)
}

/// Refuses a value that is undefined or holds such a one, which would be written as nothing or as null.
pub(super) fn defined(value: &Value) -> Result<&Value, Error> {
    /// As deep as JSON is read.
    const DEPTH_MAX: usize = 128;
    fn check(value: &Value, depth: usize) -> Result<(), Error> {
        match value.kind() {
            _ if depth > DEPTH_MAX => Err(wrong("a value is nested too deeply".to_owned())),
            ValueKind::Undefined => Err(ErrorKind::UndefinedError.into()),
            ValueKind::Seq => value.try_iter()?.try_for_each(|item| check(&item, depth + 1)),
            ValueKind::Map => value.try_iter()?.try_for_each(|key| check(&value.get_item(&key)?, depth + 1)),
            _ => Ok(()),
        }
    }
    check(value, 0).map(|()| value)
}

fn from_json(text: &Value) -> Result<Value, Error> {
    serde_json::from_str(defined(text)?.to_string().trim_start_matches('\u{feff}'))
        .map_err(|error| wrong(format!("the value is no JSON: {error}")))
}

/// With `indent=`, each part has a line.
fn to_json(value: &Value, named: Kwargs) -> Result<String, Error> {
    let write = if named.get::<Option<usize>>("indent")?.is_some() {
        serde_json::to_string_pretty
    } else {
        serde_json::to_string
    };
    named.assert_all_used()?;
    write(defined(value)?).map_err(|error| wrong(format!("the value cannot be written as JSON: {error}")))
}

/// Values of keys are texts, and "false" is one that is not empty.
fn to_bool(value: &Value) -> Result<bool, Error> {
    let Some(text) = defined(value)?.as_str().filter(|text| !text.is_empty()) else {
        return Ok(value.is_true());
    };
    input::switch(text)
        .ok_or_else(|| wrong(format!("{text:?} is none of true, false, yes, no, on, off, 1, 0")))
}

/// A value that was put from a pipe or a file ends with a line break. The engine's filters would refuse it, or silently take their default.
fn to_number(value: &Value, convert: impl FnOnce(&Value) -> Result<Value, Error>) -> Result<Value, Error> {
    let Some(text) = value.as_str() else { return convert(value) };
    // A sensor's "nan" would become 0.
    let number = Some(input::bare(text)).filter(|text| text.parse().ok().is_none_or(f64::is_finite));
    convert(&number.unwrap_or_default().into()).map_err(|error| match error.kind() {
        ErrorKind::InvalidOperation => {
            wrong(format!("{:?} is no number", text.chars().take(SHOWN_LETTERS).collect::<String>()))
        }
        _ => error,
    })
}
