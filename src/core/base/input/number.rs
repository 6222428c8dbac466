//! Parses integers and booleans.

use std::ops::RangeInclusive;

use super::unquote;

/// Why a text is not an integer in the allowed range. The caller adds what the number is for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IntegerError {
    #[error("{text:?} is not a whole number {}", range_hint(*min, *max))]
    Malformed { text: String, min: i64, max: i64 },
    #[error("{text} is too small. The minimum is {min}")]
    TooSmall { text: String, min: i64 },
    #[error("{text} is too large. The maximum is {max}")]
    TooLarge { text: String, max: i64 },
}

fn range_hint(min: i64, max: i64) -> String {
    if max == i64::MAX { "like 10".into() } else { format!("from {min} to {max}") }
}

/// Parses an integer within `range`.
pub fn parse_integer(input: &str, range: RangeInclusive<i64>) -> Result<i64, IntegerError> {
    let text = unquote(input);
    let (min, max) = range.into_inner();

    let digits = text.trim_prefix(['-', '+']);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(IntegerError::Malformed { text: text.into(), min, max });
    }

    // The syntax is valid, so parsing can only fail by overflow.
    let saturated = if text.starts_with('-') { i128::MIN } else { i128::MAX };
    let number = text.parse::<i128>().unwrap_or(saturated);

    if number < i128::from(min) {
        return Err(IntegerError::TooSmall { text: text.into(), min });
    }
    if number > i128::from(max) {
        return Err(IntegerError::TooLarge { text: text.into(), max });
    }
    Ok(number as i64)
}

/// Returns the digits of a hexadecimal ID, without an optional `0x` prefix.
pub fn strip_hex_prefix(input: &str) -> &str {
    let text = unquote(input);
    text.strip_prefix("0x").or(text.strip_prefix("0X")).unwrap_or(text)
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
    fn accepts_only_whole_numbers_within_the_range() {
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
            assert_eq!(parse_integer(text, 1..=128).expect_err(text).to_string(), expected);
        }
    }

    #[test]
    fn the_hex_prefix_is_optional() {
        for text in ["7Fab", "0x7Fab", " “0X7Fab”"] {
            assert_eq!(strip_hex_prefix(text), "7Fab");
        }
    }

    #[test]
    fn parses_booleans_in_any_letter_case() {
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
