//! Parses a sensor's value as scripts and tools print it: with a decimal point or a decimal comma,
//! and with or without a unit.
//!
//! The value may switch a heater, so a text that could be misread is an error.

use solder_base::input;

use super::error::InvalidNumber;

/// Units are short. A longer text after the number is more likely an error message.
const UNIT_CHARS_MAX: usize = 8;

/// How much of an invalid text an error message quotes.
const EXCERPT_CHARS_MAX: usize = 60;

/// Parses the number in a text such as `21.5`, `21,5 °C` or `temp=47.2'C`.
pub(crate) fn parse_number(text: &str) -> Result<f64, InvalidNumber> {
    let text = input::unquote(text);
    if text.starts_with('{') {
        return Err(InvalidNumber::Json);
    }

    // `vcgencmd measure_temp` prints this prefix. Other programs print the Unicode minus sign.
    let normalized = text.trim_prefix("temp=").replace('−', "-");

    // Try the whole text first, so that the exponent of `1e3` is not taken for a unit.
    if normalized.starts_with(is_number_char)
        && let Some(number) = parse_finite(&normalized)
    {
        return Ok(number);
    }

    let unit_start = normalized.find(|char| !is_number_char(char)).unwrap_or(normalized.len());
    let (digits, unit) = normalized.split_at(unit_start);
    if !is_plausible_unit(unit.trim()) {
        return Err(InvalidNumber::Malformed(excerpt(text)));
    }
    if has_ambiguous_comma(digits) {
        return Err(InvalidNumber::AmbiguousComma(excerpt(text)));
    }

    let digits = if digits.contains('.') { digits.to_owned() } else { digits.replace(',', ".") };
    parse_finite(&digits).ok_or_else(|| InvalidNumber::Malformed(excerpt(text)))
}

fn is_number_char(char: char) -> bool {
    char.is_ascii_digit() || "+-.,".contains(char)
}

fn parse_finite(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

fn is_plausible_unit(unit: &str) -> bool {
    let is_one_word = unit.chars().all(|char| !char.is_whitespace() && !char.is_ascii_digit());
    // `0xff` must not be read as 0 with the unit `xff`.
    let is_hexadecimal = unit.starts_with(['x', 'X']);

    is_one_word && !is_hexadecimal && unit.chars().count() <= UNIT_CHARS_MAX
}

/// Tells whether a comma could be a thousands separator, as in `1,250` but not in `0,125`.
fn has_ambiguous_comma(digits: &str) -> bool {
    let Some((integer, fraction)) = digits.split_once(',') else { return false };

    let has_three_digits =
        fraction.len() == 3 && fraction.bytes().all(|byte| byte.is_ascii_digit());
    let is_integer_zero = matches!(integer.trim_start_matches(['+', '-']), "" | "0");
    has_three_digits && !is_integer_zero
}

fn excerpt(text: &str) -> String {
    let first_line = text.lines().next().unwrap_or_default();
    first_line.chars().take(EXCERPT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_decimal_commas_and_units() {
        for (text, number) in [
            ("21562\n", 21562.0),
            (" 21.5 °C", 21.5),
            ("21,5", 21.5),
            ("21,50°C", 21.5),
            ("-0,125 bar", -0.125),
            ("−5.5", -5.5),
            ("+.5%", 0.5),
            ("1e3", 1000.0),
            ("12 µg/m³", 12.0),
            ("temp=47.2'C", 47.2),
        ] {
            assert_eq!(parse_number(text), Ok(number), "{text}");
        }
    }

    #[test]
    fn rejects_anything_but_one_finite_number() {
        for text in [
            "",
            "nan",
            "NaN",
            "inf",
            "-infinity",
            "1e999",
            "x",
            "°C",
            "-",
            ",",
            "0xff",
            "12:30",
            "1 234",
            "21.5 22.5",
            "21.5\n22.5",
            "1.234,5",
            "1,2,3",
            "5 seconds without an answer",
            "3 unanswered",
        ] {
            let error = parse_number(text).expect_err(text);
            assert!(error.to_string().ends_with("which is not a number"), "{text}");
        }
    }

    #[test]
    fn rejects_a_possible_thousands_separator() {
        for text in ["1,250", "-21,562 l"] {
            let error = parse_number(text).expect_err(text);
            assert!(error.to_string().contains("ambiguous comma"), "{text}");
        }
    }
}
