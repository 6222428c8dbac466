//! Parses integers, byte sizes and booleans.

use std::ops::RangeInclusive;

use super::duration::scale_decimal;
use super::unquote;

/// Each unit is 1024 times the one before, in any spelling, as in systemd.
const UNITS: [&[&str]; 5] = [
    &["", "b", "byte", "bytes"],
    &["k", "kb", "kib"],
    &["m", "mb", "mib"],
    &["g", "gb", "gib"],
    &["t", "tb", "tib"],
];

/// Parses an integer within `range`. The error says what is wrong, and the caller adds what the
/// number is for.
pub fn parse_integer(input: &str, range: RangeInclusive<i64>) -> Result<i64, String> {
    let text = unquote(input);
    let (min, max) = range.into_inner();
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let hint = if max == i64::MAX { "like 10".into() } else { format!("from {min} to {max}") };
        return Err(format!("{text:?} is not a whole number {hint}"));
    }
    let saturated = if text.starts_with('-') { i128::MIN } else { i128::MAX };
    match text.parse::<i128>().unwrap_or(saturated) {
        number if number < min.into() => Err(format!("{text} is too small. The minimum is {min}")),
        number if number > max.into() => Err(format!("{text} is too large. The maximum is {max}")),
        number => Ok(number as i64),
    }
}

/// Returns the digits of a hexadecimal ID, without an optional `0x` prefix.
pub fn strip_hex_prefix(input: &str) -> &str {
    let text = unquote(input);
    text.strip_prefix("0x").or(text.strip_prefix("0X")).unwrap_or(text)
}

/// Parses a size in bytes: `4096`, `64MB`, `1.5 GiB`. Units are powers of 1024.
pub fn parse_size(input: &str) -> Result<i64, String> {
    const HINT: &str = "write for example 64MB or 1.5GB";
    let text = unquote(input);
    let invalid = || format!("{text:?} is not a number of bytes: {HINT}");
    if text.contains(',') {
        return Err(format!("{text:?} has an ambiguous comma: {HINT}"));
    }
    let lower = text.to_ascii_lowercase();
    let (number, unit) =
        lower.split_at(lower.find(|char: char| char.is_ascii_alphabetic()).unwrap_or(lower.len()));
    let power = UNITS.iter().position(|names| names.contains(&unit)).ok_or_else(invalid)?;
    let (sign, number) = match number.strip_prefix('-') {
        Some(number) => (-1, number),
        None => (1, number.strip_prefix('+').unwrap_or(number)),
    };
    let size = scale_decimal(number.trim_end(), 1 << (10 * power)).ok_or_else(invalid)?;
    let size = i128::try_from(size).ok().and_then(|size| i64::try_from(sign * size).ok());
    size.ok_or_else(|| format!("{text:?} is too large: {HINT}"))
}

/// Parses `true`, `yes`, `on`, `1`, their opposites, and their first letters, as Go and systemd
/// accept them.
pub fn parse_bool(input: &str) -> Option<bool> {
    match unquote(input).to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" => Some(true),
        "0" | "f" | "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_as_people_write_them() {
        const MIB: i64 = 1 << 20;
        for (text, expected) in [
            ("0", 0),
            ("-1", -1),
            ("4096", 4096),
            ("64MB", 64 * MIB),
            ("64M", 64 * MIB),
            ("64mib", 64 * MIB),
            (" 64 MiB ", 64 * MIB),
            ("“64 MB”", 64 * MIB),
            ("64\u{a0}MB", 64 * MIB),
            ("1.5 GB", 1536 * MIB),
            (".5K", 512),
            ("1.m", MIB),
            ("2T", 2 << 40),
            ("100 bytes", 100),
            ("0.3333333333333333333333K", 341),
            ("9223372036854775807", i64::MAX),
        ] {
            assert_eq!(parse_size(text), Ok(expected), "{text}");
        }
        for text in [
            "",
            "MB",
            ".",
            "1,5GB",
            "1,500",
            "1 000",
            "64 XB",
            "64M B",
            "1e6",
            "--1",
            "1.2.3M",
            "9999999999G",
            "６４MB",
            "9".repeat(99).as_str(),
        ] {
            let error = parse_size(text).expect_err(text);
            assert!(error.ends_with("write for example 64MB or 1.5GB"), "{error}");
        }
    }

    #[test]
    fn whole_numbers_within_a_range() {
        assert_eq!(parse_integer(" “128” ", 1..=128), Ok(128));
        assert_eq!(parse_integer("+5", 1..=128), Ok(5));
        for (text, expected) in [
            ("129", "129 is too large. The maximum is 128"),
            ("0", "0 is too small. The minimum is 1"),
            ("99999999999999999999", "99999999999999999999 is too large. The maximum is 128"),
            ("-99999999999999999999", "-99999999999999999999 is too small. The minimum is 1"),
            ("1.5", "\"1.5\" is not a whole number from 1 to 128"),
            ("1,000", "\"1,000\" is not a whole number from 1 to 128"),
            ("", "\"\" is not a whole number from 1 to 128"),
            ("-", "\"-\" is not a whole number from 1 to 128"),
        ] {
            assert_eq!(parse_integer(text, 1..=128), Err(expected.into()));
        }
    }

    #[test]
    fn ids_with_and_without_a_prefix() {
        for text in ["7Fab", "0x7Fab", " “0X7Fab”"] {
            assert_eq!(strip_hex_prefix(text), "7Fab");
        }
    }

    #[test]
    fn switches_in_any_letter_case() {
        for (text, expected) in [
            ("True", Some(true)),
            ("YES", Some(true)),
            (" on", Some(true)),
            ("‘1’", Some(true)),
            ("Off", Some(false)),
            ("n", Some(false)),
            ("F", Some(false)),
            ("", None),
            ("perhaps", None),
            ("2", None),
        ] {
            assert_eq!(parse_bool(text), expected, "{text}");
        }
    }
}
