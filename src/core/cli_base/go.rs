//! Go's formats for quoted text, durations and numbers, which users of etcdctl know.

use std::fmt::Write as _;
use std::num::IntErrorKind;
use std::process::ExitStatus;
use std::time::Duration;

pub use solder_client::internal::reason;
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory as _};

/// Go's short escapes: the letters after the backslash, and the bytes that they stand for.
const ESCAPE_LETTERS: &[u8; 9] = b"abfnrtv\\\"";
const ESCAPED_BYTES: &[u8; 9] = b"\x07\x08\x0c\n\r\t\x0b\\\"";

/// `%q`: text in double quotes, with escapes for characters that cannot be printed.
pub fn quote(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            quote_char(&mut out, char);
        }
        for byte in chunk.invalid() {
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out.push('"');
    out
}

fn quote_char(out: &mut String, char: char) {
    // Most text is ASCII, which needs no lookup in Unicode's tables.
    if matches!(char, ' '..='~') && !matches!(char, '"' | '\\') {
        return out.push(char);
    }
    if let Some(index) = ESCAPED_BYTES.iter().position(|byte| char::from(*byte) == char) {
        out.extend(['\\', ESCAPE_LETTERS[index].into()]);
        return;
    }

    let _ = match char {
        '\0'..' ' | '\x7f' => write!(out, "\\x{:02x}", u32::from(char)),
        _ if is_printable(char) => write!(out, "{char}"),
        '\0'..='\u{ffff}' => write!(out, "\\u{:04x}", u32::from(char)),
        _ => write!(out, "\\U{:08x}", u32::from(char)),
    };
}

/// Go's `unicode.IsPrint`. Rust's `escape_debug` differs, because it escapes combining marks.
fn is_printable(char: char) -> bool {
    use GeneralCategoryGroup::{Other, Separator};

    char == ' ' || !matches!(char.general_category_group(), Other | Separator)
}

/// Parses a text in double quotes or back quotes at the start of `input`. Returns it without quotes
/// and escapes, and the rest.
pub fn unquote(input: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    if let Some(raw) = input.strip_prefix(b"`") {
        let end = raw.iter().position(|byte| *byte == b'`')?;
        return Some((raw[..end].to_vec(), &raw[end + 1..]));
    }

    let mut rest = input.strip_prefix(b"\"")?;
    let mut text = Vec::new();
    loop {
        rest = match rest {
            [b'"', after @ ..] => return Some((text, after)),
            [b'\\', escape @ ..] => unescape(escape, &mut text)?,
            [b'\n', ..] | [] => return None,
            [byte, after @ ..] => {
                text.push(*byte);
                after
            }
        };
    }
}

/// Parses an escape after its backslash.
fn unescape<'a>(escape: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (first, rest) = escape.split_first()?;
    let (byte, rest) = match first {
        b'x' => digits(rest, 2, 16)?,
        b'0'..=b'7' => digits(escape, 3, 8)?,
        b'u' | b'U' => {
            let count = if *first == b'u' { 4 } else { 8 };
            let (code, rest) = digits(rest, count, 16)?;
            let char = char::from_u32(code)?;
            text.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
            return Some(rest);
        }
        _ => {
            let index = ESCAPE_LETTERS.iter().position(|letter| letter == first)?;
            (ESCAPED_BYTES[index].into(), rest)
        }
    };

    text.push(u8::try_from(byte).ok()?);
    Some(rest)
}

/// Parses a number of exactly `count` digits. Returns it with the rest of the input.
fn digits(input: &[u8], count: usize, radix: u32) -> Option<(u32, &[u8])> {
    let (digits, rest) = input.split_at_checked(count)?;

    let mut number = 0;
    for &digit in digits {
        number = number * radix + char::from(digit).to_digit(radix)?;
    }
    Some((number, rest))
}

/// `--hex`: every byte as `\x6b`.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}

/// `1.5s`, `923.802µs`, `1m0.5s`.
pub fn duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let small = |unit: u128, name| format!("{}{name}", fraction(nanos, unit));

    match nanos {
        0 => "0s".into(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => small(1_000, "µs"),
        1_000_000..1_000_000_000 => small(1_000_000, "ms"),
        _ => {
            let minutes = duration.as_secs() / 60;
            let hours = minutes / 60;
            let seconds = fraction(nanos % 60_000_000_000, 1_000_000_000);
            match (hours, minutes) {
                (0, 0) => format!("{seconds}s"),
                (0, _) => format!("{minutes}m{seconds}s"),
                _ => format!("{hours}h{}m{seconds}s", minutes % 60),
            }
        }
    }
}

