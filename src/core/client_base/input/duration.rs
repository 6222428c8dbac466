//! Parses and formats durations such as `10`, `500ms`, `1m30s`, `10 min` and `1 day`. Go's syntax
//! is a subset.

use std::fmt;
use std::time::Duration;

use super::unquote;

/// Default units for a number without a unit. Each setting chooses its own.
pub const MILLISECOND: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);
pub const HOUR: Duration = Duration::from_hours(1);

/// The names of each unit, and its length in nanoseconds. There are no months and years, because
/// their length varies. Letter case is ignored, so `M` is a minute.
const UNITS: [(&[&str], u64); 8] = [
    (&["ns", "nsec"], 1),
    (&["us", "µs", "μs", "usec"], 1_000),
    (&["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"], 1_000_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000_000_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000_000_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000_000_000),
    (&["d", "day", "days"], 86_400_000_000_000),
    (&["w", "week", "weeks"], 604_800_000_000_000),
];

/// The units that `write_duration` uses, largest first.
const WRITTEN_UNITS: [(&str, Duration); 6] = [
    ("h", HOUR),
    ("m", Duration::from_secs(60)),
    ("s", SECOND),
    ("ms", MILLISECOND),
    ("us", Duration::from_micros(1)),
    ("ns", Duration::from_nanos(1)),
];

const DAY_S: u64 = 86_400;

/// Further digits of a fraction are less than a nanosecond or a byte of any unit.
const FRACTION_DIGITS_MAX: usize = 15;

const HINT: &str = "write for example 500ms, 10s, 1h30m or 2 days";

/// Why a text is not a valid duration. Each variant holds the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DurationError {
    Malformed(String),
    AmbiguousComma(String),
    Negative(String),
    MissingUnit(String),
    TooLong(String),
}

impl fmt::Display for DurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DurationError::Malformed(text) => write!(f, "{text:?} is not a duration: {HINT}"),
            DurationError::AmbiguousComma(text) => {
                write!(f, "{text:?} has an ambiguous comma: {HINT}")
            }
            DurationError::Negative(text) => write!(f, "{text:?} is negative: {HINT}"),
            DurationError::MissingUnit(text) => {
                write!(f, "{text:?} has a number without a unit: {HINT}")
            }
            DurationError::TooLong(text) => write!(f, "{text:?} is more than 292 years: {HINT}"),
        }
    }
}

impl std::error::Error for DurationError {}

/// Parses a duration. `unit` applies to a number without a unit. As in Go, the longest duration is
/// 292 years.
pub fn parse_duration(input: &str, unit: Duration) -> Result<Duration, DurationError> {
    let text = unquote(input);
    if text.contains(',') {
        return Err(DurationError::AmbiguousComma(text.into()));
    }
    if text.starts_with(['-', '\u{2212}']) {
        return Err(DurationError::Negative(text.into()));
    }

    let nanos = sum_parts(text, unit)?;
    let nanos = i64::try_from(nanos).map_err(|_| DurationError::TooLong(text.into()))?;
    Ok(Duration::from_nanos(nanos as u64))
}

/// Adds up the parts of a duration such as `1h 30m`, in nanoseconds.
fn sum_parts(text: &str, default_unit: Duration) -> Result<u128, DurationError> {
    let malformed = || DurationError::Malformed(text.into());
    let lower = text.to_lowercase();
    let mut rest = lower.trim_prefix('+');

    // Each round of the loop adds one number with its unit. A number may lack a unit only if it
    // stands alone.
    let mut nanos = 0_u128;
    loop {
        let (number, after) = split_at_first(rest, |char| !char.is_ascii_digit() && char != '.');
        let (name, after) = split_at_first(after.trim_start(), |char| !char.is_alphabetic());
        let is_first_part = rest == lower.trim_start_matches('+');
        let is_plain_number = is_first_part && name.is_empty() && after.is_empty();

        let scale = match UNITS.iter().find(|(names, _)| names.contains(&name)) {
            Some((_, scale)) => u128::from(*scale),
            None if is_plain_number => default_unit.as_nanos(),
            None if name.is_empty() && !number.is_empty() => {
                return Err(DurationError::MissingUnit(text.into()));
            }
            None => return Err(malformed()),
        };
        let part = scale_decimal(number, scale).ok_or_else(malformed)?;
        nanos = nanos.saturating_add(part);

        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(nanos);
        }
    }
}

fn split_at_first(text: &str, is_end: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(is_end).unwrap_or(text.len()))
}

/// `number` times `scale`, rounded down; `number` may have a fraction. `None`: it is not a number.
pub fn scale_decimal(number: &str, scale: u128) -> Option<u128> {
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_digits = integer.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    let is_empty = integer.is_empty() && fraction.is_empty();
    if !is_digits || is_empty {
        return None;
    }

    let integer: u128 = if integer.is_empty() { 0 } else { integer.parse().unwrap_or(u128::MAX) };
    let scaled_integer = integer.saturating_mul(scale);

    let digits = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
    let numerator: u128 = if digits.is_empty() { 0 } else { digits.parse().ok()? };
    let denominator = 10_u128.pow(digits.len() as u32);

    Some(scaled_integer.saturating_add(numerator * scale / denominator))
}

/// Rounds up to whole seconds, for leases and invitations.
pub fn ceil_seconds(value: Duration) -> i64 {
    let seconds = value.as_nanos().div_ceil(SECOND.as_nanos());
    i64::try_from(seconds).unwrap_or(i64::MAX)
}

