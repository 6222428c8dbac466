//! Splits the text of a transaction into its parts and their lines.
//!
//! A transaction has three parts, each ended by an empty line: the conditions, the operations for
//! success, and the operations for failure. A *statement* is one condition or operation. It takes
//! one line, unless a quoted value contains line breaks.

use std::collections::VecDeque;
use std::io::{BufReader, Read};

use solder_base::input::{self, BoundedReader, DATA_MIB_MAX, Line, LineReader};

use super::words;
use crate::{CliError, CliResult, print_notice};

/// A short line needs far more memory than its bytes. No server accepts a list this long.
const LINES_MAX: usize = 200_000;

pub(super) struct Script<'a> {
    lines: LineReader<BufReader<BoundedReader<Box<dyn Read + 'a>>>>,
    line_count: usize,
    /// Lines that were read ahead.
    lookahead: VecDeque<Line>,
    source: Source,
    part_number: usize,
}

/// Where a transaction comes from. The default is a pipe.
#[derive(Default)]
pub(super) struct Source {
    /// The input is interactive, so a statement cannot continue on the next line.
    pub(super) is_interactive: bool,
    /// The input is a file, so its end is the end of the transaction. A pipe may have ended early,
    /// and an incomplete transaction must not be run.
    pub(super) is_file: bool,
}

impl<'a> Script<'a> {
    pub(super) fn new(input: Box<dyn Read + 'a>, source: Source) -> Script<'a> {
        let lines = LineReader::new(BufReader::new(BoundedReader::new(input, DATA_MIB_MAX)));
        Script { lines, line_count: 0, lookahead: VecDeque::new(), source, part_number: 0 }
    }

    /// Parses the next part: the lines up to an empty one. Prints `prompt` first if the input is
    /// interactive.
    pub(super) fn part<T>(
        &mut self,
        prompt: &str,
        parse: fn(&[u8]) -> CliResult<T>,
    ) -> CliResult<Vec<T>> {
        if self.source.is_interactive {
            print_notice(prompt);
        }

        // The input may end anywhere in the third part. A file may also end in the second, and so
        // omit the failure operations. Any earlier end is an error, even in the middle of a line.
        self.part_number += 1;
        let allows_eof = self.part_number > 2 || (self.part_number == 2 && self.source.is_file);

        let mut items = Vec::new();
        loop {
            let line = match self.statement()? {
                Some(line) if allows_eof || !line.is_unterminated => line,
                None if allows_eof => return Ok(items),
                _ => {
                    return Err(CliError::invalid_input(
                        "EOF: each of the three parts must end with an empty line",
                    ));
                }
            };

            match input::straighten_quotes(&line.content).trim() {
                "" => return Ok(items),
                line => items.push(parse(line.as_bytes()).map_err(escape_newlines)?),
            }
        }
    }

    /// Reads a line, with further lines if a quoted value continues there.
    fn statement(&mut self) -> CliResult<Option<Line>> {
        let Some(mut line) = self.line()? else { return Ok(None) };
        if self.source.is_interactive {
            return Ok(Some(line));
        }

        while let Some(quote) = words::open_quote(&line.content) {
            let Some(more) = self.lines_until_closed(quote)? else { break };

            // In double quotes a line end is written as an escape, as in Go.
            let end = if quote == '"' { "\\n" } else { "\n" };
            for next in more {
                line = Line { content: [line.content, next.content].join(end), ..next };
            }
        }
        Ok(Some(line))
    }

    /// Reads up to the line that closes `quote`. If no line does, puts the lines back.
    fn lines_until_closed(&mut self, quote: char) -> CliResult<Option<Vec<Line>>> {
        let mut lines = Vec::new();
        while let Some(line) = self.line()? {
            let is_last = words::closes(&line.content, quote);
            lines.push(line);
            if is_last {
                return Ok(Some(lines));
            }
        }

        self.lookahead.extend(lines);
        Ok(None)
    }

    fn line(&mut self) -> CliResult<Option<Line>> {
        if let Some(line) = self.lookahead.pop_front() {
            return Ok(Some(line));
        }

        let line = self.lines.next().map_err(CliError::invalid_input)?;
        self.line_count += usize::from(line.is_some());
        if self.line_count > LINES_MAX {
            return Err(CliError::invalid_input(format!(
                "the transaction is too large (the limit is {LINES_MAX} lines). Split it up"
            )));
        }
        Ok(line)
    }
}

/// Error messages repeat the statement, which may have several lines.
fn escape_newlines(error: CliError) -> CliError {
    error.map_message(|line| line.replace('\n', "\\n"))
}
