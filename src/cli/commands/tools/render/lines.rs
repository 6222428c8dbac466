//! Keeps stored data from adding lines to a rendered file.
//!
//! The template engine cannot tell where a string came from. So a template that reads line breaks
//! and prints line breaks is rendered a second time. In that pass, each stored CR, LF and NUL is
//! replaced by a *mark*: an unassigned code point that identifies the stored string. The marks then
//! show which line breaks of the output are stored data.
//!
//! ```text
//!   pass 1   address=/a.lan/10.0.0.9\nconf-script=x\n      the result
//!   pass 2   address=/a.lan/10.0.0.9#conf-script=x\n       a mark in the middle of a line: rejected
//! ```
//!
//! The second pass never changes the result. If it differs in more than its marks, it proves
//! nothing, and the result is rejected too.
//!
//! A stored line break is accepted if it passes through an allowing filter such as `raw`, or ends a
//! line. Without `--strict`, it is also accepted if its value stands alone on its line, as for a
//! key that holds a block of lines.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, Value};

const BREAKS: [char; 3] = ['\n', '\r', '\0'];

/// Unicode has no characters in planes 4 to 13. Each stored string gets three marks, one for each
/// of `BREAKS`.
const FIRST_MARK: u32 = 0x4_0000;
const STRINGS_MAX: usize = 0xa_0000 / 3;

/// The filters whose output may contain stored line breaks ("allowing filters").
const ALLOWING_FILTERS: [&str; 8] =
    ["raw", "indent", "shell", "json", "to_json", "tojson", "yaml", "pprint"];

/// The filters that would treat a mark differently from a line break.
const INSPECTING_FILTERS: [&str; 16] = [
    "trim",
    "split",
    "lines",
    "replace",
    "title",
    "capitalize",
    "int",
    "float",
    "bool",
    "word",
    "address",
    "hostname",
    "ini",
    "systemd",
    "format",
    "string",
];

/// Why the output is rejected, with the stored string that is responsible.
pub(super) enum Violation {
    WithinLine(Value),
    /// Only with `--strict`.
    WholeLines(Value),
    Untraceable(Value),
}

#[derive(Clone, Default)]
pub(super) struct LineTracker(Arc<Mutex<TrackerState>>);

#[derive(Default)]
struct TrackerState {
    is_second_pass: bool,
    /// The stored strings that contain line breaks. A mark encodes an index into this list.
    strings: Vec<Value>,
    indexes: HashMap<Value, usize>,
    /// The strings that consist of nothing but stored data, with and without marks, in the form
    /// that `normalize` returns.
    stored_lines: HashSet<String>,
    /// The last output of an allowing filter.
    allowed: Option<Value>,
    has_printed_break: bool,
    violation: Option<Violation>,
}

