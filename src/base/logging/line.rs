//! Formats one event as one line.
//!
//! The line is JSON or plain text. For systemd's journal, it starts with a syslog priority such as
//! `<6>`, and plain text omits the time, which the journal adds itself. Control characters are
//! escaped, long messages are cut, and member ids get their names.

use std::fmt::{self, Write};
use std::time::SystemTime;

use log::Level;

use super::{Format, LINE_BYTES_MAX, Logger, names, time};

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
    let mut escaped =
        EscapingWriter { line, json: logger.format == Format::Json, bytes_left: LINE_BYTES_MAX };
    match (logger.format, logger.journal) {
        (Format::Json, _) => {
            let _ = write!(escaped.line, r#"{{"level":"{name}","ts":""#);
            time::write(escaped.line, now);
            escaped.line.push_str(r#"","msg":""#);
            escaped.write_message(message);
            line.push_str("\"}");
        }
        (Format::Console, journal) => {
            if !journal {
                time::write(escaped.line, now);
                escaped.line.push(' ');
            }
            let _ = write!(escaped.line, "{name:<5} ");
            escaped.write_message(message);
        }
    }
    line.push('\n');
}

/// Escapes text as it is formatted, so that it stays on one line, and cuts it if it is too long.
struct EscapingWriter<'a> {
    line: &'a mut String,
    json: bool,
    bytes_left: usize,
}

impl EscapingWriter<'_> {
    fn write_message(&mut self, message: &fmt::Arguments<'_>) {
        let start = self.line.len();
        // The only possible error is that the message exceeds the length limit.
        if self.write_fmt(*message).is_err() {
            self.line.push_str("...");
        }
        names::insert(self.line, start);
    }

    fn push(&mut self, c: char) -> fmt::Result {
        let before = self.line.len();
        match (c, self.json) {
            ('"' | '\\', true) => self.line.extend(['\\', c]),
            ('\n', _) => self.line.push_str("\\n"),
            ('\t', _) => self.line.push_str("\\t"),
            ('\r', _) => self.line.push_str("\\r"),
            (c, true) if c.is_control() => write!(self.line, "\\u{:04x}", u32::from(c))?,
            (c, false) if c.is_control() => write!(self.line, "{}", c.escape_default())?,
            (c, _) => self.line.push(c),
        }
        let Some(bytes_left) = self.bytes_left.checked_sub(self.line.len() - before) else {
            self.line.truncate(before);
            return Err(fmt::Error);
        };
        self.bytes_left = bytes_left;
        Ok(())
    }
}

impl Write for EscapingWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|c| self.push(c))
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
    fn lines() {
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
                "<3>{\"level\":\"error\",\"ts\":\"2026-05-01T06:07:08.009Z\",\"msg\":\"\\\"\\\\\\n\\u0000\"}\n",
            ),
        ] {
            assert_eq!(line(format, journal, level, message), expected);
        }
    }

    #[test]
    fn json_stays_json() {
        let message: String = (0..300).filter_map(char::from_u32).collect();
        let line = line(Format::Json, false, Level::Info, &message);
        let parsed: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(parsed["msg"], message.as_str());
    }

    #[test]
    fn what_is_too_long_is_cut_between_characters() {
        for filler in ["x", "é", "\u{1}", "\u{10ffff}"] {
            let line = line(Format::Console, true, Level::Info, &filler.repeat(100_000));
            assert!(
                line.len() <= LINE_BYTES_MAX + 20 && line.len() > LINE_BYTES_MAX - 10,
                "{}",
                line.len()
            );
            assert!(line.ends_with("...\n"));
        }
    }
}
