//! Writes to standard output and standard error, escaping control characters for terminals.
//!
//! Keys, values, names and errors come from other clients and boards. Control characters in them
//! could make a terminal clear the screen, hide lines, or inject input. So a terminal gets escapes
//! such as `\x1b`. Pipes and files get the bytes unchanged.

/// Like `println!`, but writes through `Output`, which escapes control characters for a terminal.
macro_rules! outln {
    ($($line:tt)*) => { $crate::Output::new().line(format_args!($($line)*)) };
}

/// Like `eprintln!`, but escapes control characters for a terminal.
macro_rules! errln {
    ($($line:tt)*) => { $crate::output::write_stderr(format_args!($($line)*)) };
}

pub(crate) mod error_format;
pub(crate) mod go;
pub(crate) mod help;
pub(crate) mod print;
pub(crate) mod printer;
pub(crate) mod progress;
pub(crate) mod qr;

use std::borrow::Cow;
use std::fmt::{self, Display, Write as _};
use std::io::{self, BufWriter, IsTerminal as _, Write};

use crate::{CliError, ErrorCode, Format};

/// Buffered standard output. A write error exits the process with status 1, silently if the reader
/// closed the pipe.
pub(crate) struct Output {
    out: BufWriter<io::StdoutLock<'static>>,
    is_terminal: bool,
}

impl Output {
    pub(crate) fn new() -> Output {
        let out = io::stdout().lock();
        Output { is_terminal: out.is_terminal(), out: BufWriter::new(out) }
    }

    pub(crate) fn line(&mut self, line: impl Display) {
        self.bytes(format!("{line}\n").as_bytes());
    }

    /// Prints exactly one line. Line breaks and control characters, which may come from other
    /// clients, are escaped.
    pub(crate) fn single_line(&mut self, line: impl Display) {
        self.line(escape_line(&line.to_string()));
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        let bytes = if self.is_terminal { escape_controls(bytes) } else { Cow::Borrowed(bytes) };
        if let Err(error) = self.out.write_all(&bytes) {
            exit_on_write_error(&error);
        }
    }

    /// Prints aligned columns, with one line for each row. The `table` format adds borders, and
    /// needs a first row with the headings.
    pub(crate) fn list(&mut self, rows: &[impl AsRef<[String]>], format: Format) {
        let rows: Vec<Vec<String>> = rows
            .iter()
            .map(|row| row.as_ref().iter().map(|cell| escape_line(cell)).collect())
            .collect();
        if format == Format::Table {
            self.bytes(&print::table::draw(&rows));
            return;
        }

        let widths = widths(&rows);
        for row in &rows {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
            self.line(cells.collect::<Vec<_>>().join("  ").trim_end());
        }
    }

    /// When this returns, everything is written.
    pub(crate) fn flush(&mut self) {
        if let Err(error) = self.out.flush() {
            exit_on_write_error(&error);
        }
    }
}

/// The width of each column, in characters.
pub(crate) fn widths(rows: &[impl AsRef<[String]>]) -> Vec<usize> {
    let mut widths: Vec<usize> = Vec::new();
    for row in rows.iter().map(AsRef::as_ref) {
        widths.resize(widths.len().max(row.len()), 0);
        for (cell, width) in row.iter().zip(&mut widths) {
            *width = cell.chars().count().max(*width);
        }
    }
    widths
}

/// Prints a line to standard error, and ignores write errors.
pub(crate) fn write_stderr(line: fmt::Arguments<'_>) {
    let _paused = progress::erase();
    let mut err = io::stderr().lock();
    let line = format!("{line}\n").into_bytes();
    let line = if err.is_terminal() { escape_controls(&line) } else { Cow::Borrowed(&line[..]) };
    let _ = err.write_all(&line);
}

fn escape_line(text: &str) -> String {
    String::from_utf8_lossy(&escape_controls(text.as_bytes())).replace('\n', "\\n")
}

/// Escapes control characters and invalid UTF-8. Newlines and tabs are kept.
fn escape_controls(bytes: &[u8]) -> Cow<'_, [u8]> {
    let is_plain = |byte: &u8| matches!(byte, b'\n' | b'\t' | b' '..=b'~');
    if bytes.iter().all(is_plain) {
        return Cow::Borrowed(bytes);
    }

    let mut text = String::with_capacity(bytes.len() + 16);
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            let _ = match char {
                '\n' | '\t' => write!(text, "{char}"),
                '\r' => write!(text, "\\r"),
                _ if char.is_ascii_control() => write!(text, "\\x{:02x}", u32::from(char)),
                _ if char.is_control() || is_bidi_control(char) => {
                    write!(text, "\\u{:04x}", u32::from(char))
                }
                _ => write!(text, "{char}"),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    Cow::Owned(text.into_bytes())
}

/// Whether `char` is a Unicode bidirectional control, which can make a line read as different text.
fn is_bidi_control(char: char) -> bool {
    matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn exit_on_write_error(error: &io::Error) -> ! {
    if error.kind() != io::ErrorKind::BrokenPipe {
        let message = format!("cannot write the result: {error}");
        CliError::other(message).with_code(ErrorCode::of_io(error)).print();
    }
    std::process::exit(1)
}

impl Drop for Output {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_as_text() {
        let shown =
            |bytes: &[u8]| String::from_utf8(escape_controls(bytes).into_owned()).expect("text");
        assert_eq!(shown(b"k\nv\t1\n"), "k\nv\t1\n");
        assert_eq!(shown("Küche ☀ 日本".as_bytes()), "Küche ☀ 日本");
        assert_eq!(shown(b"\x1b[2J\x07on\r\n\x7f"), "\\x1b[2J\\x07on\\r\n\\x7f");
        assert_eq!(shown("a\u{9b}2J\u{202e}b".as_bytes()), "a\\u009b2J\\u202eb");
        assert_eq!(shown(b"\x9b2J\xff"), "\\x9b2J\\xff");
    }
}
