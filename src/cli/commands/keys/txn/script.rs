//! Splits the text of a transaction into its parts and their lines.

use std::collections::VecDeque;
use std::io::BufRead;

use solder_base::input::{self, Line, LineReader};

use super::words;
use crate::{CliError, CliResult};

pub(super) struct Script<'a> {
    lines: LineReader<Box<dyn BufRead + 'a>>,
    /// Lines that were read ahead.
    lookahead: VecDeque<Line>,
    /// The input is interactive, so a statement cannot continue on the next line.
    is_interactive: bool,
    /// The input is a file, so its end is the end of the transaction. A pipe may have ended early,
    /// and an incomplete transaction must not be run.
    is_file: bool,
    parts_read: usize,
}

impl<'a> Script<'a> {
    pub(super) fn new(
        input: Box<dyn BufRead + 'a>,
        is_interactive: bool,
        is_file: bool,
    ) -> Script<'a> {
        let lines = LineReader::new(input);
        Script { lines, lookahead: VecDeque::new(), is_interactive, is_file, parts_read: 0 }
    }

    /// Parses the next part: the lines up to an empty one. Prints `prompt` first if the input is
    /// interactive.
    pub(super) fn part<T>(
        &mut self,
        prompt: &str,
        parse: fn(&[u8]) -> CliResult<T>,
    ) -> CliResult<Vec<T>> {
        if self.is_interactive {
            outln!("{prompt}");
        }
        self.parts_read += 1;
        let may_end = self.parts_read > 2 || self.parts_read == 2 && self.is_file;
        let mut items = Vec::new();
        loop {
            let Some(line) = self.statement()?.filter(|line| may_end || !line.is_unterminated)
            else {
                let text = "EOF: each of the three parts must end with an empty line";
                return if may_end { Ok(items) } else { Err(CliError::invalid_input(text)) };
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
        while let Some(quote) = words::open_quote(&line.content).filter(|_| !self.is_interactive) {
            let mut more = Vec::new();
            let is_closed = loop {
                let Some(next) = self.line()? else { break false };
                let closes = words::closes(&next.content, quote);
                more.push(next);
                if closes {
                    break true;
                }
            };
            if !is_closed {
                more.into_iter().rev().for_each(|line| self.lookahead.push_front(line));
                break;
            }
            // In double quotes a line end is written as an escape, as in Go.
            let end = if quote == '"' { "\\n" } else { "\n" };
            for next in more {
                line = Line { content: [line.content, next.content].join(end), ..next };
            }
        }
        Ok(Some(line))
    }

    fn line(&mut self) -> CliResult<Option<Line>> {
        match self.lookahead.pop_front() {
            Some(line) => Ok(Some(line)),
            None => self.lines.next().map_err(CliError::invalid_input),
        }
    }
}

/// Error messages repeat the statement, which may have several lines.
fn escape_newlines(error: CliError) -> CliError {
    error.map_message(|line| line.replace('\n', "\\n"))
}
