//! Writes a command's warnings to standard error, and escapes text for terminals.
//!
//! Keys, values, names and errors come from other clients and boards. Control characters in them
//! could make a terminal clear the screen, hide lines, or inject input. So a terminal gets escapes
//! such as `\x1b`. Pipes and files get the bytes unchanged.

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal as _, Write as _};

use crate::progress;

/// Like `eprintln!`, but escapes control characters for a terminal.
#[macro_export]
macro_rules! errln {
    ($($line:tt)*) => { $crate::terminal::write_stderr(format_args!($($line)*)) };
}

/// Prints a line to standard error, and ignores write errors.
pub fn write_stderr(line: fmt::Arguments<'_>) {
    let _paused = progress::erase();
    let mut err = io::stderr().lock();
    let line = format!("{line}\n").into_bytes();
    let line = if err.is_terminal() { escape_controls(&line) } else { Cow::Borrowed(&line[..]) };
    let _ = err.write_all(&line);
}

pub fn escape_line(text: &str) -> String {
    String::from_utf8_lossy(&escape_controls(text.as_bytes())).replace('\n', "\\n")
}

/// Escapes control characters and invalid UTF-8. Newlines and tabs are kept.
pub fn escape_controls(bytes: &[u8]) -> Cow<'_, [u8]> {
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