/// A quotient without trailing zeros.
fn fraction(nanos: u128, unit: u128) -> String {
    let width = unit.ilog10() as usize;
    let text = format!("{}.{:0width$}", nanos / unit, nanos % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

/// Describes how a process exited.
pub fn exit_status(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exit status {code}"),
        None => status.to_string(),
    }
}

/// An invalid integer. The message has the wording of Go's `strconv` package, as in etcdctl.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("strconv.{function}: parsing {}: {}", quote(text.as_bytes()), self.problem())]
pub struct ParseIntError {
    function: &'static str,
    text: String,
    is_out_of_range: bool,
}

impl ParseIntError {
    fn new(function: &'static str, text: &str, kind: &IntErrorKind) -> ParseIntError {
        let is_out_of_range = matches!(kind, IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
        ParseIntError { function, text: text.to_owned(), is_out_of_range }
    }

    fn problem(&self) -> &'static str {
        if self.is_out_of_range { "value out of range" } else { "invalid syntax" }
    }
}

pub fn parse_int(text: &str, radix: u32) -> Result<i64, ParseIntError> {
    i64::from_str_radix(text, radix)
        .map_err(|error| ParseIntError::new("ParseInt", text, error.kind()))
}

pub fn parse_uint(text: &str, radix: u32) -> Result<u64, ParseIntError> {
    let number = u64::from_str_radix(text, radix)
        .map_err(|error| ParseIntError::new("ParseUint", text, error.kind()))?;

    // Unlike Rust, Go rejects a sign before an unsigned number.
    if text.starts_with('+') {
        return Err(ParseIntError::new("ParseUint", text, &IntErrorKind::InvalidDigit));
    }
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_as_go_does() {
        let cases: [(&[u8], &str); 8] = [
            (b"", r#""""#),
            (b"\xff\x01\n\"\\\xc3\xa9\t", r#""\xff\x01\n\"\\é\t""#),
            (b"\x07\x08\x0c\r\x0b\x7f\0'", r#""\a\b\f\r\v\x7f\x00'""#),
            ("a\u{a0}\u{200b}\u{1f600}".as_bytes(), "\"a\\u00a0\\u200b\u{1f600}\""),
            ("e\u{301} 日本".as_bytes(), "\"e\u{301} 日本\""),
            ("\u{e0001}".as_bytes(), r#""\U000e0001""#),
            (b"\xe3\x81", r#""\xe3\x81""#),
            ("\u{fffd}".as_bytes(), "\"\u{fffd}\""),
        ];
        for (bytes, text) in cases {
            assert_eq!(quote(bytes), text);
        }
        assert_eq!(hex(b"k\0\xff"), r"\x6b\x00\xff");
    }

    #[test]
    fn unquoted_as_go_does() {
        let read = |text: &'static str| {
            unquote(text.as_bytes()).map(|(text, rest)| (text, rest.escape_ascii().to_string()))
        };
        assert_eq!(read(r#""a\"b" rest"#), Some((b"a\"b".to_vec(), " rest".into())));
        assert_eq!(
            read(r#""\xff\101\u00e9\U0001F600\t""#),
            Some((b"\xffA\xc3\xa9\xf0\x9f\x98\x80\t".to_vec(), "".into()))
        );
        assert_eq!(read(r"`a\n`)"), Some((br"a\n".to_vec(), ")".into())));
        let wrong = [
            "a",
            "\"a",
            "`a",
            r#""\q""#,
            r#""\'""#,
            r#""\400""#,
            r#""\x4""#,
            r#""\ud800""#,
            r#""\"#,
            "",
            r#""\x+1""#,
        ];
        for wrong in wrong {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn durations_as_go_prints_them() {
        let cases = [
            ("0s", 0),
            ("7ns", 7),
            ("923.802µs", 923_802),
            ("2.26ms", 2_260_000),
            ("5.002577216s", 5_002_577_216),
            ("1m1.5s", 61_500_000_000),
            ("1h0m0s", 3_600_000_000_000),
            ("25h1m30s", 90_090_000_000_000),
        ];
        for (text, nanos) in cases {
            assert_eq!(duration(Duration::from_nanos(nanos)), text);
        }
    }

    #[test]
    fn integer_errors_have_go_wording() {
        assert_eq!(parse_int("-7f", 16), Ok(-127));
        assert_eq!(
            parse_int("zz", 16).unwrap_err().to_string(),
            r#"strconv.ParseInt: parsing "zz": invalid syntax"#
        );
        let large = "9223372036854775808";
        assert_eq!(
            parse_int(large, 10).unwrap_err().to_string(),
            format!("strconv.ParseInt: parsing \"{large}\": value out of range")
        );
        assert_eq!(parse_uint("ffffffffffffffff", 16), Ok(u64::MAX));
        assert_eq!(
            parse_uint("+1", 16).unwrap_err().to_string(),
            r#"strconv.ParseUint: parsing "+1": invalid syntax"#
        );
    }
}
