//! Reads text files as editors on any system save them: in UTF-8 or UTF-16, with or without a
//! byte-order mark, with any line endings, and with or without a final newline.

use std::fmt;
use std::io::{self, BufRead, Read as _};

const LF: u16 = b'\n' as u16;
const CR: u16 = b'\r' as u16;

/// Why input could not be read as text. The first line has number 1.
#[derive(Debug)]
pub enum TextError {
    Io(io::Error),
    Truncated { line: usize },
    InvalidUtf8 { line: usize, valid_prefix: String },
    InvalidUtf16 { line: usize },
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TextError::Io(error) => write!(f, "cannot read the input: {error}"),
            TextError::Truncated { line } => {
                write!(f, "line {line}: the text ends in the middle of a character")
            }
            TextError::InvalidUtf8 { line, valid_prefix } => write!(
                f,
                "line {line}: invalid UTF-8 after {valid_prefix:?}. Save the file as UTF-8"
            ),
            TextError::InvalidUtf16 { line } => {
                write!(f, "line {line}: invalid UTF-16. Save the file as UTF-8")
            }
        }
    }
}

impl std::error::Error for TextError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            TextError::Io(source) => Some(source),
            _ => None,
        }
    }
}

impl From<io::Error> for TextError {
    fn from(error: io::Error) -> TextError {
        TextError::Io(error)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16Little,
    Utf16Big,
}

/// Reads one line at a time, because a user may be typing them.
pub struct LineReader<R> {
    input: R,
    /// Unknown until something was read.
    encoding: Option<Encoding>,
    /// The last line ended with a carriage return; a newline that follows belongs to it.
    after_cr: bool,
    /// The number of the last line that was read. The first line has number 1.
    line_number: usize,
}

/// One line without its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub content: String,
    /// The input ended without a final line ending.
    pub is_unterminated: bool,
}

impl<R: BufRead> LineReader<R> {
    pub fn new(input: R) -> LineReader<R> {
        LineReader { input, encoding: None, after_cr: false, line_number: 0 }
    }

    /// Returns the next line, or `None` at the end of the input.
    #[expect(clippy::should_implement_trait, reason = "after an error there is no next line")]
    pub fn next(&mut self) -> Result<Option<Line>, TextError> {
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => self.detect_encoding()?,
        };
        self.line_number += 1;

        let mut units = Vec::new();
        let is_unterminated = loop {
            let unit = self.read_code_unit(encoding).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => TextError::Truncated { line: self.line_number },
                _ => TextError::Io(error),
            })?;

            let after_cr = self.after_cr;
            self.after_cr = unit == Some(CR);
            match unit {
                None => break true,
                // This is the second half of the previous line's CR LF.
                Some(LF) if after_cr => {}
                Some(LF | CR) => break false,
                Some(unit) => units.push(unit),
            }
        };
        if is_unterminated && units.is_empty() {
            return Ok(None);
        }

        let content = decode_units(&units, encoding, self.line_number)?;
        Ok(Some(Line { content, is_unterminated }))
    }

    /// Detects the encoding by the byte-order mark, which is skipped, or by the zero bytes of ASCII
    /// in UTF-16.
    fn detect_encoding(&mut self) -> io::Result<Encoding> {
        let (encoding, bom_bytes) = match self.input.fill_buf()? {
            [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
            [0xff, 0xfe, ..] => (Encoding::Utf16Little, 2),
            [0xfe, 0xff, ..] => (Encoding::Utf16Big, 2),
            [first, 0, ..] if *first != 0 => (Encoding::Utf16Little, 0),
            [0, second, ..] if *second != 0 => (Encoding::Utf16Big, 0),
            _ => (Encoding::Utf8, 0),
        };

        self.input.consume(bom_bytes);
        self.encoding = Some(encoding);
        Ok(encoding)
    }

    /// A byte of UTF-8, or two of UTF-16. `None`: the input has ended.
    fn read_code_unit(&mut self, encoding: Encoding) -> io::Result<Option<u16>> {
        let Some(first) = self.read_byte()? else { return Ok(None) };
        if encoding == Encoding::Utf8 {
            return Ok(Some(first.into()));
        }

        let second = self.read_byte()?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let unit = match encoding {
            Encoding::Utf16Big => u16::from_be_bytes([first, second]),
            _ => u16::from_le_bytes([first, second]),
        };
        Ok(Some(unit))
    }

    fn read_byte(&mut self) -> io::Result<Option<u8>> {
        (&mut self.input).bytes().next().transpose()
    }
}

/// Decodes the code units of the line with this number.
fn decode_units(units: &[u16], encoding: Encoding, line: usize) -> Result<String, TextError> {
    if encoding != Encoding::Utf8 {
        return String::from_utf16(units).map_err(|_| TextError::InvalidUtf16 { line });
    }

    let bytes = units.iter().map(|unit| *unit as u8).collect();
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        TextError::InvalidUtf8 { line, valid_prefix: String::from_utf8_lossy(valid).into_owned() }
    })
}

/// Decodes a whole file, and normalizes its line endings to `\n`.
pub fn decode_text(bytes: &[u8]) -> Result<String, TextError> {
    let mut lines = LineReader::new(bytes);
    let mut decoded = String::with_capacity(bytes.len());
    while let Some(line) = lines.next()? {
        decoded += &line.content;
        if !line.is_unterminated {
            decoded.push('\n');
        }
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(decoded: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        decoded.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn decodes_every_encoding_and_line_ending() {
        const TEXT: &str = "a = 'Küche 😀'\n\nb = 1\n";
        let windows = TEXT.replace('\n', "\r\n");

        for bytes in [
            TEXT.as_bytes().to_vec(),
            format!("\u{feff}{TEXT}").into_bytes(),
            windows.clone().into_bytes(),
            TEXT.replace('\n', "\r").into_bytes(),
            utf16(&format!("\u{feff}{windows}"), u16::to_le_bytes),
            utf16(&format!("\u{feff}{TEXT}"), u16::to_be_bytes),
            utf16(TEXT, u16::to_le_bytes),
            utf16(&windows, u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(&bytes).expect("valid text"), TEXT, "{bytes:?}");
        }

        for kept in ["", "a", "a\nb", "\n", "\n\n\na"] {
            assert_eq!(decode_text(kept.as_bytes()).expect("valid text"), kept);
        }
    }

    #[test]
    fn encoding_errors_name_the_line() {
        let error = |bytes: &[u8]| decode_text(bytes).expect_err("invalid text").to_string();

        assert_eq!(
            error(b"a\nname = 'K\xfcche'\n"),
            "line 2: invalid UTF-8 after \"name = 'K\". Save the file as UTF-8"
        );
        assert!(error(b"\xff\xfea\0\n").contains("middle of a character"));
        assert!(error(b"\xff\xfe\0\xd8\n\0").contains("line 1: invalid UTF-16"));
    }
}
