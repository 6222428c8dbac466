//! Formats results, and writes them to standard output.

/// Like `println!`, but writes through `Output`, which escapes control characters for a terminal.
macro_rules! outln {
    ($($line:tt)*) => { $crate::Output::stdout().line(format_args!($($line)*)) };
}

pub(crate) mod error_format;
pub(crate) mod help;
pub(crate) mod print;
pub(crate) mod printer;
pub(crate) mod qr;

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal as _, Write};

use solder_cli_base::terminal::{escape_controls, escape_line};

use crate::{CliError, ErrorCode, Format};

/// Buffered standard output. A write error exits the process with status 1, silently if the reader
/// closed the pipe.
pub struct Output {
    out: BufWriter<io::StdoutLock<'static>>,
    is_terminal: bool,
}

impl Output {
    pub fn stdout() -> Output {
        let out = io::stdout().lock();
        Output { is_terminal: out.is_terminal(), out: BufWriter::new(out) }
    }

    pub fn line(&mut self, line: impl Display) {
        self.bytes(format!("{line}\n").as_bytes());
    }

    /// Prints exactly one line. Line breaks and control characters, which may come from other
    /// clients, are escaped.
    pub fn single_line(&mut self, line: impl Display) {
        self.line(escape_line(&line.to_string()));
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        let bytes = if self.is_terminal { escape_controls(bytes) } else { Cow::Borrowed(bytes) };
        if let Err(error) = self.out.write_all(&bytes) {
            exit_on_write_error(&error);
        }
    }

    /// Prints aligned columns, with one line for each row. The `table` format adds borders, and
    /// needs a first row with the headings.
    pub fn list(&mut self, rows: &[impl AsRef<[String]>], format: Format) {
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
    pub fn flush(&mut self) {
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
