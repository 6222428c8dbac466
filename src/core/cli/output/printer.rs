//! Prints the result of a command, as text for people or as JSON for scripts.
//!
//! A command describes its result as a `Report`, and does not look at the output format. Hints,
//! warnings and progress go to standard error, so that standard output holds only the result.

use std::fmt::Display;

use serde::Serialize;

use super::error_format;
use crate::{CliResult, Format, Output};

/// The result of a command. Its serialized form is the output of `-w json`, so a field
/// must keep its name and type.
pub trait Report: Serialize {
    /// Writes the result for people. A list passes `format` on to `Output::list`, which draws
    /// borders for `-w table`. Other results look the same in all text formats.
    fn write_text(&self, output: &mut Output, format: Format);

    /// Replaces `write_text` if a setup command had nothing to do. The default suits a text that
    /// describes a state, and not an action.
    fn write_unchanged(&self, output: &mut Output, format: Format) {
        self.write_text(output, format);
    }
}

#[derive(Serialize)]
struct Change<'a, R> {
    #[serde(flatten)]
    report: &'a R,
    changed: bool,
}

impl<R: Report> Report for Change<'_, R> {
    fn write_text(&self, output: &mut Output, format: Format) {
        if self.changed {
            self.report.write_text(output, format);
        } else {
            self.report.write_unchanged(output, format);
        }
    }
}

/// Prints reports in the format that `--write-out` selects.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    format: Format,
}

impl Printer {
    pub(crate) fn new(format: Format) -> Printer {
        Printer { format }
    }

    /// Prints a report and flushes standard output. JSON takes exactly one line, so a command that
    /// keeps running can print one report for each event.
    pub fn print(self, report: &impl Report) -> CliResult {
        self.write(report, &mut Output::stdout())
    }

    /// Prints the result of a setup command, which does nothing when it is repeated. The JSON gets
    /// the field `changed`.
    pub fn print_change(self, report: &impl Report, changed: bool) -> CliResult {
        self.print(&Change { report, changed })
    }

    /// Like `print`, but does not flush. This is for a long series of reports.
    pub fn write(self, report: &impl Report, output: &mut Output) -> CliResult {
        match self.format {
            Format::Json => output.line(serde_json::to_string(report)?),
            format => report.write_text(output, format),
        }
        Ok(())
    }

    /// Returns `data` as a line of JSON, or else `text`. This is for a command that cannot use
    /// `Output`, because it must clean up after a write error.
    pub fn render(self, data: &impl Serialize, text: String) -> serde_json::Result<String> {
        match self.format {
            Format::Json => Ok(serde_json::to_string(data)? + "\n"),
            _ => Ok(text),
        }
    }
}

/// Prints a line that is not a result, such as a prompt. It goes to standard output, unless that
/// holds JSON.
pub fn print_notice(line: impl Display) {
    if error_format::is_json() {
        errln!("{line}");
    } else {
        outln!("{line}");
    }
}
