//! Prints the result of a command, as text for people or as JSON for scripts.
//!
//! A command describes its result as a `Report`, and does not look at the output format. Hints,
//! warnings and progress go to standard error, so that standard output holds only the result.

use serde::Serialize;

use crate::{CliResult, Format, Output};

/// The result of a command. Its serialized form is the output of `-w json`, so a released field
/// must keep its name and type.
pub(crate) trait Report: Serialize {
    /// Writes the result for people. A list passes `format` on to `Output::list`, which draws
    /// borders for `-w table`. Other results look the same in all text formats.
    fn write_text(&self, output: &mut Output, format: Format);
}

/// Prints reports in the format that `--write-out` selects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    format: Format,
}

impl Printer {
    pub(crate) fn new(format: Format) -> Printer {
        Printer { format }
    }

    /// Prints a report and flushes standard output. JSON takes exactly one line, so a command that
    /// keeps running can print one report for each event.
    pub(crate) fn print(self, report: &impl Report) -> CliResult {
        let mut output = Output::new();
        match self.format {
            Format::Json => output.line(serde_json::to_string(report)?),
            format => report.write_text(&mut output, format),
        }
        Ok(())
    }
}
