//! Splits the text of a transaction into its parts and their lines.

use std::{collections::VecDeque, io::BufRead};

use solder_base::input::{self, Line, Lines};

use super::words;
use crate::Failure;

pub(super) struct Script<'a> {
    lines: Lines<Box<dyn BufRead + 'a>>,
    /// Lines that were read ahead.
    ahead: VecDeque<Line>,
    /// The input is interactive, so a statement cannot continue on the next line.
    is_typed: bool,
    /// The input is a file, so its end is the end of the transaction. A pipe may have ended early, and an incomplete
    /// transaction must not be run.
    is_file: bool,
    parts: usize,
}

impl<'a> Script<'a> {
    pub(super) fn new(input: Box<dyn BufRead + 'a>, is_typed: bool, is_file: bool) -> Script<'a> {
        Script { lines: Lines::new(input), ahead: VecDeque::new(), is_typed, is_file, parts: 0 }
    }

    /// Parses the next part: the lines up to an empty one.
    pub(super) fn part<T>(&mut self, parse: impl Fn(&[u8]) -> Result<T, Failure>) -> Result<Vec<T>, Failure> {
        self.parts += 1;
        let may_end = self.parts > 2 || self.parts == 2 && self.is_file;
        let mut items = Vec::new();
        loop {
            let Some(line) = self.statement()?.filter(|line| may_end || !line.is_cut) else {
                let text = "EOF: an empty line has to end each of the three parts";
                return if may_end { Ok(items) } else { Err(Failure::invalid_input(text)) };
            };
            match input::straight_quotes(&line.text).trim() {
                "" => return Ok(items),
                line => items.push(parse(line.as_bytes()).map_err(in_one_line)?),
            }
        }
    }

    /// Reads a line, with further lines if a quoted value continues there.
    fn statement(&mut self) -> Result<Option<Line>, Failure> {
        let Some(mut line) = self.line()? else { return Ok(None) };
        while let Some(quote) = words::open_quote(&line.text).filter(|_| !self.is_typed) {
            let mut more = Vec::new();
            let is_closed = loop {
                let Some(next) = self.line()? else { break false };
                let closes = words::closes(&next.text, quote);
                more.push(next);
                if closes {
                    break true;
                }
            };
            if !is_closed {
                more.into_iter().rev().for_each(|line| self.ahead.push_front(line));
                break;
            }
            // In double quotes a line end is written as an escape, as in Go.
            let end = if quote == '"' { "\\n" } else { "\n" };
            for next in more {
                line = Line { text: [line.text, next.text].join(end), is_cut: next.is_cut };
            }
        }
        Ok(Some(line))
    }

    fn line(&mut self) -> Result<Option<Line>, Failure> {
        match self.ahead.pop_front() {
            Some(line) => Ok(Some(line)),
            None => self.lines.next().map_err(Failure::invalid_input),
        }
    }
}

/// Error messages repeat the statement, which may have several lines.
fn in_one_line(failure: Failure) -> Failure {
    Failure { line: failure.line.map(|line| line.replace('\n', "\\n")), ..failure }
}
