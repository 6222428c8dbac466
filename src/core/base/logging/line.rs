//! Formats one event as one line.
//!
//! The line is JSON or plain text. For systemd's journal, it starts with a syslog priority such as
//! `<6>`, and plain text omits the time, which the journal adds itself. Control characters are
//! escaped, long messages are cut, and member ids get their names.

use std::fmt::{self, Write};
use std::time::SystemTime;

use log::Level;

use super::{Format, LINE_BYTES_MAX, Logger, hide_secrets, names, time};

/// Appends the line, with its line end.
pub(super) fn write(
    line: &mut String,
    logger: &Logger,
    level: Level,
    now: SystemTime,
    message: &fmt::Arguments<'_>,
) {
    // The priority is that of syslog.
    let (name, priority) = match level {
        Level::Error => ("error", 3),
        Level::Warn => ("warn", 4),
        Level::Info => ("info", 6),
        Level::Debug | Level::Trace => ("debug", 7),
    };
    if logger.journal {
        let _ = write!(line, "<{priority}>");
    }

    match logger.format {
        Format::Json => {
            let _ = write!(line, r#"{{"level":"{name}","ts":""#);
            time::write(line, now);
            line.push_str(r#"","msg":""#);
            write_message(line, logger.format, message);
            line.push_str("\"}");
        }
        Format::Console => {
            if !logger.journal {
                time::write(line, now);
                line.push(' ');
            }
            let _ = write!(line, "{name:<5} ");
            write_message(line, logger.format, message);
        }
    }
    line.push('\n');
}

/// Appends the escaped message, with the names of the members that it mentions.
fn write_message(line: &mut String, format: Format, message: &fmt::Arguments<'_>) {
    let start = line.len();
    let mut writer =
        EscapingWriter { line, is_json: format == Format::Json, bytes_left: LINE_BYTES_MAX };

    // The only possible error is that the message exceeds the length limit.
    let is_truncated = writer.write_str(&hide_secrets(&message.to_string())).is_err();
    if is_truncated {
        line.push_str("...");
    }

    names::insert(line, start);
}

/// Escapes text as it is formatted, so that it stays on one line, and cuts it if it is too long.
struct EscapingWriter<'a> {
    line: &'a mut String,
    is_json: bool,
    bytes_left: usize,
}

impl EscapingWriter<'_> {
    /// Appends one character. If its escaped form does not fit, appends nothing and fails.
    fn push(&mut self, c: char) -> fmt::Result {
        let start = self.line.len();
        match c {
            '"' | '\\' if self.is_json => self.line.extend(['\\', c]),
            '\n' => self.line.push_str("\\n"),
            '\t' => self.line.push_str("\\t"),
            '\r' => self.line.push_str("\\r"),
            _ if c.is_control() && self.is_json => write!(self.line, "\\u{:04x}", u32::from(c))?,
            _ if c.is_control() => write!(self.line, "{}", c.escape_default())?,
            _ => self.line.push(c),
        }

        let bytes_written = self.line.len() - start;
        if bytes_written > self.bytes_left {
            self.line.truncate(start);
            return Err(fmt::Error);
        }

        self.bytes_left -= bytes_written;
        Ok(())
    }
}

impl Write for EscapingWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            self.push(c)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn line(format: Format, journal: bool, level: Level, message: &str) -> String {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(1_777_615_628_009);
        let mut line = String::new();
        write(&mut line, &Logger { format, journal }, level, now, &format_args!("{message}"));
        line
    }

    #[test]
    fn formats_lines_for_the_console_the_journal_and_json() {
        use Format::{Console, Json};

        for (format, journal, level, message, expected) in [
            (Console, false, Level::Info, "serving", "2026-05-01T06:07:08.009Z info  serving\n"),
            (Console, false, Level::Error, "a\nb", "2026-05-01T06:07:08.009Z error a\\nb\n"),
            (Console, true, Level::Warn, "room", "<4>warn  room\n"),
            (
                Console,
                true,
                Level::Debug,
                "\u{1b}[2J\u{7f}\u{85}\"",
                "<7>debug \\u{1b}[2J\\u{7f}\\u{85}\"\n",
            ),
            (
                Json,
                false,
                Level::Info,
                "é",
                "{\"level\":\"info\",\"ts\":\"2026-05-01T06:07:08.009Z\",\"msg\":\"é\"}\n",
            ),
            (
                Json,
                true,
                Level::Error,
                "\"\\\n\u{0}",
                "<3>{\"level\":\"error\",\"ts\":\"2026-05-01T06:07:08.009Z\",\
                 \"msg\":\"\\\"\\\\\\n\\u0000\"}\n",
            ),
        ] {
            assert_eq!(line(format, journal, level, message), expected);
        }
    }

    #[test]
    fn escaped_messages_are_valid_json() {
        // With an `@`, the characters before it would be hidden as a login.
        let message: String = (0..300).filter_map(char::from_u32).filter(|&c| c != '@').collect();

        let line = line(Format::Json, false, Level::Info, &message);

        let parsed: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(parsed["msg"], message.as_str());
    }

    #[test]
    fn long_messages_are_truncated_between_characters() {
        for filler in ["x", "é", "\u{1}", "\u{10ffff}"] {
            let line = line(Format::Console, true, Level::Info, &filler.repeat(100_000));

            assert!(line.len() > LINE_BYTES_MAX - 10, "{}", line.len());
            assert!(line.len() <= LINE_BYTES_MAX + 20, "{}", line.len());
            assert!(line.ends_with("...\n"));
        }
    }
}
