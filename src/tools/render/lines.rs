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
//!
//! The engine reports to the `LineTracker` what the template reads (`track`) and prints (`print`).
//! The wrappers in `line_filters` report what happens in between. `check` then gives the verdict.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::Value;

use super::marks::{
    first_string_index, has_break, has_mark, map_strings, mark, unmark, unmark_char, unmark_value,
};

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
    purely_stored: HashSet<String>,
    /// The last output of an allowing filter.
    allowed: Option<Value>,
    /// An expression has printed a line break that may be stored data.
    needs_second_pass: bool,
    /// The first violation within a block that was passed to `indent`.
    indent_violation: Option<Violation>,
}

impl LineTracker {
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
        if !self.state().needs_second_pass {
            return None;
        }

        self.state().is_second_pass = true;
        let marked = match render() {
            Some(marked) if unmark(&marked) == output => marked,
            _ => return Some(Violation::Untraceable(first)),
        };

        let mut state = self.state();
        if let Some(violation) = state.indent_violation.take() {
            return Some(violation);
        }
        state.find_violation(&marked, is_strict)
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
            state.needs_second_pass = true;
        }
        value.clone()
    }

    pub(super) fn is_second_pass(&self) -> bool {
        self.state().is_second_pass
    }

    /// Records the output of an allowing filter. Printing it next needs no second pass.
    pub(super) fn record_allowed(&self, output: &Value) {
        self.state().allowed = Some(output.clone());
    }

    /// Whatever a filter derives from a purely stored `subject` may also stand alone on a line.
    pub(super) fn record_derived(&self, subject: &str, result: &Value) {
        let mut state = self.state();
        if !state.is_purely_stored(subject) {
            return;
        }

        // This only visits the strings. The converted value is not used.
        map_strings(result, has_mark, &mut |part| {
            state.purely_stored.insert(normalize(&part.to_string()));
            String::new()
        });
    }

    /// Checks the input of `indent`, whose output has no marks. Indenting a block of the template
    /// does not make the values within its lines safe.
    pub(super) fn check_indented_block(&self, block: &str) {
        let mut state = self.state();
        if !state.is_purely_stored(block) {
            state.needs_second_pass = true;
        }
        if state.is_second_pass && state.indent_violation.is_none() {
            state.indent_violation = state.find_violation(block, false);
        }
    }

    fn state(&self) -> MutexGuard<'_, TrackerState> {
        self.0.lock().expect("one thread uses it")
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
        self.purely_stored.insert(normalize(&marked));
        self.purely_stored.insert(normalize(text));
        marked
    }

    fn is_purely_stored(&self, text: &str) -> bool {
        self.purely_stored.contains(&normalize(text))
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

fn is_line_end(char: char) -> bool {
    matches!(unmark_char(char), '\r' | '\n')
}

/// Indentation, trimming and letter case do not keep a value from standing alone on its line.
fn normalize(marked: &str) -> String {
    marked.trim_matches(|char| unmark_char(char).is_whitespace()).to_lowercase()
}
