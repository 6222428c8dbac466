//! Keeps stored data from adding lines to a rendered file.
//!
//! The template engine cannot tell where a string came from. So a template that reads line breaks
//! and prints line breaks is rendered a second time. In that pass, each stored CR, LF and NUL is
//! replaced by a *mark*: an unassigned code point that identifies the stored string. The marks then
//! show which line breaks of the output are stored data.
//!
//! ```text
//!   pass 1   address=/a.lan/10.0.0.9\nconf-script=x\n    the result
//!   pass 2   address=/a.lan/10.0.0.9#conf-script=x\n     a mark (#) within a line: rejected
//! ```
//!
//! The second pass never changes the result. If it differs in more than its marks, it proves
//! nothing, and the result is rejected too.
//!
//! A stored line break is accepted if it passes through an allowing filter such as `raw`, or ends a
//! line. Without `--strict`, it is also accepted if its value stands alone on its line, as for a
//! key that holds a block of lines.

use std::collections::{HashMap, HashSet};
use std::slice;
use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::value::{Rest, ValueOrKwargs};
use minijinja::{Environment, Error, Value};
use minijinja_contrib::pycompat;

use super::marks::{
    first_string_index, has_break, has_mark, map_strings, mark, restore_marks, unmark, unmark_char,
    unmark_value,
};

/// The filters whose output may contain stored line breaks ("allowing filters").
const ALLOWING_FILTERS: [&str; 8] =
    ["raw", "indent", "shell", "json", "to_json", "tojson", "yaml", "pprint"];

/// The filters that would treat a mark differently from a line break ("inspecting filters").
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
    /// A stored line break is in the middle of one of the template's lines.
    WithinLine(Value),
    /// A value with several lines stands alone on its line. Only `--strict` rejects this.
    WholeLines(Value),
    /// The second pass failed, or gave a different text.
    Untraceable(Value),
}

/// Follows stored line breaks through both passes of one render.
#[derive(Clone, Default)]
pub(super) struct LineTracker(Arc<Mutex<TrackerState>>);

#[derive(Default)]
struct TrackerState {
    is_second_pass: bool,
    /// The stored strings that contain line breaks. A mark encodes an index into this list.
    strings: Vec<Value>,
    /// The index of each item of `strings`.
    indexes: HashMap<Value, usize>,
    /// The strings that consist of nothing but stored data, with and without marks, in the form
    /// that `normalize` returns.
    stored_lines: HashSet<String>,
    /// The last output of an allowing filter.
    allowed: Option<Value>,
    /// An expression has printed a line break that may be stored data, so a second pass is needed.
    has_printed_break: bool,
    /// The first violation within a block that was passed to `indent`.
    violation: Option<Violation>,
}