impl LineTracker {
    fn state(&self) -> MutexGuard<'_, TrackerState> {
        self.0.lock().expect("one thread uses it")
    }

    /// Every value that a template gets from the store must pass through here.
    pub(super) fn track(&self, value: Value) -> Value {
        let mut state = self.state();
        let marked = map_strings(&value, has_break, &mut |string| {
            let next = state.strings.len();
            let index = *state.indexes.entry(string.clone()).or_insert(next);
            if index == next {
                state.strings.push(string.clone());
            }
            let marked = mark(string.as_str().unwrap_or_default(), index);
            state.stored_lines.extend([normalize(&marked), normalize(&string.to_string())]);
            marked
        });
        if state.is_second_pass { marked } else { value }
    }

    /// Returns the value as the first pass sees it.
    pub(super) fn unmarked(&self, value: &Value) -> Value {
        if self.state().is_second_pass { unmark_value(value) } else { value.clone() }
    }

    /// Records the value of an expression, and returns what to print for it.
    pub(super) fn print(&self, value: &Value) -> Value {
        // Lists and mappings are printed with escapes.
        let Some(text) = value.as_str() else { return self.unmarked(value) };
        let mut state = self.state();
        state.has_printed_break |= state.allowed.take().as_ref() != Some(value) && has_break(text);
        value.clone()
    }

    /// Wraps the filters and methods that deal with line breaks. Call it after all filters are
    /// added.
    pub(super) fn install(&self, jinja: &mut Environment<'static>) {
        let original = Arc::new(jinja.clone());
        for name in ALLOWING_FILTERS.into_iter().chain(INSPECTING_FILTERS) {
            let (tracker, original) = (self.clone(), original.clone());
            jinja.add_filter(name, move |args: Rest<ValueOrKwargs>| {
                let args = args.into_values();
                let call = |args: &[Value]| original.empty_state().apply_filter(name, args);
                if ALLOWING_FILTERS.contains(&name) {
                    tracker.allow(name, &args, call)
                } else {
                    tracker.inspect(&args, call)
                }
            });
        }
        let tracker = self.clone();
        jinja.set_unknown_method_callback(move |state, value, name, rest| {
            let mut call = |all: &[Value]| {
                minijinja_contrib::pycompat::unknown_method_callback(
                    state,
                    &all[0],
                    name,
                    &all[1..],
                )
            };
            let all = [std::slice::from_ref(value), rest].concat();
            if value.as_str().is_some() { tracker.inspect(&all, call) } else { call(&all) }
        });
    }

    /// Calls an allowing filter. The marks are removed from its arguments, so its line breaks count
    /// as the template's own.
    fn allow(
        &self,
        name: &str,
        args: &[Value],
        call: impl Fn(&[Value]) -> Result<Value, Error>,
    ) -> Result<Value, Error> {
        // Indenting a block of the template does not make the values within its lines safe.
        let block = args
            .first()
            .and_then(Value::as_str)
            .filter(|text| name == "indent" && text.contains('\n'));
        let mut plain = Vec::from_iter(args.iter().map(|argument| self.unmarked(argument)));
        let mut output = call(&plain)?;
        if name == "indent" {
            // Indent a two-line sample with the same arguments, to learn the indentation that they
            // produce.
            plain[0] = "a\nb".into();
            let sample = call(&plain)?.to_string();
            let indentation = sample.lines().last().unwrap_or_default().trim_end_matches('b');
            output = indent_rare_breaks(&output.to_string(), indentation).into();
        }
        let mut state = self.state();
        state.has_printed_break |=
            block.is_some_and(|block| !state.stored_lines.contains(&normalize(block)));
        state.violation = state.violation.take().or_else(|| state.find_violation(block?, false));
        state.allowed = Some(output.clone());
        Ok(output)
    }

    /// Calls a function as the first pass does, and restores the marks in its result.
    ///
    /// The result for the unmarked arguments is authoritative. If a call with marked arguments
    /// gives the same result apart from the marks, that marked result is used. Otherwise
    /// `restore_marks` adds them.
    fn inspect(
        &self,
        args: &[Value],
        mut call: impl FnMut(&[Value]) -> Result<Value, Error>,
    ) -> Result<Value, Error> {
        let first_mark =
            args.iter().filter_map(Value::as_str).find_map(|text| text.chars().find_map(decode));
        let Some((index, _)) = first_mark.filter(|_| self.state().is_second_pass) else {
            return call(args);
        };
        let plain = call(&Vec::from_iter(args.iter().map(unmark_value)))?;
        // The first argument after the subject may be a pattern, as in `replace('\n', '\n# ')`.
        let mut with_pattern = args.to_vec();
        if let Some(pattern) = with_pattern.get_mut(1) {
            *pattern = map_strings(pattern, has_break, &mut |text| mark(&text.to_string(), index));
        }
        let mut candidates = [args, &with_pattern].into_iter().filter_map(|args| call(args).ok());
        let subject = args[0].as_str().unwrap_or_default();
        let result = candidates.find(|marked| unmark_value(marked) == plain).unwrap_or_else(|| {
            map_strings(&plain, has_break, &mut |part| {
                restore_marks(&part.to_string(), subject, index)
            })
        });
        let mut state = self.state();
        // Whatever is derived from purely stored data may also stand alone on a line.
        if state.stored_lines.contains(&normalize(subject)) {
            map_strings(&result, has_mark, &mut |part| {
                state.stored_lines.insert(normalize(&part.to_string()));
                String::new()
            });
        }
        Ok(result)
    }

    /// Checks the output of the first pass. `render` runs the template again, and returns `None` if
    /// that fails. The second pass is skipped if no stored string has a line break, or no
    /// expression has printed a line break.
    pub(super) fn check(
        &self,
        output: &str,
        is_strict: bool,
        render: impl FnOnce() -> Option<String>,
    ) -> Option<Violation> {
        let first = self.state().strings.first().cloned()?;
        if !self.state().has_printed_break {
            return None;
        }
        self.state().is_second_pass = true;
        let marked = render().filter(|marked| unmark(marked) == output);
        let mut state = self.state();
        match marked {
            Some(marked) => {
                state.violation.take().or_else(|| state.find_violation(&marked, is_strict))
            }
            None => Some(Violation::Untraceable(first)),
        }
    }
}

