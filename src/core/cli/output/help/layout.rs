//! Fits paragraphs, lists and example commands to the width of the terminal.

use std::{env, io, iter};

/// The width in a pipe.
const DEFAULT_WIDTH: usize = 80;
/// Longer lines are hard to read, even if the terminal is wide enough.
const TERMINAL_WIDTH_MAX: usize = 100;
/// A narrower page would have only a word or two on each line.
const WIDTH_MIN: usize = 40;

/// The column of descriptions, if the page is too narrow to have them beside the names.
const NARROW_COLUMN: usize = 10;
/// One long name must not squeeze the descriptions of a whole list.
const COLUMN_MAX: usize = 30;
const DESCRIPTION_WIDTH_MIN: usize = 30;

/// The width that `COLUMNS` asks for, or else that of the terminal.
pub(crate) fn terminal_width() -> usize {
    let requested = env::var("COLUMNS").ok().and_then(|columns| columns.trim().parse().ok());
    let measured = || {
        let columns = rustix::termios::tcgetwinsize(io::stdout()).ok()?.ws_col;
        // A serial console reports 0.
        (columns > 0).then(|| usize::from(columns).min(TERMINAL_WIDTH_MAX))
    };

    let width = requested.filter(|&columns| columns > 0).or_else(measured);
    width.unwrap_or(DEFAULT_WIDTH).max(WIDTH_MIN)
}

/// A command, argument or flag in a list.
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) description: String,
}

/// A page of help: blocks with an empty line between them.
pub(super) struct Page {
    width: usize,
    lines: Vec<String>,
}

impl Page {
    pub(super) fn new(width: usize) -> Page {
        Page { width, lines: Vec::new() }
    }

    /// Adds paragraphs. An indented line is not joined with its neighbours.
    pub(super) fn text(&mut self, text: &str) {
        let is_prose = |line: &str| !line.starts_with(' ');

        for paragraph in text.split("\n\n").filter(|paragraph| !paragraph.is_empty()) {
            self.start_block();
            let lines: Vec<&str> = paragraph.lines().collect();
            for run in lines.chunk_by(|a, b| is_prose(a) && is_prose(b)) {
                self.line(&run.join(" "));
            }
        }
    }

    /// Adds a block in which each line of `text` starts on a new line.
    pub(super) fn lines(&mut self, text: &str) {
        self.start_block();
        for line in text.lines() {
            self.line(line);
        }
    }

    /// Adds names with their descriptions, unless there are none.
    pub(super) fn list(&mut self, heading: &str, entries: &[Entry]) {
        if entries.is_empty() {
            return;
        }
        self.start_block();
        self.lines.push(format!("{heading}:"));

        // Two spaces precede a name, and at least two follow it.
        let width_of = |entry: &Entry| length(&entry.name) + 4;
        let column_max = COLUMN_MAX.min(self.width - DESCRIPTION_WIDTH_MIN);
        let column = entries.iter().map(width_of).filter(|&width| width <= column_max).max();
        let column = column.unwrap_or(0).max(NARROW_COLUMN);

        for entry in entries {
            let mut start = format!("  {}", entry.name);
            if width_of(entry) > column {
                self.lines.push(std::mem::take(&mut start));
            }
            self.fill(format!("{start:column$}"), column, &entry.description);
        }
    }

    /// Adds commands, unless there are none. A long command continues after a backslash, so that it
    /// can still be pasted.
    pub(super) fn examples(&mut self, examples: &[String]) {
        if examples.is_empty() {
            return;
        }
        self.start_block();
        self.lines.push("Examples:".to_owned());

        for example in examples {
            let mut line = format!("  {example}");
            while let Some(end) = self.break_in_command(&line) {
                self.lines.push(format!("{} \\", &line[..end]));
                line = format!("       {}", &line[end..]);
            }
            self.lines.push(line);
        }
    }

    pub(super) fn finish(self) -> String {
        self.lines.join("\n")
    }

    /// Finds the space at which to break a command that is too long. It is outside quotes, and
    /// before a flag if possible.
    fn break_in_command(&self, line: &str) -> Option<usize> {
        if length(line) <= self.width {
            return None;
        }

        let indent = line.len() - line.trim_start().len();
        let is_unquoted = |&end: &usize| line[..end].matches(['\'', '"']).count().is_multiple_of(2);
        let spaces = line.match_indices(' ').map(|(end, _)| end);
        let fitting = spaces.filter(|&end| end > indent && end + " \\".len() <= self.width);
        fitting.filter(is_unquoted).max_by_key(|&end| (line[end..].starts_with(" -"), end))
    }

    fn start_block(&mut self) {
        if !self.lines.is_empty() {
            self.lines.push(String::new());
        }
    }

    /// Adds a line as it is if it fits, so that its columns stay aligned.
    fn line(&mut self, line: &str) {
        if length(line) <= self.width {
            self.lines.push(line.to_owned());
        } else {
            let indent = line.len() - line.trim_start().len();
            self.fill(" ".repeat(indent), indent, line);
        }
    }

    /// Appends the words of `text` to `line`, which has `indent` characters, and to further lines.
    fn fill(&mut self, mut line: String, indent: usize, text: &str) {
        for (index, word) in words(text).enumerate() {
            if index > 0 && length(&line) + 1 + length(&word) > self.width {
                self.lines.push(line);
                // A word such as a URL may only fit further to the left.
                line = " ".repeat(indent.min(self.width.saturating_sub(length(&word))));
            } else if index > 0 {
                line.push(' ');
            }
            line.push_str(&word);
        }
        self.lines.push(line.trim_end().to_owned());
    }
}

/// Splits a text where a line may end, which is not after a label such as `[env:`.
fn words(text: &str) -> impl Iterator<Item = String> {
    let mut words = text.split_whitespace();
    iter::from_fn(move || {
        let word = words.next()?;
        let is_label = word.starts_with('[') && word.ends_with(':');
        let value = if is_label { words.next() } else { None };
        Some(value.map_or_else(|| word.to_owned(), |value| format!("{word} {value}")))
    })
}

fn length(text: &str) -> usize {
    text.chars().count()
}