/// The shortest form in whole units: `1h30m`, `1m30s` for 90 s, `0s`.
pub fn write_duration(value: Duration) -> String {
    if value.is_zero() {
        return "0s".into();
    }

    let mut nanos = value.as_nanos();
    let mut text = String::new();
    for (name, unit) in WRITTEN_UNITS {
        let count = nanos / unit.as_nanos();
        if count > 0 {
            text += &format!("{count}{name}");
        }
        nanos %= unit.as_nanos();
    }
    text
}

/// How `format_duration` treats the part that is smaller than its unit.
#[derive(Clone, Copy, PartialEq)]
pub enum Rounding {
    Down,
    Nearest,
    /// Uses a smaller unit, so that nothing is rounded.
    Exact,
}

/// Formats seconds for people, in one unit: `90 s`, `5 min`, `24 h`, `3 days`. A rounded number is
/// at least 2.
pub fn format_duration(seconds: u64, rounding: Rounding) -> String {
    for (name, unit_s) in [("days", DAY_S), ("h", 3600), ("min", 60)] {
        if fits_unit(seconds, unit_s, rounding) {
            let count = match rounding {
                Rounding::Nearest => seconds.saturating_add(unit_s / 2) / unit_s,
                Rounding::Down | Rounding::Exact => seconds / unit_s,
            };
            return format!("{count} {name}");
        }
    }

    format!("{seconds} s")
}

/// Formats a duration for people, rounded down to one unit.
pub fn format_elapsed(time: Duration) -> String {
    format_duration(time.as_secs(), Rounding::Down)
}

/// Returns whether `seconds` may be written in a unit of `unit_s` seconds.
fn fits_unit(seconds: u64, unit_s: u64, rounding: Rounding) -> bool {
    match rounding {
        // A single day is written as `24 h`, which avoids `1 days`.
        Rounding::Exact if seconds == DAY_S && unit_s == DAY_S => false,
        Rounding::Exact => seconds >= unit_s && seconds.is_multiple_of(unit_s),
        Rounding::Down | Rounding::Nearest => seconds >= 2 * unit_s,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_durations_in_the_largest_unit_that_fits() {
        let format =
            |rounding| [0, 119, 3600, 9000, 86_399, 259_200].map(|s| format_duration(s, rounding));

        assert_eq!(format(Rounding::Down), ["0 s", "119 s", "60 min", "2 h", "23 h", "3 days"]);
        assert_eq!(format(Rounding::Nearest), ["0 s", "119 s", "60 min", "3 h", "24 h", "3 days"]);
        assert_eq!(
            format(Rounding::Exact),
            ["0 s", "119 s", "1 h", "150 min", "86399 s", "3 days"]
        );
    }

    #[test]
    fn parses_go_systemd_and_everyday_notation() {
        let ms = Duration::from_millis;
        for (text, expected) in [
            ("0", ms(0)),
            ("0s", ms(0)),
            ("10", ms(10_000)),
            ("1.5", ms(1500)),
            ("10s", ms(10_000)),
            ("10S", ms(10_000)),
            ("500ms", ms(500)),
            ("500 MS", ms(500)),
            ("1m30s", ms(90_000)),
            ("1M30S", ms(90_000)),
            ("1 min 30 sec", ms(90_000)),
            ("10min", ms(600_000)),
            ("1h30m", ms(5_400_000)),
            ("1d", ms(86_400_000)),
            ("1 day", ms(86_400_000)),
            ("2 Weeks", ms(1_209_600_000)),
            (" “1 day” ", ms(86_400_000)),
            ("1\u{a0}day\r\n", ms(86_400_000)),
            ("+5", ms(5000)),
            ("+5s", ms(5000)),
            (".5s", ms(500)),
            ("1.s", ms(1000)),
            ("1h0.001s", ms(3_600_001)),
            ("1500us", Duration::from_micros(1500)),
            ("3µs", Duration::from_micros(3)),
            ("3μs", Duration::from_micros(3)),
            ("0.3333333333333333333h", Duration::from_nanos(1_199_999_999_999)),
            ("2562047h", Duration::from_hours(2562047)),
        ] {
            assert_eq!(parse_duration(text, SECOND), Ok(expected), "{text:?}");
        }

        assert_eq!(parse_duration("100", MILLISECOND), Ok(ms(100)));
        assert_eq!(parse_duration("1", HOUR), Ok(ms(3_600_000)));
        assert_eq!(parse_duration("1s", HOUR), Ok(ms(1000)));
    }

    #[test]
    fn errors_name_the_problem_and_give_an_example() {
        let long = "9".repeat(99);
        for (text, problem) in [
            ("", "is not a duration"),
            ("h", "is not a duration"),
            (".s", "is not a duration"),
            ("1.2.3s", "is not a duration"),
            ("5 parsecs", "is not a duration"),
            ("1 month", "is not a duration"),
            ("1:30", "has a number without a unit"),
            ("1h30", "has a number without a unit"),
            ("0h30", "has a number without a unit"),
            ("10 20s", "has a number without a unit"),
            ("1,5h", "has an ambiguous comma"),
            ("-1h", "is negative"),
            ("−5", "is negative"),
            ("2562048h", "is more than 292 years"),
            (&long, "is more than 292 years"),
        ] {
            let error = parse_duration(text, SECOND).expect_err(text);
            assert_eq!(error.to_string(), format!("{text:?} {problem}: {HINT}"));
        }
    }

    #[test]
    fn written_durations_parse_to_the_same_value() {
        for nanos in
            [0, 1, 999, 1_000, 1_500_000, 90_000_000_000, 3_600_000_000_000, 5_400_000_000_001]
        {
            let time = Duration::from_nanos(nanos);
            assert_eq!(parse_duration(&write_duration(time), SECOND), Ok(time));
        }
    }
}