impl TrackerState {
    /// Finds the first line with a mark before its end that is not allowed. Such a line is allowed
    /// only if it is purely stored data and `is_strict` is false. Finds nothing in the first pass.
    fn find_violation(&self, marked: &str, is_strict: bool) -> Option<Violation> {
        marked.split('\n').filter(|_| self.is_second_pass).find_map(|line| {
            let (index, _) = line.trim_end_matches(is_line_end).chars().find_map(decode)?;
            let string = self.strings.get(index).cloned().unwrap_or_default();
            match self.stored_lines.contains(&normalize(line)) {
                true => is_strict.then_some(Violation::WholeLines(string)),
                false => Some(Violation::WithinLine(string)),
            }
        })
    }
}

/// The engine indents only after LF, but YAML also starts a new line after these characters.
fn indent_rare_breaks(text: &str, indentation: &str) -> String {
    let breaks = ['\r', '\u{85}', '\u{2028}', '\u{2029}'];
    text.split_inclusive(breaks).fold(String::new(), |indented, part| {
        let separator =
            if indented.is_empty() || part.starts_with('\n') { "" } else { indentation };
        indented + separator + part
    })
}

fn has_break(text: &str) -> bool {
    text.contains(BREAKS)
}

fn has_mark(text: &str) -> bool {
    text.chars().any(|char| decode(char).is_some())
}

/// Returns the index of the stored string, and the character that the mark stands for.
fn decode(mark: char) -> Option<(usize, char)> {
    let number = u32::from(mark).checked_sub(FIRST_MARK)? as usize;
    (number / 3 < STRINGS_MAX).then_some((number / 3, BREAKS[number % 3]))
}

fn mark(text: &str, index: usize) -> String {
    let first = FIRST_MARK + 3 * index.min(STRINGS_MAX - 1) as u32;
    let mark =
        |char| char::from_u32(first + BREAKS.iter().position(|other| *other == char)? as u32);
    text.chars().map(|char| mark(char).unwrap_or(char)).collect()
}

fn unmark_char(char: char) -> char {
    decode(char).map_or(char, |(_, original)| original)
}

fn unmark(text: &str) -> String {
    text.chars().map(unmark_char).collect()
}

fn unmark_value(value: &Value) -> Value {
    map_strings(value, has_mark, &mut |text| unmark(&text.to_string()))
}

fn is_line_end(char: char) -> bool {
    matches!(unmark_char(char), '\r' | '\n')
}

/// Indentation, trimming and letter case do not keep a value from standing alone on its line.
fn normalize(marked: &str) -> String {
    marked.trim_matches(|char| unmark_char(char).is_whitespace()).to_lowercase()
}

/// If `part` is a substring of `subject`, returns it with the marks that it has there. Otherwise
/// marks all its line breaks as stored.
fn restore_marks(part: &str, subject: &str, index: usize) -> String {
    let plain = if has_break(subject) { unmark(subject) } else { String::new() };
    match plain.find(part) {
        Some(start) => subject
            .chars()
            .skip(plain[..start].chars().count())
            .take(part.chars().count())
            .collect(),
        None => mark(part, index),
    }
}

/// Converts the strings for which `applies` is true, also within lists and mappings.
fn map_strings(
    value: &Value,
    applies: fn(&str) -> bool,
    convert: &mut dyn FnMut(&Value) -> String,
) -> Value {
    if !any_string(value, applies) {
        return value.clone();
    }
    let mut map = |value: &Value| map_strings(value, applies, convert);
    match value.kind() {
        ValueKind::String => convert(value).into(),
        ValueKind::Map => Value::from_pairs(
            items(value).map(|key| (map(&key), map(&value.get_item(&key).unwrap_or_default()))),
        ),
        _ => items(value).map(|item| map(&item)).collect(),
    }
}

fn any_string(value: &Value, applies: fn(&str) -> bool) -> bool {
    let any = |value: &Value| any_string(value, applies);
    match value.kind() {
        ValueKind::String => value.as_str().is_some_and(applies),
        ValueKind::Map if !value.is_kwargs() => {
            items(value).any(|key| any(&key) || value.get_item(&key).is_ok_and(|item| any(&item)))
        }
        ValueKind::Seq | ValueKind::Iterable => items(value).any(|item| any(&item)),
        _ => false,
    }
}

fn items(value: &Value) -> impl Iterator<Item = Value> {
    value.try_iter().into_iter().flatten()
}
