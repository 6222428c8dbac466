//! Replaces the line breaks in template values with marks, and back.
//!
//! A *mark* is an unassigned code point that stands for one CR, LF or NUL in a stored string. It
//! also encodes the index of that string, so that an error can name the key. `lines` uses marks to
//! find out which line breaks of a rendered file are stored data.
//!
//! ```text
//!   code point = FIRST_MARK + 3 * index of the string + position in BREAKS
//! ```

use minijinja::Value;
use minijinja::value::ValueKind;

/// The characters that count as line breaks.
const BREAKS: [char; 3] = ['\n', '\r', '\0'];

/// Marks use planes 4 to 13, in which Unicode has no characters.
const FIRST_MARK: u32 = 0x4_0000;
const MARKS_MAX: usize = 0xa_0000;

/// How many strings can have their own marks. Any further strings share the last marks.
const STRINGS_MAX: usize = MARKS_MAX / BREAKS.len();

struct Mark {
    string_index: usize,
    original: char,
}

impl Mark {
    /// Returns `None` if the original character is not a line break.
    fn encode(&self) -> Option<char> {
        let position = BREAKS.iter().position(|&char| char == self.original)?;
        let offset = self.string_index.min(STRINGS_MAX - 1) * BREAKS.len() + position;
        char::from_u32(FIRST_MARK + offset as u32)
    }

    fn decode(char: char) -> Option<Mark> {
        let offset = u32::from(char).checked_sub(FIRST_MARK)? as usize;
        let string_index = offset / BREAKS.len();
        if string_index >= STRINGS_MAX {
            return None;
        }
        Some(Mark { string_index, original: BREAKS[offset % BREAKS.len()] })
    }
}

pub(super) fn has_break(text: &str) -> bool {
    text.contains(BREAKS)
}

pub(super) fn has_mark(text: &str) -> bool {
    first_string_index(text).is_some()
}

/// The index of the stored string that the first mark in `text` belongs to.
pub(super) fn first_string_index(text: &str) -> Option<usize> {
    let mark = text.chars().find_map(Mark::decode)?;
    Some(mark.string_index)
}

/// Replaces the line breaks in `text` with the marks of a stored string.
pub(super) fn mark(text: &str, string_index: usize) -> String {
    let mark_char = |original| Mark { string_index, original }.encode().unwrap_or(original);
    text.chars().map(mark_char).collect()
}

pub(super) fn unmark_char(char: char) -> char {
    Mark::decode(char).map_or(char, |mark| mark.original)
}

pub(super) fn unmark(text: &str) -> String {
    text.chars().map(unmark_char).collect()
}

pub(super) fn unmark_value(value: &Value) -> Value {
    map_strings(value, has_mark, &mut |text| unmark(&text.to_string()))
}

/// Marks the line breaks of `part`, which a filter has derived from the marked text `subject`.
///
/// A subject can have line breaks of the template as well as marks. If `part` is a substring of
/// such a subject, it gets the marks that it has there. Otherwise all its line breaks count as
/// stored.
pub(super) fn restore_marks(part: &str, subject: &str, string_index: usize) -> String {
    if has_break(subject) {
        let plain = unmark(subject);
        if let Some(start) = plain.find(part) {
            // A mark has more bytes than a line break, so count characters.
            let chars_before = plain[..start].chars().count();
            return subject.chars().skip(chars_before).take(part.chars().count()).collect();
        }
    }
    mark(part, string_index)
}

/// Converts the strings for which `applies` is true, also within lists and mappings.
pub(super) fn map_strings(
    value: &Value,
    applies: fn(&str) -> bool,
    convert: &mut dyn FnMut(&Value) -> String,
) -> Value {
    if !any_string(value, applies) {
        return value.clone();
    }

    match value.kind() {
        ValueKind::String => convert(value).into(),
        ValueKind::Map => {
            let pairs = items(value).map(|key| {
                let new_key = map_strings(&key, applies, convert);
                let item = value.get_item(&key).unwrap_or_default();
                (new_key, map_strings(&item, applies, convert))
            });
            Value::from_pairs(pairs)
        }
        _ => items(value).map(|item| map_strings(&item, applies, convert)).collect(),
    }
}

/// Whether `applies` is true for any string in `value`, also within lists and mappings.
fn any_string(value: &Value, applies: fn(&str) -> bool) -> bool {
    match value.kind() {
        ValueKind::String => value.as_str().is_some_and(applies),
        ValueKind::Map if !value.is_kwargs() => items(value).any(|key| {
            any_string(&key, applies)
                || value.get_item(&key).is_ok_and(|item| any_string(&item, applies))
        }),
        ValueKind::Seq | ValueKind::Iterable => items(value).any(|item| any_string(&item, applies)),
        _ => false,
    }
}

/// The items of a list, or the keys of a mapping.
fn items(value: &Value) -> impl Iterator<Item = Value> {
    value.try_iter().into_iter().flatten()
}