impl LineTracker {
    fn state(&self) -> MutexGuard<'_, TrackerState> {
        self.0.lock().expect("one thread uses it")
    }

    /// Records a stored value, and in the second pass marks its line breaks. Every value that a
    /// template gets from the store must pass through here.
    pub(super) fn track(&self, value: Value) -> Value {
        let mut state = self.state();
        let marked = map_strings(&value, has_break, &mut |string| state.record_string(string));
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
        let allowed = state.allowed.take();
        if allowed.as_ref() != Some(value) && has_break(text) {
            state.has_printed_break = true;
        }
        value.clone()
    }

    /// Wraps the filters and methods that deal with line breaks. Call it after all filters are
    /// added.
    pub(super) fn install(&self, jinja: &mut Environment<'static>) {
        self.wrap_filters(jinja);
        self.wrap_methods(jinja);
    }

    fn wrap_filters(&self, jinja: &mut Environment<'static>) {
        // The wrappers call the filters that they replace through this copy.
        let original = Arc::new(jinja.clone());
        for name in ALLOWING_FILTERS.into_iter().chain(INSPECTING_FILTERS) {
            let tracker = self.clone();
            let original = original.clone();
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
    }

    /// Adds Python's methods, such as `splitlines`. A string method is treated like an inspecting
    /// filter, with the string as its first argument.
    fn wrap_methods(&self, jinja: &mut Environment<'static>) {
        let tracker = self.clone();
        jinja.set_unknown_method_callback(move |state, receiver, name, method_args| {
            let mut call = |args: &[Value]| {
                pycompat::unknown_method_callback(state, &args[0], name, &args[1..])
            };
            let args = [slice::from_ref(receiver), method_args].concat();
            if receiver.as_str().is_some() { tracker.inspect(&args, call) } else { call(&args) }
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
        let plain_args: Vec<Value> = args.iter().map(|argument| self.unmarked(argument)).collect();
        let mut output = call(&plain_args)?;

        if name == "indent" {
            let indentation = measure_indentation(plain_args, call)?;
            output = indent_rare_breaks(&output.to_string(), &indentation).into();

            if let Some(block) = args[0].as_str()
                && block.contains('\n')
            {
                self.state().check_indented_block(block);
            }
        }

        self.state().allowed = Some(output.clone());
        Ok(output)
    }

    /// Calls an inspecting filter or a string method, so that both passes get the same result
    /// apart from the marks. The first argument is the *subject*: the value that is filtered.
    fn inspect(
        &self,
        args: &[Value],
        mut call: impl FnMut(&[Value]) -> Result<Value, Error>,
    ) -> Result<Value, Error> {
        let is_second_pass = self.state().is_second_pass;
        if !is_second_pass {
            return call(args);
        }
        let Some(index) = args.iter().filter_map(Value::as_str).find_map(first_string_index) else {
            return call(args);
        };

        let result = call_keeping_marks(args, index, call)?;
        let subject = args[0].as_str().unwrap_or_default();
        self.state().record_derived(subject, &result);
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
        let marked = match render() {
            Some(marked) if unmark(&marked) == output => marked,
            _ => return Some(Violation::Untraceable(first)),
        };

        let mut state = self.state();
        if let Some(violation) = state.violation.take() {
            return Some(violation);
        }
        state.find_violation(&marked, is_strict)
    }
}

impl TrackerState {
    /// Records a stored string that has line breaks, and returns it with marks.
    fn record_string(&mut self, string: &Value) -> String {
        let next_index = self.strings.len();
        let index = *self.indexes.entry(string.clone()).or_insert(next_index);
        if index == next_index {
            self.strings.push(string.clone());
        }

        let text = string.as_str().unwrap_or_default();
        let marked = mark(text, index);
        self.stored_lines.insert(normalize(&marked));
        self.stored_lines.insert(normalize(text));
        marked
    }

    /// Whatever a filter derives from a purely stored `subject` may also stand alone on a line.
    fn record_derived(&mut self, subject: &str, result: &Value) {
        if !self.is_purely_stored(subject) {
            return;
        }

        // This only visits the strings. The converted value is not used.
        map_strings(result, has_mark, &mut |part| {
            self.stored_lines.insert(normalize(&part.to_string()));
            String::new()
        });
    }

    fn is_purely_stored(&self, text: &str) -> bool {
        self.stored_lines.contains(&normalize(text))
    }

    /// Checks the input of `indent`, whose output has no marks. Indenting a block of the template
    /// does not make the values within its lines safe.
    fn check_indented_block(&mut self, block: &str) {
        if !self.is_purely_stored(block) {
            self.has_printed_break = true;
        }
        if self.is_second_pass && self.violation.is_none() {
            self.violation = self.find_violation(block, false);
        }
    }

    /// Finds the first line with a mark before its end that is not allowed. Such a line is allowed
    /// only if it is purely stored data and `is_strict` is false.
    fn find_violation(&self, marked: &str, is_strict: bool) -> Option<Violation> {
        for line in marked.split('\n') {
            let content = line.trim_end_matches(is_line_end);
            let Some(index) = first_string_index(content) else { continue };
            let string = self.strings.get(index).cloned().unwrap_or_default();

            if !self.is_purely_stored(line) {
                return Some(Violation::WithinLine(string));
            }
            if is_strict {
                return Some(Violation::WholeLines(string));
            }
        }
        None
    }
}

/// Returns what `call` gives for the unmarked arguments, with the marks put back. `index` is the
/// stored string that new marks are attributed to.
fn call_keeping_marks(
    args: &[Value],
    index: usize,
    mut call: impl FnMut(&[Value]) -> Result<Value, Error>,
) -> Result<Value, Error> {
    let plain_args: Vec<Value> = args.iter().map(unmark_value).collect();
    let plain = call(&plain_args)?;

    // The first argument after the subject may be a pattern, as in `replace('\n', '\n# ')`.
    let mut with_marked_pattern = args.to_vec();
    if let Some(pattern) = with_marked_pattern.get_mut(1) {
        *pattern = map_strings(pattern, has_break, &mut |text| mark(&text.to_string(), index));
    }

    // If marked arguments give the same result, it shows exactly where the marks belong.
    for marked_args in [args, &with_marked_pattern] {
        let Ok(marked) = call(marked_args) else { continue };
        if unmark_value(&marked) == plain {
            return Ok(marked);
        }
    }

    let subject = args[0].as_str().unwrap_or_default();
    let mut restore = |part: &Value| restore_marks(&part.to_string(), subject, index);
    Ok(map_strings(&plain, has_break, &mut restore))
}

/// Finds the indentation that the `indent` filter adds with these arguments, by indenting a
/// two-line sample.
fn measure_indentation(
    mut args: Vec<Value>,
    indent: impl Fn(&[Value]) -> Result<Value, Error>,
) -> Result<String, Error> {
    args[0] = "a\nb".into();
    let sample = indent(&args)?.to_string();
    let last_line = sample.lines().last().unwrap_or_default();
    Ok(last_line.trim_end_matches('b').to_owned())
}

/// The engine indents only after LF, but YAML also starts a new line after these characters.
fn indent_rare_breaks(text: &str, indentation: &str) -> String {
    const RARE_BREAKS: [char; 4] = ['\r', '\u{85}', '\u{2028}', '\u{2029}'];

    let mut indented = String::new();
    for part in text.split_inclusive(RARE_BREAKS) {
        // If an LF follows, as in CRLF, the engine has already indented the next line.
        if !indented.is_empty() && !part.starts_with('\n') {
            indented.push_str(indentation);
        }
        indented.push_str(part);
    }
    indented
}

fn is_line_end(char: char) -> bool {
    matches!(unmark_char(char), '\r' | '\n')
}

/// Indentation, trimming and letter case do not keep a value from standing alone on its line.
fn normalize(marked: &str) -> String {
    marked.trim_matches(|char| unmark_char(char).is_whitespace()).to_lowercase()
}
